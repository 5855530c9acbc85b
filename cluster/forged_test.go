package cluster_test

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// forger connects to raft ports without being a node. After the handshake the test sends
// what it wants.
type forger struct {
	net.Listener // its own address, which raft's transport asks for
	cluster      string
}

func (f forger) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	c, err := net.DialTimeout("tcp", string(addr), timeout)
	if err != nil {
		return nil, err
	}
	if _, err := c.Write(handshake(f.cluster, "n9", "")); err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, c, int64(len(handshake()))); err != nil {
		return nil, err
	}
	for range 3 { // the cluster, the node, and the node that it wants
		size := make([]byte, 1)
		if _, err := io.ReadFull(c, size); err != nil {
			return nil, err
		}
		if _, err := io.CopyN(io.Discard, c, int64(size[0])); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// forge returns a raft transport that sends whatever the test wants, as a node of the
// cluster.
func forge(t *testing.T, clusterID string) *raft.NetworkTransport {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	trans := raft.NewNetworkTransport(forger{l, clusterID}, 1, 10*time.Second, io.Discard)
	t.Cleanup(func() { trans.Close() })
	return trans
}

// One forged packet for each of two followers, which tells them to replace their log
// from the first entry on, erases no lock: the nodes stop, say why, and have everything
// when they start again. They stop for the same packet also then, before a leader has
// told them what is committed.
func TestForgedEntriesEraseNothing(t *testing.T) {
	testutil.Long(t)
	for _, store := range []string{storage.WAL, storage.BoltDB} {
		t.Run(store, func(t *testing.T) {
			o := onDisk(store, nil)
			o.TCP = true
			c := clustertest.Start(t, o)
			defer c.Stop()
			allMayVote(c)
			repos := []string{"acme/a", "acme/b", "acme/c"}
			for i, repo := range repos {
				mustDo(t, c, c.Leader(), acquire(repo, i+1))
			}
			leader, followers := c.Leader(), c.Followers()
			attack := func(term uint64) {
				t.Helper()
				trans := forge(t, c.Node(followers[0]).ClusterID())
				for _, id := range followers {
					go trans.AppendEntries(raft.ServerID(id), raftAddrOf(c, id), &raft.AppendEntriesRequest{
						RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n9"), Addr: []byte("127.0.0.1:1")},
						Term:      term, Entries: []*raft.Log{{Index: 1, Term: term, Type: raft.LogNoop}},
					}, &raft.AppendEntriesResponse{})
				}
				for _, id := range followers {
					err := c.Halted(id, 20*time.Second)
					if !errors.Is(err, halt.ErrHarmful) || !strings.Contains(err.Error(), "committed") {
						t.Errorf("%s halted with %v", id, err)
					}
				}
			}
			attack(1000)
			c.Crash(leader)
			for _, id := range followers {
				c.Up(id)
			}
			attack(2000)
			for _, id := range append(followers, leader) {
				c.Up(id)
			}
			for i, repo := range repos {
				if res := mustDo(t, c, c.Leader(), acquire(repo, 9)); res.Status != lockcluster.StatusHeld {
					t.Errorf("the lock of pull request %d is %v, want that it is held", i+1, res.Status)
				}
			}
		})
	}
}
