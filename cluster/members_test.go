package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
)

func suffrage(c *clustertest.Cluster, id string) string {
	for _, s := range c.Node(c.Leader()).Servers() {
		if string(s.ID) == id {
			return s.Suffrage.String()
		}
	}
	return "none"
}

// A node joins through any member as a non-voter and becomes a voter when it
// has caught up; then the cluster survives with it instead of an old one.
func TestJoin(t *testing.T) {
	for name, o := range map[string]clustertest.Options{"memory": {}, "disk": {OnDisk: true}} {
		t.Run(name, func(t *testing.T) { inBubble(t, o, testJoin) })
	}
}

func testJoin(t *testing.T, c *clustertest.Cluster) {
	req := acquire("acme/app", 1)
	mustDo(t, c, "n1", req)
	if err := c.Add("n4", c.Followers()[0]); err != nil {
		t.Fatal(err)
	}
	if s := suffrage(c, "n4"); s != raft.Nonvoter.String() {
		t.Errorf("right after it joined n4 is %s", s)
	}
	c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
	if mustHolder(t, c, "n4", req) == nil {
		t.Error("n4 lacks the lock")
	}
	leader := c.Leader()
	c.Crash(leader)
	c.Leader()
	mustDo(t, c, "n4", acquire("acme/other", 1))
	status, err := c.Node("n4").Status(t.Context())
	if err != nil || len(status.Members) != 4 || status.Leader == "" {
		t.Fatalf("status %+v, %v", status, err)
	}
	for _, m := range status.Members {
		if m.Reachable == (m.ID == leader) || (m.Role == "leader") != (m.ID == status.Leader) {
			t.Errorf("member %+v", m)
		}
	}
	c.Crash("n4")
	c.Up("n4") // it does not ask to join again
	if mustHolder(t, c, "n4", req) == nil {
		t.Error("after its restart n4 lacks the lock")
	}
}

// A node that finds nobody to join at first goes on trying.
func TestJoinIsTriedAgain(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		c.Leader()
		for _, id := range []string{"n1", "n2", "n3"} {
			c.Network.Cut("n4", id)
		}
		if err := c.Add("n4", "n1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.Network.Heal()
		c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
	})
}

// Membership changes that would break the cluster are refused, with the reason.
func TestMembershipGuards(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		ctx := t.Context()
		leader := c.Node(c.Leader())
		followers := c.Followers()
		hosted := lockcluster.SetMigration{ExpectedEpoch: 1, Next: lockcluster.Migration{
			Mode: lockcluster.ModeLegacy, Legacy: "boltdb", LegacyHost: followers[1], Namespace: lockcluster.DefaultNamespace,
		}}
		mustDo(t, c, followers[0], hosted)
		for _, tc := range []struct {
			want string
			err  error
		}{
			{"has the legacy system", leader.RemoveNode(ctx, followers[1])},
			{"is a member already", leader.AddNode(ctx, cluster.Member{ID: "n2", RaftAddr: "n2:1"})},
			{"belongs to node n2", leader.AddNode(ctx, cluster.Member{ID: "n7", RaftAddr: "n2:1"})},
			{"node id", leader.AddNode(ctx, cluster.Member{ID: "bad id", RaftAddr: "x:1"})},
			{"host:port", leader.AddNode(ctx, cluster.Member{ID: "n7", RaftAddr: "x"})},
			{"there is no node n7", leader.RemoveNode(ctx, "n7")},
			{"there is no node n7; the members are n1, n2, n3", leader.TransferLeader(ctx, "n7")},
		} {
			if !errors.Is(tc.err, cluster.ErrMembership) || !strings.Contains(tc.err.Error(), tc.want) {
				t.Errorf("got %v, want a refusal with %q", tc.err, tc.want)
			}
		}
		mustDo(t, c, followers[0], acquire("acme/app", 1)) // so that it knows the leader's address
		var notLeader *lockcluster.NotLeaderError
		if err := c.Node(followers[0]).RemoveNode(ctx, "n1"); !errors.As(err, &notLeader) || notLeader.LeaderAddr != c.Leader() {
			t.Errorf("a follower says %v", err)
		}
		c.Crash(followers[0])
		time.Sleep(5 * time.Second)
		if err := leader.RemoveNode(ctx, followers[1]); !errors.Is(err, cluster.ErrMembership) || !strings.Contains(err.Error(), "no majority") {
			t.Errorf("removing the node that makes the majority: %v", err)
		}
		if err := leader.TransferLeader(ctx, followers[0]); !errors.Is(err, cluster.ErrMembership) {
			t.Errorf("handing over to a dead node: %v", err)
		}
	})
	inBubble(t, clustertest.Options{Nodes: 1}, func(t *testing.T, c *clustertest.Cluster) {
		if err := c.Node(c.Leader()).RemoveNode(t.Context(), "n1"); !errors.Is(err, cluster.ErrMembership) || !strings.Contains(err.Error(), "last voter") {
			t.Errorf("removing the last voter: %v", err)
		}
	})
}

