#!/usr/bin/env bash
# Runs tools/helm on deploy/helm. The build cache keeps the executable; "tools/helm.sh -exec=true" only builds it.
# usage: tools/helm.sh [FLAG of go run]... <request.json
set -euo pipefail
cd "$(dirname "$0")/helm"
# Without optimization the Kubernetes packages compile faster.
exec "${GO:-go}" run '-gcflags=k8s.io/...=-N -l' "$@" . ../../deploy/helm
