#!/usr/bin/env bash
# Builds an archive for each platform, a deb and an rpm for each Linux platform, and SHA256SUMS.
# usage: tools/dist.sh DIR VERSION OS/ARCH...   (VERSION as "git describe --always" prints it)
set -euo pipefail
umask 022
[ $# -ge 3 ] || { echo "usage: $0 DIR VERSION OS/ARCH..." >&2; exit 2; }
mkdir -p "$1"
out=$(cd "$1" && pwd) described=$2
shift 2
cd "$(dirname "$0")/.."
root=$PWD go=${GO:-go}
info=$("$go" list -m)/internal/buildinfo
nfpm=$("$go" -C tools/nfpm tool -n nfpm)
commit=$(git rev-parse HEAD 2>/dev/null || true)

# dpkg and rpm sort 1.0.0~rc1 before 1.0.0, and 1.0.0+4.gabc1234 after it.
case $described in
  v[0-9]*) VERSION=${described#v} ;;
  *) VERSION=0.0.0-$(git rev-list --count HEAD 2>/dev/null || echo 0)-g$described ;;
esac
VERSION=$(sed -E 's/-([0-9]+)-g/+\1.g/; s/-dirty$/+dirty/; s/-/~/g' <<<"$VERSION")
export VERSION

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out" "$work/package"
cp deploy/packages/{nfpm.yaml,lockcluster.env,*.sh} LICENSE "$work/package"
sed 's,/usr/local/bin/,/usr/bin/,; s/^User=.*/User=lockcluster/' deploy/systemd/lockcluster.service >"$work/package/lockcluster.service"

for platform; do
  os=${platform%/*} arch=${platform#*/}
  name=lockcluster_${VERSION}_${os}_$arch
  echo "building $name"
  mkdir "$work/$name"
  CGO_ENABLED=0 GOOS=$os GOARCH=$arch "$go" build -o "$work/$name/lockcluster" \
    -ldflags "-s -w -X $info.version=$described -X $info.commit=$commit" ./cmd/lockcluster
  cp LICENSE README.md "$work/$name"
  tar -C "$work" --owner=0 --group=0 --numeric-owner -czf "$work/out/$name.tar.gz" "$name"
  [ "$os" = linux ] || continue
  mv "$work/$name/lockcluster" "$work/package"
  for format in deb rpm; do
    (cd "$work/package" && ARCH=$arch "$nfpm" package --packager $format --target "$work/out/$name.$format" >/dev/null)
  done
done

cd "$work/out"
if command -v sha256sum >/dev/null; then sum=(sha256sum); else sum=(shasum -a 256); fi
"${sum[@]}" lockcluster_* >SHA256SUMS
mv ./* "$out"
echo "wrote the files of ${out#"$root/"}/SHA256SUMS"
