package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A node with an empty volume has forgotten the newest term. It must not give a quorum to a deposed
// leader that has not noticed yet.
func TestEmptyNodeGivesDeposedLeaderNoQuorum(t *testing.T) {
	patient := func(c *cluster.Config) { c.ElectionTimeout = 2 * time.Second }
	inBubble(t, clustertest.Options{OnDisk: true, Configure: patient}, func(t *testing.T, c *clustertest.Cluster) {
		deposed, followers := c.Leader(), c.Followers()
		next, emptied := followers[0], followers[1]
		allMayVote(c)
		time.Sleep(time.Second) // the followers' logs become equal
		c.Network.Isolate(deposed, followers...)
		timeout := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		if err := c.Network.BareTransport("timer").TimeoutNow("", raft.ServerAddress(c.RaftAddr(next)), timeout, &raft.TimeoutNowResponse{}); err != nil {
			t.Fatal(err)
		}
		first, second := acquire("acme/app", 1), acquire("acme/app", 2)
		mustDo(t, c, c.Leader(deposed), first)

		c.Crash(emptied)
		c.Lose(emptied)
		synctest.Wait()
		c.Network.Heal()
		c.Network.Isolate(next, deposed, emptied)
		if !c.Node(deposed).IsLeader() {
			t.Fatal("the deposed leader has stepped down already: nothing is tested")
		}
		c.Up(emptied)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if res, err := c.Node(deposed).Do(ctx, noID, second); err == nil {
			t.Fatalf("pull request 1 holds the lock, and the deposed leader answers pull request 2: %s", res.Status)
		}

		c.Network.Heal()
		for _, id := range c.Running() {
			c.Leader()
			if lock := mustHolder(t, c, id, first); lock == nil || lock.Owner.Pull != 1 {
				t.Errorf("the holder on %s is %+v, want pull request 1", id, lock)
			}
		}
	})
}

// A node that was added with --join returns with an empty volume and the same flags, and votes again.
func TestEmptyJoinedNodeRejoins(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true, Nodes: 2}, func(t *testing.T, c *clustertest.Cluster) {
		if err := c.Add("n3", c.Leader()); err != nil {
			t.Fatal(err)
		}
		c.Eventually("n3 is a voter", func() bool { return suffrage(c, "n3") == "Voter" })
		allMayVote(c)
		req := acquire("acme/app", 1)
		mustDo(t, c, "n3", req)
		c.Crash("n3")
		c.Lose("n3")
		c.Up("n3")
		allMayVote(c)
		c.Crash(c.Leader())
		mustDo(t, c, c.Leader(), acquire("acme/other", 1))
		if mustHolder(t, c, c.Leader(), req) == nil {
			t.Error("the acknowledged lock is gone")
		}
	})
}

// One node after the other loses its volume and returns during a partition, under load. No read is
// stale, no lock is granted twice, and each node catches up.
func TestEmptyVolumesUnderPartitions(t *testing.T) {
	testutil.Long(t)
	rnd := testutil.Rand(t)
	small := func(c *cluster.Config) { c.SnapshotThreshold, c.SnapshotInterval = 256, 2*time.Second }
	inBubble(t, clustertest.Options{OnDisk: true, Configure: small}, func(t *testing.T, c *clustertest.Cluster) {
		s := &soak{t: t, c: c, events: map[string][]event{}, counts: map[string]int{}}
		allMayVote(c)
		var clients sync.WaitGroup
		defer clients.Wait()
		defer s.stop.Store(true)
		for i := range 3 {
			source := rand.New(rand.NewPCG(rnd.Uint64(), 0))
			clients.Go(func() { s.client(source, i) })
		}
		anyNode := func() string { return fmt.Sprint("n", 1+rnd.IntN(3)) }
		pause := func() { time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond) }
		const rounds = 20
		for range rounds {
			c.Network.Isolate(anyNode(), "n1", "n2", "n3")
			pause()
			emptied := anyNode()
			c.Crash(emptied)
			c.Lose(emptied)
			c.Network.Heal()
			c.Network.Isolate(anyNode(), anyNode())
			c.Network.Cut(anyNode(), anyNode())
			c.Up(emptied)
			pause()
			c.Network.Heal()
			allMayVote(c)
			pause()
		}
		s.stop.Store(true)
		clients.Wait()
		s.checkEnd()
		t.Logf("%d volumes lost: %v", rounds, s.counts)
		if s.counts["granted"] < rounds {
			t.Error("hardly anything was granted: the test shows nothing")
		}
	})
}
