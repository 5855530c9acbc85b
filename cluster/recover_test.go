package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

var allNodes = []string{"n1", "n2", "n3"}

func overTCP(t *testing.T, store string) *clustertest.Cluster {
	t.Helper()
	o := onDisk(store, nil)
	o.TCP = true
	c := clustertest.Start(t, o)
	t.Cleanup(c.Stop)
	return c
}

func addresses(c *clustertest.Cluster) string {
	var all []string
	for _, s := range c.Node(c.Leader()).Servers() {
		all = append(all, fmt.Sprintf("%s=%s", s.ID, s.Address))
	}
	return strings.Join(all, ",")
}

func termOf(t *testing.T, c *clustertest.Cluster, id string) uint64 {
	t.Helper()
	s, err := c.Node(id).Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Term
}

// recoverNode runs a recovery on a stopped node.
func recoverNode(t *testing.T, c *clustertest.Cluster, id string, left []cluster.Member) (*cluster.Recovery, uint64) {
	t.Helper()
	r, err := cluster.OpenRecovery(c.Dir(id), left)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	epoch, _, err := r.Run()
	if err != nil {
		t.Fatal(err)
	}
	return r, epoch
}

// Nodes that all have new addresses find each other after a recovery, with every lock and
// the same tokens, also if they have exchanged their old addresses. Then the cluster's
// configuration has the new ones, and the note of them is gone.
func TestAllNodesMove(t *testing.T) {
	testutil.Long(t)
	c := overTCP(t, storage.WAL)
	token := mustDo(t, c, "n1", acquire("acme/app", 1)).Token
	old := []string{c.RaftAddr("n1"), c.RaftAddr("n2"), c.RaftAddr("n3")}
	for _, next := range [][]string{
		{testutil.FreeAddr(t), testutil.FreeAddr(t), testutil.FreeAddr(t)},
		old,
		{old[1], old[2], old[0]}, // as when the machines are started in another order
		{old[0], old[2], old[1]},
	} {
		for _, id := range allNodes {
			c.Down(id)
		}
		left := c.Readdress(allNodes, next)
		for _, id := range allNodes {
			if r, _ := recoverNode(t, c, id, left); r.Alone || len(r.Unconfirmed) > 0 {
				t.Errorf("%s: %+v", id, r)
			}
		}
		for _, id := range allNodes {
			c.Up(id)
		}
		res := mustDo(t, c, "n2", acquire("acme/app", 2))
		if res.Status != lockcluster.StatusHeld || res.Lock.Token != token {
			t.Fatalf("the lock after the move: %+v", res)
		}
		want := fmt.Sprintf("n1=%s,n2=%s,n3=%s", next[0], next[1], next[2])
		c.Eventually("the configuration has the new addresses", func() bool { return addresses(c) == want })
		c.Eventually("the notes are gone", func() bool {
			notes, err := filepath.Glob(filepath.Join(filepath.Dir(c.Dir("n1")), "..", "*", "n*", "moved.json"))
			return err == nil && len(notes) == 0
		})
	}
}

// One node that has moved gets its new address by a quorum, once it runs there; a mistyped
// address, one of another member, and a node without its data are refused.
func TestOneNodeMoves(t *testing.T) {
	c := overTCP(t, storage.WAL)
	mustDo(t, c, "n1", acquire("acme/app", 1))
	followers := c.Followers()
	moved, other := followers[0], followers[1] // either may lead later, after an election on a busy machine
	c.Down(moved)
	c.Readdress([]string{moved}, []string{testutil.FreeAddr(t)})
	to := cluster.Member{ID: moved, RaftAddr: c.RaftAddr(moved)}
	add := func(m cluster.Member) (err error) {
		c.Eventually("a leader answers", func() bool { // another may have been elected meanwhile
			err = c.Node(c.Leader()).AddNode(t.Context(), m)
			return !errors.Is(err, lockcluster.ErrNoLeader)
		})
		return err
	}
	refused := func(m cluster.Member, want string) {
		t.Helper()
		if err := add(m); !errors.Is(err, cluster.ErrMembership) || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", m, err, want)
		}
	}
	refused(to, "was not found at "+to.RaftAddr)
	c.Up(moved)
	refused(cluster.Member{ID: moved, RaftAddr: c.RaftAddr(other)}, "belongs to node "+other)
	leader := c.Leader()
	refused(cluster.Member{ID: leader, RaftAddr: testutil.FreeAddr(t)}, "is at "+c.RaftAddr(leader))
	if err := add(to); err != nil {
		t.Fatal(err)
	}
	if s := suffrage(c, moved); s != raft.Voter.String() || !strings.Contains(addresses(c), moved+"="+to.RaftAddr) {
		t.Errorf("%s is a %s; %s", moved, s, addresses(c))
	}
	if res := mustDo(t, c, moved, acquire("acme/app", 2)); res.Status != lockcluster.StatusHeld {
		t.Errorf("through the moved node: %+v", res)
	}
}

