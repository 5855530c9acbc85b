# An Atlantis image with the lockcluster binary added. replicas.yml builds it; build NODE_IMAGE first.

ARG NODE_IMAGE=lockcluster:local
# Tested version. Upstream lists security fixes in v0.49 and v0.50: see docs/ATLANTIS-VERSIONS.md.
ARG ATLANTIS_IMAGE=ghcr.io/runatlantis/atlantis:v0.47.1

FROM ${NODE_IMAGE} AS node

FROM ${ATLANTIS_IMAGE}
COPY --from=node /usr/local/bin/lockcluster /usr/local/bin/lockcluster
