# An Atlantis image with the lockcluster binary added. replicas.yml builds it; build NODE_IMAGE first.

ARG NODE_IMAGE=lockcluster:local
ARG ATLANTIS_IMAGE=ghcr.io/runatlantis/atlantis:v0.47.1

FROM ${NODE_IMAGE} AS node

FROM ${ATLANTIS_IMAGE}
COPY --from=node /usr/local/bin/lockcluster /usr/local/bin/lockcluster