// A removed node stops with an error of its own, and its id never comes back.
func TestRemovedNodeStops(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		mustKnowEachOther(t, c)
		follower := c.Followers()[0]
		if err := c.Node(c.Leader()).RemoveNode(t.Context(), follower); err != nil {
			t.Fatal(err)
		}
		if err := c.Halted(follower, time.Minute); !errors.Is(err, halt.ErrRemoved) || halt.ExitCode(err) != halt.ExitCodeRemoved {
			t.Fatalf("halted with %v", err)
		}
		mustDo(t, c, c.Leader(), acquire("acme/app", 1))
		err := c.Node(c.Leader()).AddNode(t.Context(), cluster.Member{ID: follower, RaftAddr: "new:1"})
		if !errors.Is(err, cluster.ErrMembership) || !strings.Contains(err.Error(), "was used before") {
			t.Errorf("adding %s again: %v", follower, err)
		}
		if err := c.Add("n4", c.Leader()); err != nil {
			t.Fatal(err)
		}
		c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
	})
}

// A node that was removed while it was down, or is started once more after it
// was removed, finds that out, although it has no snapshot and nobody tells it
// what of its log is committed.
func TestRemovedNodeFindsOutAtItsStart(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		follower := c.Followers()[0]
		mustDo(t, c, follower, acquire("acme/app", 1))
		c.Down(follower)
		if err := c.Node(c.Leader()).RemoveNode(t.Context(), follower); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			c.Up(follower)
			if err := c.Halted(follower, time.Minute); !errors.Is(err, halt.ErrRemoved) {
				t.Fatalf("halted with %v", err)
			}
		}
	})
}

// A node that is removed at the moment when it would become a voter stays removed: it would be a dead voter.
func TestRemovedNodeIsNotPromoted(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		c.Crash(c.Followers()[0]) // whose answer a removal waits for
		leader := c.Leader()
		for i := range 12 {
			id := fmt.Sprintf("n%d", 4+i)
			if err := c.Add(id, leader); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2*time.Second + time.Duration(i)*200*time.Millisecond)
			if err := c.Node(leader).RemoveNode(t.Context(), id); err != nil {
				t.Fatalf("remove %s: %v", id, err)
			}
			time.Sleep(5 * time.Second)
			if s := suffrage(c, id); s != "none" {
				t.Fatalf("%s was removed, and is a %s", id, s)
			}
		}
	})
}

// A node that joined, and that no leader has ever reached, finds out that it was removed.
func TestUnreachedNodeFindsOutThatItWasRemoved(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		c.Network.Deafen("n4")
		if err := c.Add("n4", leader); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := c.Node(leader).RemoveNode(t.Context(), "n4"); err != nil {
			t.Fatal(err)
		}
		if err := c.Halted("n4", time.Minute); !errors.Is(err, halt.ErrRemoved) {
			t.Errorf("halted with %v", err)
		}
	})
}

// A member without a leader does not take itself for removed because of a node that was down
// when it was added, and follows a leader without having its log yet.
func TestNodeThatIsBehindRemovesNobody(t *testing.T) {
	inBubble(t, clustertest.Options{Nodes: 4, OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		mustKnowEachOther(t, c)
		c.Crash("n1")
		if err := c.Add("n5", c.Leader()); err != nil {
			t.Fatal(err)
		}
		c.Eventually("n5 votes", func() bool { return suffrage(c, "n5") == raft.Voter.String() })
		c.Crash("n5")
		c.Network.Isolate("n1", "n2", "n3", "n4")
		c.Network.Deafen("n5")
		c.Up("n1")
		leader := fakeLeader{t, c.Network.BareTransport("n9"), "n9"}
		var heartbeats sync.WaitGroup
		defer heartbeats.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		heartbeats.Go(func() {
			for ctx.Err() == nil {
				leader.appendEntries(90, 0, 0)
				time.Sleep(100 * time.Millisecond)
			}
		})
		c.Up("n5")
		if err := c.Halted("n5", time.Minute); err != nil {
			t.Fatalf("though others have it as a member: %v", err)
		}
		c.Network.Isolate("n5", "n2", "n3", "n4")
		if err := c.Halted("n5", time.Minute); err != nil {
			t.Errorf("when only n1 answers: %v", err)
		}
		if id, _ := c.Node("n1").Leader(); id != "n9" {
			t.Errorf("n1 follows %q, and says nothing of members then", id)
		}
	})
}

