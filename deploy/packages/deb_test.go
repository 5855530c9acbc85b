package packages_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// throwAwayRoot runs $2 in an overlay of this machine's root, whose changes go to a tmpfs at $1.
const throwAwayRoot = `
mount -t tmpfs tmpfs "$1" && cd "$1" && mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
mount -t proc proc root/proc
mount -t tmpfs tmpfs root/run
mount -t tmpfs tmpfs root/dev && mknod -m 666 root/dev/null c 1 3
[ -z "$3" ] || cp "$3" root/run/lockcluster.deb
ip link set lo up
exec chroot root env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin sh -exc "$2"
`

// lifeCycle starts the node as systemd would: with the unit's user, state directory, environment and command.
const lifeCycle = `
unit() { sed -n "s/^$1=//p" /usr/lib/systemd/system/lockcluster.service; }
start() {
  install -d -m "$(unit StateDirectoryMode)" -o "$(unit User)" "/var/lib/$(unit StateDirectory)"
  env $(grep -v '^#' "$(unit EnvironmentFile)") setpriv --reuid "$(unit User)" --regid "$(unit User)" --init-groups $(unit ExecStart) &
  timeout 120 sh -c 'until lockcluster cluster status; do sleep 0.2; done'
}
stop() { kill $! && wait $!; }

dpkg --install /run/lockcluster.deb
lockcluster version
start
lockcluster locks acquire acme/infra/./default/ --pull 7 --user ann
stop
stat -c 'data of %U' /var/lib/lockcluster/raft

echo LOCKCLUSTER_LOG_LEVEL=warn >>/etc/lockcluster.env
dpkg --install /run/lockcluster.deb
grep -q LOG_LEVEL /etc/lockcluster.env
dpkg --remove lockcluster
test ! -e /usr/bin/lockcluster
grep -q LOG_LEVEL /etc/lockcluster.env
dpkg --purge lockcluster

dpkg --install /run/lockcluster.deb
start
lockcluster locks acquire acme/infra/./default/ --pull 8 --user bob || echo "exit code $?"
stop
`

func run(t *testing.T, dir, name string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute) // it may have to compile nfpm
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.WaitDelay = dir, 5*time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func must(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	out, err := run(t, dir, name, args...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return out
}

func expect(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("no %q in:\n%s", text, out)
		}
	}
}

// The deb serves a lock, which is still held after the package was removed, purged and installed again.
func TestDeb(t *testing.T) {
	testutil.Long(t)
	if _, err := exec.LookPath("dpkg"); err != nil || runtime.GOOS != "linux" {
		t.Skip("SKIPPED: no dpkg on this machine")
	}
	const version = "v1.2.0-rc1-4-gabc1234"
	dist, name := t.TempDir(), "lockcluster_1.2.0~rc1+4.gabc1234_linux_"+runtime.GOARCH
	must(t, "../..", "tools/dist.sh", dist, version, "linux/"+runtime.GOARCH)
	expect(t, must(t, dist, "sha256sum", "--check", "SHA256SUMS"), name+".deb: OK", name+".rpm: OK", name+".tar.gz: OK")
	must(t, dist, "tar", "-xf", name+".tar.gz")
	expect(t, must(t, dist, filepath.Join(dist, name, "lockcluster"), "version"), version)

	isolated := []string{"--mount", "--net", "--pid", "--fork", "--kill-child", "sh", "-ec", throwAwayRoot, "sh", t.TempDir()}
	if out, err := run(t, "/", "unshare", append(isolated, "true")...); err != nil {
		t.Skipf("THE DEB WAS NOT INSTALLED: no throw-away root (it needs root and overlayfs; uid %d): %v\n%s", os.Getuid(), err, out)
	}
	out := must(t, "/", "unshare", append(isolated, lifeCycle, filepath.Join(dist, name+".deb"))...)
	expect(t, out, version, "acquired acme/infra/./default/ for pull request #7", "\ndata of lockcluster", "held by pull request #7", "\nexit code 3")
	t.Log(out)
}
