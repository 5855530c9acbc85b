package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// addressOfDead kills a follower, and returns the address that it had.
func addressOfDead(c *clustertest.Cluster) string {
	dead := c.Followers()[0]
	servers := c.Node(dead).Servers()
	c.Crash(dead)
	i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == dead })
	return string(servers[i].Address)
}

// A node that has got the address of a dead node of another cluster keeps its
// locks and its leadership: the other cluster's leader, which still sends to
// that address, is refused, even when its term is greater.
func TestAddressOfAnotherClustersNode(t *testing.T) {
	testutil.Long(t)
	o := onDisk(storage.WAL, nil)
	o.TCP = true
	old := clustertest.Start(t, o)
	defer old.Stop()
	allMayVote(old)
	for range 3 { // for a greater term
		leader := old.Leader()
		old.Crash(leader)
		old.Leader()
		old.Up(leader)
	}
	mustDo(t, old, old.Leader(), acquire("old/app", 1))
	addr := addressOfDead(old)

	var log testutil.Log
	n, err := cluster.Open(cluster.Config{
		NodeID: "m1", DataDir: t.TempDir(), RaftAddr: addr, GRPCAddr: "m1",
		InitialCluster: []cluster.Member{{ID: "m1", RaftAddr: addr}}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}, cluster.WithHalt(func(err error) { t.Errorf("the node halts: %v", err) }))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	testutil.WaitFor(t, 30*time.Second, n.IsLeader)
	term, _, _ := n.Leading()
	req := acquire("new/app", 1)
	if res, err := n.Do(t.Context(), lockcluster.RequestID{}, req); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%v, %v", res.Status, err)
	}
	testutil.WaitFor(t, 20*time.Second, func() bool {
		return strings.Contains(log.String(), "refused a connection to the raft port")
	})
	mustDo(t, old, old.Leader(), acquire("old/more", 2)) // which is replicated, if it can be
	res, err := n.Do(t.Context(), lockcluster.RequestID{}, acquire("new/app", 2))
	if err != nil || res.Status != lockcluster.StatusHeld {
		t.Errorf("the lock is %v, %v, want that it is held", res.Status, err)
	}
	if now, _, _ := n.Leading(); now != term {
		t.Errorf("term %d became %d", term, now)
	}
}

// countedLayer counts the connections that came in.
type countedLayer struct {
	net.Listener
	accepted atomic.Int32
}

func (l *countedLayer) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		l.accepted.Add(1)
	}
	return c, err
}

func (*countedLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(addr), timeout)
}

// A node that joins takes nothing from another cluster, which has its address from
// when it was another node's, while it waits for an answer.
func TestJoiningNodeAtAnotherClustersAddress(t *testing.T) {
	o := onDisk(storage.WAL, nil)
	o.TCP = true
	old := clustertest.Start(t, o)
	defer old.Stop()
	mustDo(t, old, old.Leader(), acquire("old/app", 1))
	addr := addressOfDead(old)

	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	layer := &countedLayer{Listener: l}
	n, err := cluster.Open(cluster.Config{
		NodeID: "m4", DataDir: t.TempDir(), RaftAddr: addr, GRPCAddr: "m4", Join: []string{"127.0.0.1:1"},
		RequestTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
	}, cluster.WithStreamLayer(layer), cluster.WithHalt(func(err error) { t.Errorf("the node halts: %v", err) }))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	testutil.WaitFor(t, 20*time.Second, func() bool { return layer.accepted.Load() >= 5 || len(n.Servers()) > 0 })
	if servers := n.Servers(); len(servers) > 0 {
		t.Errorf("the node takes part in a cluster of %v", servers)
	}
}

// A node that was removed, and comes back to the address that its successor has now,
// is not taken for the successor: its acknowledgements do not count, whether it has its
// old data or none.
func TestRemovedNodeAtTheAddressOfItsSuccessor(t *testing.T) {
	testutil.Long(t)
	for name, lost := range map[string]bool{"with its data": false, "without data": true} {
		t.Run(name, func(t *testing.T) {
			o := onDisk(storage.WAL, nil)
			o.TCP = true
			c := clustertest.Start(t, o)
			defer c.Stop()
			allMayVote(c)
			mustKnowEachOther(t, c)
			leader, removed, other := c.Leader(), c.Followers()[0], c.Followers()[1]
			c.Crash(removed)
			if err := c.Node(leader).RemoveNode(t.Context(), removed); err != nil {
				t.Fatal(err)
			}
			c.TakeAddress("n4", removed)
			if err := c.Add("n4", leader); err != nil {
				t.Fatal(err)
			}
			c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
			mustDo(t, c, leader, acquire("acme/first", 1))
			c.Crash("n4")
			if lost {
				c.Lose(removed)
			}
			c.Up(removed)
			c.Crash(other) // a majority is not there
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			res, err := c.Node(leader).Do(ctx, lockcluster.RequestID{}, acquire("acme/app", 1))
			if err == nil {
				t.Fatalf("%s says %v, and no other member is there", leader, res.Status)
			}
			c.Crash(removed)
			c.Up(other)
			c.Up("n4")
			c.Eventually("the members decide", func() bool {
				res, err := c.Node(c.Leader()).Do(t.Context(), lockcluster.RequestID{}, acquire("acme/first", 2))
				return err == nil && res.Status == lockcluster.StatusHeld
			})
		})
	}
}