// mustKnowEachOther waits until every node knows where all others are: one that is
// removed before has nobody to ask.
func mustKnowEachOther(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	c.Eventually("the nodes know each other", func() bool {
		for _, id := range c.Running() {
			s, err := c.Node(id).Status(t.Context())
			if err != nil || slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.GRPCAddr == "" }) {
				return false
			}
		}
		return true
	})
}

// A leader that is told to remove itself hands over first.
func TestLeaderRemovesItself(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		mustKnowEachOther(t, c)
		old := c.Leader()
		if err := c.Node(old).RemoveNode(t.Context(), old); !errors.Is(err, lockcluster.ErrNoLeader) {
			t.Fatalf("got %v", err)
		}
		leader := c.Leader()
		if leader == old {
			t.Fatal("it still leads")
		}
		if err := c.Node(leader).RemoveNode(t.Context(), old); err != nil {
			t.Fatal(err)
		}
		if err := c.Halted(old, time.Minute); !errors.Is(err, halt.ErrRemoved) {
			t.Errorf("halted with %v", err)
		}
	})
}

// Joining under the id of a member, at another address, fails at once and leaves nothing running.
func TestJoinUnderUsedIDIsRefused(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		follower := c.Followers()[0]
		c.Crash(follower)
		c.Lose(follower)
		c.TakeAddress(follower, "elsewhere")
		if err := c.Add(follower, leader); err == nil || !strings.Contains(err.Error(), "needs a new id") {
			t.Errorf("join under a used id: %v", err)
		}
	})
}

// The audit log names users and nodes alike, so no name stands for both.
func TestUsersAndNodesHaveNamesOfTheirOwn(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		user := func(name string) lockcluster.PutUser {
			return lockcluster.PutUser{Name: name, Condition: lockcluster.PutIfAbsent, Role: lockcluster.RoleClient}
		}
		c.Eventually("all nodes have registered", func() bool { return c.Node(c.Leader()).Level() == command.LevelMax })
		if res := mustDo(t, c, "n1", user("n2")); res.Status != lockcluster.StatusRefused {
			t.Errorf("a user with the id of a node: %s", res.Status)
		}
		if _, err := c.Node("n1").Do(t.Context(), lockcluster.RequestID{}, user(lockcluster.KeyHolder)); !errors.Is(err, lockcluster.ErrInvalid) {
			t.Errorf("a user with the name of whoever has the cluster key: %v", err)
		}
		if res := mustDo(t, c, "n1", user("n4")); res.Status != lockcluster.StatusApplied {
			t.Errorf("a user of its own name: %s", res.Status)
		}
		if err := c.Node(c.Leader()).AddNode(t.Context(), cluster.Member{ID: "n4", RaftAddr: "new:1"}); !errors.Is(err, cluster.ErrMembership) {
			t.Errorf("a node with the name of a user: %v", err)
		}
	})
}

// Leadership moves to the node that is named, fast, and no request fails.
func TestTransferLeader(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		for range 10 {
			target := c.Followers()[0]
			start := time.Now()
			if err := c.Node(c.Leader()).TransferLeader(t.Context(), target); err != nil {
				t.Fatal(err)
			}
			if got := c.Leader(); got != target {
				t.Errorf("leader is %s, want %s", got, target)
			}
			mustDo(t, c, target, acquire("acme/app", 1))
			if d := time.Since(start); d > time.Second {
				t.Errorf("the transfer took %s", d)
			}
		}
	})
}

// A graceful stop hands leadership over before the node goes.
func TestCloseHandsOver(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		old := c.Leader()
		start := time.Now()
		c.Down(old)
		leader := c.Leader()
		mustDo(t, c, leader, acquire("acme/app", 1))
		if d := time.Since(start); d > 400*time.Millisecond {
			t.Errorf("writes were back after %s", d)
		}
	})
}

// A closed node answers nothing, and closing twice is harmless.
func TestClosedNode(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		node := c.Node("n1")
		c.Down("n1")
		if _, err := node.Do(t.Context(), noID, acquire("acme/app", 1)); !errors.Is(err, lockcluster.ErrClosed) {
			t.Errorf("Do: %v", err)
		}
		if _, err := node.View(t.Context()); !errors.Is(err, lockcluster.ErrClosed) {
			t.Errorf("View: %v", err)
		}
		if err := node.Close(context.Background()); !errors.Is(err, lockcluster.ErrClosed) {
			t.Errorf("Close: %v", err)
		}
	})
}

// allMayVote waits until no founder is fresh any more: until then it helps to
// elect nobody but the first leader.
func allMayVote(c *clustertest.Cluster) {
	c.Eventually("all have caught up once", func() bool {
		for _, id := range c.Running() {
			b, err := os.ReadFile(filepath.Join(c.Dir(id), "node.json"))
			if err != nil || strings.Contains(string(b), "fresh") {
				return false
			}
		}
		return true
	})
}