// With two of three disks lost the third node goes on alone: it has what its data has, names
// the changes that it cannot confirm, and its tokens, revisions and terms are greater than
// all before. The nodes of before, should they come back, are refused.
func TestOneNodeGoesOnAlone(t *testing.T) {
	testutil.Long(t)
	for _, store := range []string{storage.WAL, storage.BoltDB} {
		t.Run(store, func(t *testing.T) {
			c := overTCP(t, store)
			var last lockcluster.Result
			for i := range 20 {
				last = mustDo(t, c, "n1", acquire(fmt.Sprintf("acme/app%d", i), i+1))
			}
			mustAgree(t, c)
			term := termOf(t, c, "n1")
			for _, id := range allNodes {
				c.Crash(id)
			}
			left := c.Readdress([]string{"n1"}, []string{testutil.FreeAddr(t)})
			r, epoch := recoverNode(t, c, "n1", left)
			if !r.Alone || len(r.Unconfirmed) == 0 || len(r.Unconfirmed) > 4 || epoch <= last.Token.Epoch {
				t.Fatalf("epoch %d after %v: %+v", epoch, last.Token, r)
			}
			if c := r.Unconfirmed[len(r.Unconfirmed)-1]; c.Index != last.Index || r.Lock(c).Owner.Pull != 20 {
				t.Errorf("the last change is %+v, want entry %d", c, last.Index)
			}
			c.Up("n1")
			res := mustDo(t, c, "n1", acquire("acme/new", 1))
			if !last.Token.Less(res.Token) || res.Index <= last.Index+1000 || termOf(t, c, "n1") <= term {
				t.Errorf("token %v, index %d, term %d after %v, %d, %d", res.Token, res.Index, termOf(t, c, "n1"), last.Token, last.Index, term)
			}
			for i := range 20 {
				if res := mustDo(t, c, "n1", acquire(fmt.Sprintf("acme/app%d", i), 99)); res.Status != lockcluster.StatusHeld {
					t.Errorf("lock %d: %+v", i, res)
				}
			}
			// The others come back after all: they are a majority of the cluster of before.
			c.Up("n2")
			c.Up("n3")
			c.Leader("n1")
			if res := mustDo(t, c, "n1", acquire("acme/apart", 1)); res.Status != lockcluster.StatusGranted {
				t.Errorf("beside the cluster of before: %+v", res)
			}
			if len(c.Node("n1").Servers()) != 1 || c.Node("n1").ClusterID() == c.Node("n2").ClusterID() {
				t.Error("the nodes of before are members again")
			}
			if !storage.SameOrigin(c.Node("n1").ClusterID(), c.Node("n2").ClusterID()) {
				t.Error("nobody can tell that both clusters go on from the same data")
			}
			c.Eventually("the cluster of before says that n1 runs as another one", func() bool {
				status, err := c.Node("n2").Status(t.Context())
				return err == nil && len(status.Members) == 3 && status.Members[0].OtherCluster && !status.Members[0].Reachable
			})
			c.Crash("n2")
			c.Crash("n3")
			if err := c.Add("n4", "n1"); err != nil {
				t.Fatal(err)
			}
			c.Eventually("a new node is a voter", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
			c.Down("n1")
			c.Up("n1")
			mustDo(t, c, "n4", acquire("acme/after", 1))
		})
	}
}

// A node without a leader says in its log which members it does not find, and if the cluster
// knows it at another address, with the way out: after some seconds, then once a minute.
func TestNodeWithoutLeaderSaysWhy(t *testing.T) {
	var log bytes.Buffer
	o := onDisk(storage.WAL, func(c *cluster.Config) {
		if c.NodeID == "n1" {
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}
	})
	inBubble(t, o, func(t *testing.T, c *clustertest.Cluster) {
		mustDo(t, c, "n1", acquire("acme/app", 1))
		c.Crash("n2")
		c.Crash("n3")
		time.Sleep(30 * time.Second)
		c.Crash("n1") // so that the log is complete
		if !strings.Contains(log.String(), "too few members find each other") || !strings.Contains(log.String(), "n2 at n2:1: ") {
			t.Errorf("the others are away:\n%s", &log)
		}
		log.Reset()
		c.Readdress([]string{"n1"}, []string{"moved:1"})
		c.Up("n1")
		time.Sleep(100 * time.Second)
		c.Crash("n1")
		if got := strings.Count(log.String(), "the cluster knows this node at another address"); got != 2 || !strings.Contains(log.String(), "known=n1:1 address=moved:1") {
			t.Errorf("%d lines, want 2:\n%s", got, &log)
		}
		if got := strings.Count(log.String(), "DNS names"); got != 2 {
			t.Errorf("%d lines have the advice", got)
		}
	})
}

// What would be wrong is refused before anything is changed.
func TestRecoveryRefuses(t *testing.T) {
	c := overTCP(t, storage.WAL)
	mustDo(t, c, "n1", acquire("acme/app", 1))
	at := func(ids ...string) (members []cluster.Member) {
		for i, id := range ids {
			members = append(members, cluster.Member{ID: id, RaftAddr: fmt.Sprintf("10.0.0.%d:7000", i+1)})
		}
		return members
	}
	if _, err := cluster.OpenRecovery(c.Dir("n1"), at("n1")); err == nil || !strings.Contains(err.Error(), "its node is running") {
		t.Errorf("a running node: %v", err)
	}
	c.Down("n1")
	before := contents(t, c.Dir("n1"))
	for want, left := range map[string][]cluster.Member{
		"is not a member; the members are n1, n2, n3": at("n1", "n4"),
		"is not among the nodes that are left":        at("n2", "n3"),
		"is given for both n1 and n2":                 {{ID: "n1", RaftAddr: "x:1"}, {ID: "n2", RaftAddr: "x:1"}},
		"want host:port":                              {{ID: "n1", RaftAddr: "x"}},
	} {
		if _, err := cluster.OpenRecovery(c.Dir("n1"), left); !errors.Is(err, cluster.ErrMembership) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	if contents(t, c.Dir("n1")) != before {
		t.Error("the data directory has changed")
	}
	// The next start must be where the others were told to look.
	left := c.Readdress(allNodes, []string{testutil.FreeAddr(t), testutil.FreeAddr(t), testutil.FreeAddr(t)})
	recoverNode(t, c, "n1", left)
	c.Readdress([]string{"n1"}, []string{testutil.FreeAddr(t)})
	if err := c.TryUp("n1"); err == nil || !strings.Contains(err.Error(), "start it with --raft-addr "+left[0].RaftAddr) {
		t.Errorf("a start at another address: %v", err)
	}
}

// A recovery that was interrupted while it exchanged the logs can be repeated. What root does
// for a node that runs as another user stays that user's.
func TestInterruptedRecovery(t *testing.T) {
	c := overTCP(t, storage.WAL)
	mustDo(t, c, "n1", acquire("acme/app", 1))
	mustAgree(t, c) // the other two were enough to grant it
	for _, id := range allNodes {
		c.Crash(id)
	}
	if err := os.RemoveAll(filepath.Join(c.Dir("n2"), "raft", "wal")); err != nil {
		t.Fatal(err)
	}
	second := []cluster.Member{{ID: "n2", RaftAddr: c.RaftAddr("n2")}}
	if _, err := cluster.OpenRecovery(c.Dir("n2"), second); err == nil || !strings.Contains(err.Error(), "use the data of another node") {
		t.Errorf("without the folder of the log: %v", err)
	}
	dir := c.Dir("n1")
	if err := os.Rename(filepath.Join(dir, "raft"), filepath.Join(dir, "raft-before-20260101T000000Z")); err != nil {
		t.Fatal(err)
	}
	left := c.Readdress([]string{"n1"}, []string{c.RaftAddr("n1")})
	// A log that was lost later must not be replaced by that of an earlier recovery.
	if _, err := cluster.OpenRecovery(dir, left); err == nil || !strings.Contains(err.Error(), "has lost its log") {
		t.Errorf("without a log: %v", err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "recovering", "raft"), 0o700); err != nil {
		t.Fatal(err)
	}
	const nobody = 65534
	isRoot := os.Geteuid() == 0
	if isRoot {
		if err := os.Chown(dir, nobody, nobody); err != nil {
			t.Fatal(err)
		}
	}
	if r, _ := recoverNode(t, c, "n1", left); !r.Alone {
		t.Errorf("%+v", r)
	}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !isRoot {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Sys().(*syscall.Stat_t).Uid != nobody {
			t.Errorf("%s is root's", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Up("n1")
	if res := mustDo(t, c, "n1", acquire("acme/app", 2)); res.Status != lockcluster.StatusHeld {
		t.Errorf("after it: %+v", res)
	}
}

// A node that would not start is not told that only its addresses are new.
func TestRecoveryRefusesANodeThatWouldNotStart(t *testing.T) {
	c := overTCP(t, storage.WAL)
	mustDo(t, c, "n1", acquire("acme/app", 1))
	var left []cluster.Member
	for _, id := range allNodes {
		left = append(left, cluster.Member{ID: id, RaftAddr: c.RaftAddr(id)})
	}
	damaged := c.Leader()
	c.Stop()
	if err := os.Remove(filepath.Join(c.Dir(damaged), "raft", "stable.db")); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.OpenRecovery(c.Dir(damaged), left); err == nil || !strings.Contains(err.Error(), "would not start: stable.db is gone") {
		t.Errorf("got %v", err)
	}
}
