#!/usr/bin/env bash
# Runs golangci-lint on the Go files added after a commit, in every module.
# It reports findings anywhere in those files and none in older files.
# It skips tools/helm: analyzing the Kubernetes packages would compile them all again.
# usage: tools/lint-new.sh GOLANGCI_LINT COMMIT
set -euo pipefail
lint=$(realpath "$1") base=$2
cd -P "$(dirname "$0")/.."
root=$PWD
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

{
  git diff --name-only --find-renames --diff-filter=A "$base" -- '*.go'
  git ls-files --others --exclude-standard '*.go'
} | sed -E '/(^|\/)testdata\//d; /^tools\/helm\//d' >"$tmp/files"

declare -A packages=() # by module, one directory per line
while read -r dir; do
  module=$dir
  until [ -f "$module/go.mod" ]; do module=$(dirname "$module"); done
  packages[$module]+=$root/$dir$'\n'
done < <(xargs -r -d '\n' dirname <"$tmp/files" | sort -u)

: >"$tmp/all"
for module in "${!packages[@]}"; do
  mapfile -t dirs < <(printf '%s' "${packages[$module]}")
  (cd "$module" && "$lint" run --config "$root/.golangci.yml" --allow-serial-runners --issues-exit-code 0 --path-mode abs \
    --show-stats=false --output.text.print-issued-lines=false --output.text.colors=false "${dirs[@]}") >>"$tmp/all"
done

# A type error counts in any file: it keeps the linters from running.
awk -F: -v root="$root/" 'FILENAME == ARGV[1] { new[root $0]; next }
  $1 in new || /\(typecheck\)$/ { print; found++ }
  END { exit found > 0 }' "$tmp/files" "$tmp/all"
echo "no findings in the $(wc -l <"$tmp/files") Go files added after $base"