// handshake is what the end that dials sends first.
func handshake(texts ...string) []byte {
	b := []byte("LCRAFT\x00\x01")
	for _, text := range texts {
		b = append(append(b, byte(len(text))), text...)
	}
	return b
}

// raftAddrOf is where a node listens for others.
func raftAddrOf(c *clustertest.Cluster, id string) raft.ServerAddress {
	servers := c.Node(id).Servers()
	return servers[slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })].Address
}

// A raft port rejects a connection that does not name its cluster, and does not send its
// own id there.
func TestRaftPortWithoutTheClustersID(t *testing.T) {
	o := onDisk(storage.WAL, nil)
	o.TCP = true
	c := clustertest.Start(t, o)
	defer c.Stop()
	id := c.Node(c.Leader()).ClusterID()
	for _, node := range c.Running() {
		for _, named := range []string{"", "another"} {
			conn, err := net.Dial("tcp", string(raftAddrOf(c, node)))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if _, err := conn.Write(handshake(named, "n9", "")); err != nil {
				t.Fatal(err)
			}
			conn.SetReadDeadline(time.Now().Add(20 * time.Second))
			answer, err := io.ReadAll(conn)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s keeps a connection that names cluster %q", node, named)
			}
			if bytes.Contains(answer, []byte(id)) {
				t.Errorf("%s sends its cluster's id to one that names cluster %q", node, named)
			}
		}
	}
}

// A node that joins may crash before it is told its cluster, and right after: when it
// starts again it is told, or was, and becomes a voter. Until then its raft port is of no
// use to anybody.
func TestCrashWhileJoining(t *testing.T) {
	testutil.Long(t)
	o := onDisk(storage.WAL, func(c *cluster.Config) { c.RequestTimeout = 2 * time.Second })
	o.TCP = true
	c := clustertest.Start(t, o)
	defer c.Stop()
	mustDo(t, c, c.Leader(), acquire("acme/app", 1))
	c.Network.LoseReplies(func(call clustertest.Call) bool { return call.Method == "Join" })
	if err := c.Add("n4", c.Leader()); err != nil {
		t.Fatal(err)
	}
	c.Eventually("n4 is a member", func() bool { return suffrage(c, "n4") == raft.Nonvoter.String() })
	if id, last := c.Node("n4").ClusterID(), c.Node("n4").LastIndex(); id != "" || last != 0 {
		t.Errorf("n4 was not told its cluster, and has %d log entries of cluster %q", last, id)
	}
	c.Crash("n4")
	c.Network.LoseReplies(nil)
	c.Up("n4") // returns when it was told
	c.Crash("n4")
	c.Up("n4")
	c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
	if l := mustHolder(t, c, "n4", acquire("acme/app", 1)); l == nil || l.Owner.Pull != 1 {
		t.Errorf("n4 has the lock %v", l)
	}
}

// A node that was first started to join a cluster, and got no answer, founds one with the others
// when it is told to. Until that begins, it refuses to join another one: it could not.
func TestFounderThatFirstTriedToJoin(t *testing.T) {
	joins := true
	o := onDisk(storage.WAL, func(c *cluster.Config) {
		if c.NodeID == "n2" && joins {
			c.InitialCluster, c.Join, c.RequestTimeout = nil, []string{"n1"}, time.Millisecond
		}
	})
	o.TCP, o.Nodes = true, -1
	c := clustertest.Start(t, o)
	defer c.Stop()
	c.Found("n1", "n2", "n3")
	c.Up("n1")
	c.Up("n2")
	c.Crash("n2")
	joins = false
	c.Up("n2")
	c.Crash("n2")
	joins = true
	if err := c.TryUp("n2"); err == nil || !strings.Contains(err.Error(), "to join another cluster, give another --data-dir") {
		t.Errorf("a founder that is to join: %v", err)
	}
	joins = false
	c.Up("n2")
	c.Up("n3")
	mustDo(t, c, c.Leader(), acquire("acme/app", 1))
}

// A node that has founded a cluster of its own, and is then told to join another one, says that
// it does not.
func TestMemberThatIsToJoinAnotherCluster(t *testing.T) {
	var log testutil.Log
	inBubble(t, onDisk(storage.WAL, func(c *cluster.Config) {
		if c.NodeID == "m1" {
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}
	}), func(t *testing.T, c *clustertest.Cluster) {
		c.Leader()
		c.Found("m1")
		c.Up("m1")
		c.Eventually("m1 leads its own cluster", c.Node("m1").IsLeader)
		c.Crash("m1")
		if err := c.Add("m1", "n1"); err != nil {
			t.Fatal(err)
		}
		c.Eventually("m1 says that it does not join", func() bool { return strings.Contains(log.String(), "--join has no effect") })
	})
}
