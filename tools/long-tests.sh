#!/usr/bin/env bash
# Selects the long tier: the tests that begin with testutil.Long(t).
# TestTiers in internal/archtest checks that it finds every one.
#
# usage: tools/long-tests.sh names DIR...         print the long tests in these directories
#        tools/long-tests.sh packages PATTERN...  print the packages that have long tests
#        tools/long-tests.sh exec BINARY ARG...   run only the long tests, for go test -exec
set -euo pipefail
shopt -s nullglob

names() {
  local dir
  for dir; do
    awk '/^func / { name = $2; sub(/\(.*/, "", name) }
      /^\ttestutil\.Long\(t\)/ { print name }' "$dir"/*_test.go /dev/null
  done
}

case ${1:-} in
  names) names "${@:2}" ;;
  packages)
    "${GO:-go}" list -f '{{.ImportPath}} {{.Dir}}' "${@:2}" | while read -r package dir; do
      [ -z "$(names "$dir")" ] || echo "$package"
    done
    ;;
  # go test runs this in the package's directory. A -run among the arguments overrides ours.
  exec) exec "$2" -test.run="^($(names . | paste -sd '|' -))\$" "${@:3}" ;;
  *)
    echo "usage: $0 names|packages|exec ..." >&2
    exit 2
    ;;
esac
