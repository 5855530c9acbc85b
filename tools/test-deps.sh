#!/usr/bin/env bash
# Installs the programs that the tests talk to, where this may be done: on a
# Debian-like machine, as root. Elsewhere it says what to install. It never
# fails: a test that misses its program says so itself.
# usage: tools/test-deps.sh [long|ci]   (long adds what the long tests need, ci also what .ci/run needs)
set -euo pipefail
tier=${1:-quick}

have() { command -v "$1" >/dev/null 2>&1; }

root=$(cd "$(dirname "$0")/.." && pwd)
packages=() reasons=()
need() { # need PACKAGE WHY
  packages+=("$1")
  reasons+=("  $1: $2")
}

have git || need git "tests give Atlantis repositories to clone"
have curl || need curl "tests run the commands of the documentation"
have redis-server || need redis-server "tests compare our Redis server with the real one"
have redis-cli || need redis-tools "tests talk to our Redis server with redis-cli"
have ip || need iproute2 "tests put nodes into network namespaces of their own"
have nft || [ -x /usr/sbin/nft ] || need nftables "tests cut nodes off from each other and from their clients"
/usr/bin/python3 -c 'import redis' 2>/dev/null || need python3-redis "tests run redis-py beside Atlantis's own client"
NODE_PATH=/usr/share/nodejs node -e 'require("redis")' 2>/dev/null || need node-redis "tests run node-redis beside Atlantis's own client"
have prometheus-redis-exporter || need prometheus-redis-exporter "a test reads our Redis server's figures with it"
promtool=
if ! have promtool && [ ! -x "$root/.bin/promtool" ]; then
  promtool=missing
  reasons+=("  promtool, of the package prometheus: it tests the alert rules")
fi
if [ "$tier" != quick ]; then
  have chromium || need chromium "a test opens the console page in a browser"
  have ps || need procps "a test checks that the demo leaves no process"
  # Compose matters only where an engine answers; the test says so otherwise.
  if have docker && docker info >/dev/null 2>&1; then
    docker compose version >/dev/null 2>&1 || have docker-compose ||
      need docker-compose "the Compose test brings three nodes up in containers"
    have haproxy || [ -x /usr/sbin/haproxy ] || need haproxy "the Compose test balances two Atlantis replicas with it"
  fi
fi
if [ "$tier" = ci ]; then
  have make || need make "it runs every step"
  [ -s /etc/ssl/certs/ca-certificates.crt ] || need ca-certificates "Go downloads modules over TLS"
  have gcc || need gcc "the race detector needs cgo"
  [ -e /usr/include/stdlib.h ] || need libc6-dev "the race detector needs cgo"
  have protoc || need protobuf-compiler "make proto-check runs it"
  [ -e /usr/include/google/protobuf/timestamp.proto ] || need libprotobuf-dev "protoc imports the well-known types from it"
  have shellcheck || need shellcheck "make lint-scripts runs it"
  have yamllint || need yamllint "make lint-scripts runs it"
  have systemd-analyze || need systemd "a test verifies the unit file"
fi
have xz || ! have apt-get || need xz-utils "it unpacks the package list that has Redis 6.0"

# Redis 6.0 is in no package list of today: it goes to .bin.
get_redis6() {
  if have apt-get && have curl && ! "$root/tools/redis6.sh" "$root/.bin" >/dev/null 2>&1; then
    echo "!! COULD NOT GET Redis 6.0; the tests with it are skipped (tools/redis6.sh .bin says why)" >&2
  fi
}
if [ ${#reasons[@]} -eq 0 ]; then
  get_redis6
  exit 0
fi

if ! have apt-get || [ "$(id -u)" -ne 0 ]; then
  {
    echo "!! Not installed, and needed by some tests:"
    printf '%s\n' "${reasons[@]}"
    echo "!! On Debian or Ubuntu: sudo apt-get install ${packages[*]} ${promtool:+prometheus}"
  } >&2
  get_redis6
  exit 0
fi

# The tests start their own servers: a package must not start one of its own.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
  trap 'rm -f $policy' EXIT
  printf '#!/bin/sh\nexit 101\n' >$policy
  chmod +x $policy
fi

echo "installing for the tests: ${packages[*]} ${promtool:+promtool}"
export DEBIAN_FRONTEND=noninteractive
log=$(mktemp)
apt-get update >"$log" 2>&1 || true # an old package list may still do
for p in "${packages[@]}"; do
  if apt-get install -y --no-install-recommends "$p" >>"$log" 2>&1; then
    echo "installed $p"
  else
    tail -n 20 "$log" >&2
    echo "!! COULD NOT INSTALL $p; the tests that need it will say so (apt-get's log: $log)" >&2
  fi
done
get_redis6

# Of Prometheus the tests need one tool and no service: it goes to .bin.
get_promtool() {
  local dir got=0
  dir=$(mktemp -d)
  chmod 755 "$dir" # apt downloads as a user of its own
  (cd "$dir" && apt-get download prometheus && dpkg-deb -x prometheus_*.deb . &&
    install -D usr/bin/promtool "$root/.bin/promtool") || got=1
  rm -rf "$dir"
  return $got
}
if [ -n "$promtool" ]; then
  if get_promtool >>"$log" 2>&1; then
    echo "installed promtool into .bin"
  else
    tail -n 20 "$log" >&2
    echo "!! COULD NOT GET promtool; the tests of the alert rules will say so (apt-get's log: $log)" >&2
  fi
fi
