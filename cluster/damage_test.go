package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// damagesEnv says how many damages [TestDamagedNode] makes for each log store.
const damagesEnv = "LOCKCLUSTER_DAMAGES"

// A node whose log, stable store or snapshots are damaged while it is down never
// makes the cluster forget or change a lock, also if the only other node that
// runs is behind: the cluster serves everything, or waits for the third node, and
// the damaged one says what to do. LOCKCLUSTER_DAMAGES says how many damages.
func TestDamagedNode(t *testing.T) {
	testutil.Long(t)
	damages := 12
	if s := os.Getenv(damagesEnv); s != "" {
		var err error
		if damages, err = strconv.Atoi(s); err != nil || damages < 1 {
			t.Fatalf("%s=%q: want a number above 0", damagesEnv, s)
		}
	}
	seed := uint64(testutil.Seed(t))
	for _, store := range []string{storage.WAL, storage.BoltDB} {
		t.Run(store, func(t *testing.T) {
			dirs, locks := stoppedCluster(t, store)
			ends := map[string]int{}
			for i := range damages {
				rnd := rand.New(rand.NewPCG(seed, uint64(i)))
				var what, end string
				var err error
				synctest.Test(t, func(t *testing.T) { what, end, err = damagedRun(t, store, dirs, locks, rnd) })
				if err != nil {
					t.Errorf("%3d %s: %s: %v", i, what, end, err)
					end = "WRONG"
				}
				t.Logf("%3d %s: %s", i, what, end)
				end, _, _ = strings.Cut(end, ": ")
				ends[end]++
			}
			for _, end := range slices.Sorted(maps.Keys(ends)) {
				t.Logf("%s: %3d of %d %s", store, ends[end], damages, end)
			}
		})
	}
}

// damageOptions keep the log short, so that snapshots count.
func damageOptions(store string, nodes int) clustertest.Options {
	o := onDisk(store, func(c *cluster.Config) { c.SnapshotThreshold = 16 })
	o.Nodes = nodes
	return o
}

// stoppedCluster returns the data directories of three nodes that were killed, and
// the pull request that holds each lock. n3 lacks the last entries.
func stoppedCluster(t *testing.T, store string) (dirs map[string]string, locks map[string]int) {
	dirs, locks = map[string]string{"n1": t.TempDir(), "n2": t.TempDir(), "n3": t.TempDir()}, map[string]int{}
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, damageOptions(store, 3))
		defer c.Stop()
		take := func(n int) {
			for range n {
				repo := fmt.Sprintf("acme/app%d", len(locks))
				locks[repo] = len(locks) + 1
				mustDo(t, c, "n1", acquire(repo, locks[repo]))
			}
		}
		for range 4 {
			take(25)
			for _, id := range c.Running() {
				if err := c.Node(id).Snapshot(); err != nil {
					t.Fatal(err)
				}
			}
		}
		take(10)
		c.Crash("n3")
		take(60)
		for _, id := range []string{"n1", "n2"} {
			c.Crash(id)
		}
		for id, dir := range dirs {
			if err := os.CopyFS(dir, os.DirFS(c.Dir(id))); err != nil {
				t.Fatal(err)
			}
		}
	})
	return dirs, locks
}

