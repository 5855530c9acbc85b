#!/usr/bin/env bash
# Runs a test binary that was built with the race detector, in its package's directory.
# usage: go test -race -exec tools/race-exec.sh
set -euo pipefail

# Binaries that tests build need no cgo, and are found in the build cache without it.
export CGO_ENABLED=0

# In Go 1.26, all timers of a synctest bubble share one race detector context, so the runtime
# can crash when two threads fire timers at once.
# The detector also finds races on one thread: it checks synchronization, not overlap.
if grep -qs '"testing/synctest"' ./*_test.go; then
  exec "$1" -test.cpu=1 "${@:2}"
fi
exec "$@"
