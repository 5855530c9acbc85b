package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// releasedData is the data directory of a lone node of a release, and a backup of its last state.
type releasedData struct {
	testutil.Release
	name string
	args []string // of the server
}

func allReleasedData() (all []releasedData) {
	// A lone node never dials its raft address, so the stored one need not be a free port.
	raft := func(store string) []string {
		return []string{"--raft-advertise", "n1.invalid:7000", "--initial-cluster", "n1=n1.invalid:7000", "--log-store", store}
	}
	for _, r := range testutil.Releases() {
		all = append(all, releasedData{r, r.Commit + "-wal", raft("wal")}, releasedData{r, r.Commit + "-boltdb", raft("boltdb")})
		if r.Level > command.LevelFirst {
			all = append(all, releasedData{r, r.Commit + "-embedded", []string{"--enhanced-locking-backend", "boltdb"}})
		}
	}
	return all
}

func (d releasedData) file(ext string) string {
	return filepath.Join("testdata", "released", d.name+ext)
}

// start runs program as the node of dir, and as the command line.
func (d releasedData) start(t *testing.T, program, dir string) *Nodes {
	t.Helper()
	n := &Node{ID: "n1", GRPC: testutil.FreeAddr(t), RESP: testutil.FreeAddr(t), log: filepath.Join(t.TempDir(), "log"), command: []string{program}}
	n.args = append([]string{
		"server", "--node-id", n.ID, "--data-dir", dir, "--grpc-addr", n.GRPC, "--resp-addr", n.RESP,
		"--raft-addr", testutil.FreeAddr(t), "--http-addr", testutil.FreeAddr(t),
	}, d.args...)
	c := &Nodes{All: []*Node{n}, bin: program}
	t.Cleanup(func() { c.stop(t) })
	n.Start(t)
	testutil.WaitFor(t, time.Minute, func() error {
		_, err := c.Run(t.Context(), "locks", "list")
		return err
	})
	return c
}

// command runs the command line with the words of line.
func (c *Nodes) command(t *testing.T, line string, more ...string) {
	t.Helper()
	if _, err := c.Run(t.Context(), append(strings.Fields(line), more...)...); err != nil {
		t.Fatal(err)
	}
}

const (
	keyInSnapshot = "acme/infra/./default/"
	keyInLog      = "acme/infra/net/default/"
)

// TestRecordReleasedData writes what is missing in testdata/released with the programs of the releases.
func TestRecordReleasedData(t *testing.T) {
	if os.Getenv("LOCKCLUSTER_RECORD") == "" {
		t.Skip("LOCKCLUSTER_RECORD=1 records the data of a new release")
	}
	programs := map[string]string{}
	for _, d := range allReleasedData() {
		if _, err := os.Stat(d.file(".snap")); err == nil {
			continue
		}
		if programs[d.Commit] == "" {
			programs[d.Commit] = d.Binary(t)
		}
		dir, first := t.TempDir(), filepath.Join(t.TempDir(), "first.snap")
		c := d.start(t, programs[d.Commit], dir)
		c.command(t, "locks acquire --pull 1 --host github.com --user ann", keyInSnapshot)
		c.command(t, "cluster snapshot save", first)
		c.command(t, "cluster snapshot restore --yes", first) // leaves a raft snapshot
		c.command(t, "locks acquire --pull 2", keyInLog)
		c.command(t, "locks acquire acme/ci/./default/ --owner ci --ttl 1000h --namespace db1")
		client := redis.NewClient(&redis.Options{Addr: c.All[0].RESP})
		if err := client.Set(t.Context(), "github.com::acme/infra::1", `{"Projects":[]}`, 0).Err(); err != nil {
			t.Fatal(err)
		}
		client.Close()
		if d.Level >= command.LevelUsers {
			c.command(t, "cluster feature enable enhanced-timeouts priority-queuing async-operations event-streaming")
			c.command(t, "locks acquire --pull 3 --async --timeout 1000h", keyInLog)
			c.command(t, "locks maintenance start --repo acme/old --reason archived")
		}
		if d.Level >= command.LevelReplicas {
			c.command(t, "locks maintenance start --repo acme/frozen --reason audit --freeze")
		}
		c.command(t, "cluster snapshot save", d.file(".snap"))
		c.All[0].terminate(t)
		// Two large files only keep disk space free, and the node makes them again.
		tar(t, "-czf", d.file(".tar.gz"), "--owner=0", "--group=0", "--numeric-owner", "--exclude=reserve", "--exclude=wal-spare", "-C", dir, ".")
	}
}

func tar(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "tar", args...).CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
}

// TestReleasedDataOpens starts this build on each data directory of the releases, and restores each
// backup. Every record is there, byte for byte.
func TestReleasedDataOpens(t *testing.T) {
	for _, d := range allReleasedData() {
		t.Run(d.name, func(t *testing.T) {
			want := readBackup(t, d.file(".snap"))
			for pull, key := range []string{keyInSnapshot, keyInLog} {
				if lock := state.GetLock(want, lockcluster.DefaultNamespace, key); lock == nil || lock.Owner.Pull != pull+1 {
					t.Fatalf("the backup has %+v for %s", lock, key)
				}
			}
			dir := t.TempDir()
			tar(t, "-xzf", d.file(".tar.gz"), "-C", dir)
			c := d.start(t, binaryWith(t, ""), dir)
			c.mustHave(t, want, "n") // the node registers its new version

			c.command(t, "locks release --pull 1", keyInSnapshot)
			c.command(t, "cluster snapshot restore --yes", d.file(".snap"))
			c.mustHave(t, want, "nmbj") // a restore also raises the counters, and drops the events
		})
	}
}

func readBackup(t *testing.T, path string) *state.View {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	mem, err := fsm.ReadSnapshot(bytes.NewReader(b))
	if err == nil {
		err = state.CheckInvariants(mem.View())
	}
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return mem.View()
}

// mustHave requires the records of want, except those of some tables (fsm/state/keys.go) and the
// counters of remembered answers, which every request changes.
func (c *Nodes) mustHave(t *testing.T, want *state.View, except string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "now.snap")
	c.command(t, "cluster snapshot save", path)
	got := readBackup(t, path)
	want.Scan("", "", func(key string, value []byte) bool {
		if now, ok := got.Get(key); !strings.Contains(except+"r", key[:1]) && (!ok || !bytes.Equal(now, value)) {
			t.Errorf("record %q is %q, want %q", key, now, value)
		}
		return true
	})
	if got, want := state.GetStats(got), state.GetStats(want); got.Locks != want.Locks || got.Documents != want.Documents {
		t.Errorf("the state has %+v, want %+v", got, want)
	}
}