// damagedRun damages n1, starts it with n3, and then n2. It returns the damage, how
// the node took it, and what was wrong with that.
func damagedRun(t *testing.T, store string, dirs map[string]string, locks map[string]int, rnd *rand.Rand) (what, end string, err error) {
	c := clustertest.Start(t, damageOptions(store, -1))
	defer c.Stop()
	c.Found("n1", "n2", "n3")
	for id, dir := range dirs {
		if err := os.CopyFS(c.Dir(id), os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
	}
	what = damageFile(t, filepath.Join(c.Dir("n1"), "raft"), rnd)
	refusal := up(t, c, "n1")
	c.Up("n3")
	if refusal == nil {
		refusal = served(c, "n1", locks, 10*time.Second)
	}
	switch {
	case refusal == nil:
		end = "served without the third node"
	case errors.Is(refusal, errWrong):
		return what, end, refusal
	case errors.Is(refusal, errWaits):
		end = "waited for the third node"
	default:
		end = "refused: " + refusal.Error()
		if !strings.Contains(refusal.Error(), "; ") {
			return what, end, errors.New("the refusal does not say what to do")
		}
	}
	up(t, c, "n2")
	for _, id := range c.Running() {
		if err := served(c, id, locks, time.Minute); err != nil {
			return what, end, fmt.Errorf("%s, with all nodes: %w", id, err)
		}
	}
	return what, end, nil
}

// up starts a node, again if it asks for that.
func up(t *testing.T, c *clustertest.Cluster, id string) error {
	for {
		if err := c.TryUp(id); err != nil {
			return err
		}
		err := c.Halted(id, time.Second)
		if !errors.Is(err, halt.ErrRestart) {
			return err
		}
	}
}

var (
	errWrong = errors.New("acknowledged locks are lost or changed")
	errWaits = errors.New("no leader")
)

// served reads all locks through a node, waiting for a leader for at most limit.
func served(c *clustertest.Cluster, id string, locks map[string]int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	view, err := c.Node(id).View(ctx)
	if err != nil {
		if halted := c.Halted(id, 0); halted != nil {
			return halted
		}
		return fmt.Errorf("%w: %w", errWaits, err)
	}
	wrong := 0
	for repo, pull := range locks {
		req := acquire(repo, pull)
		if l := state.GetLock(view, lockcluster.DefaultNamespace, req.Key.Text()); l == nil || l.Owner.Pull != pull {
			wrong++
		}
	}
	if wrong > 0 {
		return fmt.Errorf("%w: %d of %d", errWrong, wrong, len(locks))
	}
	return nil
}

// damageFile changes one file below path, as a disk or a hand may, and says how.
func damageFile(t *testing.T, path string, rnd *rand.Rand) string {
	logs, _ := filepath.Glob(filepath.Join(path, "log.db"))
	wals, _ := filepath.Glob(filepath.Join(path, "wal", "*"))
	votes, _ := filepath.Glob(filepath.Join(path, "stable.db"))
	snapshots, _ := filepath.Glob(filepath.Join(path, "snapshots", "*", "*"))
	kinds := [][]string{append(logs, wals...), votes, snapshots}
	files := kinds[[]int{0, 0, 1, 2}[rnd.IntN(4)]]
	name := files[rnd.IntN(len(files))]
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	used := max(len(bytes.TrimRight(b, "\x00")), 1)
	at := rnd.IntN(used)
	if rnd.IntN(2) == 0 {
		at = used - 1 - rnd.IntN(used)/8 // what was written last
	}
	what := ""
	switch rnd.IntN(6) {
	case 0:
		b[min(at, len(b)-1)] ^= 1 << rnd.IntN(8)
		what = fmt.Sprintf("a bit of byte %d changed", at)
	case 1:
		b = b[:at]
		what = fmt.Sprintf("cut off at byte %d", at)
	case 2:
		clear(b[at:])
		what = fmt.Sprintf("zeros from byte %d on", at)
	case 3:
		page := at &^ 4095
		clear(b[page:min(page+4096, len(b))])
		what = fmt.Sprintf("zeros in the page at byte %d", page)
	case 4:
		for i := range b[at:min(at+64, len(b))] {
			b[at+i] = byte(rnd.Uint32())
		}
		what = fmt.Sprintf("64 random bytes at byte %d", at)
	case 5:
		b = nil
		what = "removed"
	}
	if b == nil {
		err = os.Remove(name)
	} else {
		err = os.WriteFile(name, b, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	name, _ = filepath.Rel(path, name)
	return fmt.Sprintf("%s of %d bytes %s", name, used, what)
}

// A non-voter that may have lost log entries starts, also beside a single voter: that one has them.
func TestNonVoterThatLostEntriesStarts(t *testing.T) {
	inBubble(t, damageOptions(storage.BoltDB, -1), func(t *testing.T, c *clustertest.Cluster) {
		c.Found("n1", "n9")
		c.Up("n1")
		members := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
			{ID: "n1", Address: "n1:1", Suffrage: raft.Nonvoter}, {ID: "n9", Address: "n9:1"},
		}})
		leader := fakeLeader{t, c.Network.BareTransport("n9"), "n9"}
		if !leader.appendEntries(2, 1, 1, &raft.Log{Index: 2, Term: 2, Type: raft.LogConfiguration, Data: members}) {
			t.Fatal("the configuration was not accepted")
		}
		c.Crash("n1")
		if err := os.WriteFile(filepath.Join(c.Dir("n1"), "raft", "log-end"), make([]byte, 24), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Up("n1")
	})
}
