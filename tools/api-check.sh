#!/usr/bin/env bash
# Fails if a public module has changed incompatibly since a release. Additions pass.
# usage: tools/api-check.sh BIN
#
# BIN holds apidiff and caches the API of each release. Each tools/api/REVISION.txt
# names a release and lists the accepted differences from it, by the start of the
# line that this script prints for them.
set -euo pipefail
bin=$(cd "${1:?usage: tools/api-check.sh BIN}" && pwd)
cd "$(dirname "$0")/.."
modules=(. compat/atlantis)

mkdir -p "$bin/api"
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

# write_api DIR FILE writes the API of the module in DIR.
write_api() {
  (cd "$1" && "$bin/apidiff" -m -w "$2" "$(go list -m)")
}

# released REVISION MODULE FILE writes the API of a release, unless it is cached.
released() {
  [ ! "$3" -nt "$bin/apidiff" ] || return 0
  if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
    echo "release $1 is not in this clone: run git fetch --unshallow" >&2
    exit 1
  fi
  if [ ! -d "$tmp/$1" ]; then
    mkdir "$tmp/$1"
    git archive "$1" | tar -x -C "$tmp/$1"
  fi
  write_api "$tmp/$1/$2" "$tmp/released"
  mv "$tmp/released" "$3"
}

status=0
for module in "${modules[@]}"; do
  write_api "$module" "$tmp/current"
  for accepted in tools/api/*.txt; do
    revision=$(basename "$accepted" .txt)
    old=$bin/api/$revision-${module//[.\/]/_}
    released "$revision" "$module" "$old"
    "$bin/apidiff" -m -incompatible "$old" "$tmp/current" >"$tmp/changes" 2>"$tmp/log" || { cat "$tmp/log" >&2; exit 1; }
    awk -v module="$module" -v revision="$revision" '
      FILENAME == ARGV[1] { if (NF && !/^#/) accepted[$0]; next }
      { sub(/^- /, ""); line = module " " $0 }
      { for (a in accepted) if (index(line, a) == 1) next }
      !found++ { print "incompatible with " revision ":" }
      { print line }
      END { exit found > 0 }' "$accepted" "$tmp/changes" >&2 || status=1
  done
done
if [ $status -ne 0 ]; then
  echo "the Go API must stay compatible: keep the old name in the package's deprecated.go" >&2
  exit 1
fi
echo "the Go API is compatible with: $(basename -s .txt tools/api/*.txt | xargs)"