// A founder whose disk was lost comes back under its id with nothing, and must
// not help to elect a node that lacks what it had acknowledged.
func TestWipedFounderDoesNotVote(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		followers := c.Followers()
		allMayVote(c)
		behind, wiped := followers[0], followers[1]
		c.Crash(behind)
		req := acquire("acme/app", 1)
		mustDo(t, c, leader, req) // on the leader and the node that will be wiped
		c.Crash(wiped)
		c.Crash(leader)
		if err := os.RemoveAll(c.Dir(wiped)); err != nil {
			t.Fatal(err)
		}
		c.Up(behind)
		c.Up(wiped)
		time.Sleep(time.Minute)
		for _, id := range []string{behind, wiped} {
			if c.Node(id).IsLeader() {
				t.Fatalf("%s leads without the acknowledged lock", id)
			}
		}
		c.Up(leader)
		if mustHolder(t, c, wiped, req) == nil {
			t.Error("the acknowledged lock is gone")
		}
		c.Crash(c.Leader()) // the wiped node has caught up, and votes again
		mustDo(t, c, c.Leader(), acquire("acme/other", 1))
	})
}

// Founders that stop before their first election found the cluster when they all run, also if they are not
// given the list of founders again.
func TestFoundersWithoutTheirList(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true, Nodes: -1}, func(t *testing.T, c *clustertest.Cluster) {
		c.Found("n1", "n2", "n3")
		for _, running := range [][]string{{"n1", "n2"}, {"n3"}} {
			for _, id := range running {
				c.Up(id)
			}
			time.Sleep(10 * time.Second)
			noLeader(t, c)
			for _, id := range running {
				c.Crash(id)
			}
		}
		c.Found()
		for _, id := range []string{"n1", "n2", "n3"} {
			c.Up(id)
		}
		mustDo(t, c, c.Leader(), acquire("acme/app", 1))
	})
}

// Two of three founders whose disks were lost are a majority. They must not found the
// cluster anew beside the one that has the locks, also if that is down when they start.
func TestWipedMajorityDoesNotFoundAnew(t *testing.T) {
	for _, down := range []bool{false, true} {
		t.Run(fmt.Sprint("the third is down ", down), func(t *testing.T) { testWipedMajority(t, down) })
	}
}

func testWipedMajority(t *testing.T, down bool) {
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		allMayVote(c)
		mustDo(t, c, c.Leader(), acquire("acme/app", 1))
		wiped := []string{"n2", "n3"}
		for _, id := range wiped {
			c.Crash(id)
			if err := os.RemoveAll(c.Dir(id)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(10 * time.Second) // if n1 led, it does no longer
		if down {
			c.Crash("n1")
		}
		for _, id := range wiped {
			c.Up(id)
		}
		time.Sleep(time.Minute)
		if down {
			noLeader(t, c)
			c.Up("n1")
			time.Sleep(time.Minute)
		}
		noLeader(t, c)
		if len(c.Running()) != 3 {
			t.Errorf("only %v run", c.Running())
		}
		// Nor may one of them go on alone.
		c.Crash("n2")
		if r, err := cluster.OpenRecovery(c.Dir("n2"), []cluster.Member{{ID: "n2", RaftAddr: "10.0.0.2:7000"}}); err == nil || !strings.Contains(err.Error(), "the data of node n2 is empty") {
			t.Errorf("recovery of a node without data: %+v, %v", r, err)
		}
	})
}

func noLeader(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	for _, id := range c.Running() {
		if c.Node(id).IsLeader() {
			t.Errorf("%s leads", id)
		}
	}
}

// Leadership can be asked for again and again for a node that has just come back: the leader does not stop over it.
func TestTransferToANodeThatHasJustComeBack(t *testing.T) {
	for _, away := range []time.Duration{6 * time.Second, 13 * time.Second, 21 * time.Second} {
		t.Run(away.String(), func(t *testing.T) {
			inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
				leader, late := c.Leader(), c.Followers()[0]
				write := func() {
					mustDo(t, c, leader, lockcluster.PutDocument{Namespace: "default", Key: "k", Value: []byte("v")})
				}
				c.Eventually("all have registered", func() bool { return c.Node(leader).Level() == command.LevelMax })
				c.Crash(late)
				for begun := time.Now(); time.Since(begun) < away; time.Sleep(100 * time.Millisecond) {
					write()
				}
				c.Up(late)
				for begun := time.Now(); ; time.Sleep(600 * time.Millisecond) {
					ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
					err := c.Node(leader).TransferLeader(ctx, late)
					cancel()
					if err == nil {
						break
					}
					if time.Since(begun) > time.Minute {
						t.Fatal(err)
					}
					write()
				}
				c.Eventually(late+" leads", func() bool { return c.Leader() == late })
				if err := c.Halted(leader, time.Second); err != nil {
					t.Errorf("the old leader has stopped: %v", err)
				}
			})
		})
	}
}
