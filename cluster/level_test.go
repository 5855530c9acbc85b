package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// A leader writes no entry that a member could not read: one of an earlier build has
// registered with a lower level.
func TestEntriesAreReadableForEveryMember(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		leader, old := c.Node(c.Leader()), c.Followers()[0]
		c.Eventually("all have registered", func() bool { return leader.Level() == command.LevelMax })
		var node lockcluster.RegisterNode
		leader.StaleRead(func(r state.Reader, _ uint64) { node, _ = state.GetNode(r, old) })
		now := node
		node.FeatureLevel = command.LevelFirst
		mustDo(t, c, c.Leader(), node)
		if got := leader.Level(); got != command.LevelFirst {
			t.Errorf("entries are of level %d while a member knows only %d", got, node.FeatureLevel)
		}
		extend := lockcluster.Extend{Namespace: lockcluster.DefaultNamespace, Text: "acme/app/./default/", TTL: time.Minute}
		set := func(name string) lockcluster.SetConfig {
			return lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: name, Value: "true"}}}
		}
		mustDo(t, c, c.Leader(), set("another"))
		for _, req := range []lockcluster.Request{extend, set(lockcluster.FeatureEvents.Setting()), lockcluster.Routed{
			GradualEpoch: 1, Base: lockcluster.SystemLegacy, Assignment: lockcluster.SystemEnhanced, Request: extend,
		}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := leader.Do(ctx, noID, req); err == nil || !strings.Contains(err.Error(), "earlier version") {
				t.Errorf("%T, which that member does not know: %v", req, err)
			}
			cancel()
		}
		node.FeatureLevel = command.LevelReplicas - 1
		mustDo(t, c, c.Leader(), node)
		freeze := lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: lockcluster.DefaultNamespace, Actor: "ops", Reason: "year end", Freeze: true}}
		if _, err := leader.Do(t.Context(), noID, freeze); !errors.Is(err, lockcluster.ErrRefused) {
			t.Errorf("a freeze, which that member does not know: %v", err)
		}
		mustDo(t, c, c.Leader(), now)
		if res, err := leader.Do(t.Context(), noID, freeze); err != nil || res.Status != lockcluster.StatusApplied {
			t.Errorf("a freeze after the upgrade: %s %s, %v", res.Status, res.Text, err)
		}
		if got := leader.Level(); got != command.LevelMax {
			t.Errorf("entries are of level %d when all members are upgraded", got)
		}
	})
}

// A follower refuses an agent namespace without asking the leader, which may be of the earlier version.
func TestFollowerForwardsNoAgentNamespaceDuringAnUpgrade(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		leader, id := c.Leader(), c.Followers()[0]
		follower := c.Node(id)
		c.Eventually("all have registered", func() bool { return follower.Level() == command.LevelMax })
		put := lockcluster.PutDocument{Namespace: lockcluster.AgentNamespace(lockcluster.DefaultNamespace), Key: "k", Value: []byte("v")}
		mustDo(t, c, id, put)
		var node lockcluster.RegisterNode
		follower.StaleRead(func(r state.Reader, _ uint64) { node, _ = state.GetNode(r, leader) })
		node.FeatureLevel = command.LevelReplicas - 1
		mustDo(t, c, leader, node)
		c.Eventually("the follower knows the level", func() bool { return follower.Level() < command.LevelReplicas })
		c.Network.Isolate(id, c.Running()...)
		defer c.Network.Heal()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		if _, err := follower.Do(ctx, noID, put); err == nil || !strings.Contains(err.Error(), "earlier version") {
			t.Errorf("the follower's answer: %v", err)
		}
	})
}

// The request of a user who was removed is denied also through a node that has just started and knows neither of the
// removal nor of all members: it must not take them for nodes of an earlier version, which ask for no permission.
func TestRemovedUserIsDeniedAfterANodeStarts(t *testing.T) {
	inBubble(t, onDisk(storage.WAL, nil), func(t *testing.T, c *clustertest.Cluster) {
		token := bytes.Repeat([]byte{7}, lockcluster.TokenHashSize)
		mustDo(t, c, c.Leader(), lockcluster.PutUser{Name: "ann", Condition: lockcluster.PutIfAbsent, Role: lockcluster.RoleOperator, Token: token})
		held := acquire("acme/app", 1)
		mustDo(t, c, c.Leader(), held)
		late, gone := c.Followers()[0], c.Followers()[1]
		c.Eventually("all have registered", func() bool { return c.Node(late).Level() == command.LevelMax })
		if err := c.Node(late).Snapshot(); err != nil {
			t.Fatal(err)
		}
		if err := c.Add("n4", c.Leader()); err != nil {
			t.Fatal(err)
		}
		c.Eventually("n4 votes", func() bool { return suffrage(c, "n4") == raft.Voter.String() })
		if err := c.Node(c.Leader()).RemoveNode(t.Context(), gone); err != nil {
			t.Fatal(err)
		}
		if err := c.Halted(gone, time.Minute); !errors.Is(err, halt.ErrRemoved) {
			t.Fatalf("%s halted with %v", gone, err)
		}
		mustDo(t, c, c.Leader(), lockcluster.RemoveUser{Name: "ann"})
		c.Crash(late)
		c.Network.Isolate(late, c.Running()...)
		c.Up(late)
		if c.Node(late).Level() >= command.LevelUsers {
			t.Fatal("it knows the members: nothing is tested")
		}
		time.AfterFunc(2*time.Second, c.Network.Heal)
		ctx := lockcluster.WithOrigin(t.Context(), &lockcluster.Origin{User: "ann", Token: command.TokenHint(token)})
		force := lockcluster.ForceRelease{Namespace: held.Key.Namespace, Text: held.Key.Text(), Actor: "ann", Reason: "it is late"}
		if res, err := c.Node(late).Do(ctx, noID, force); !errors.Is(err, lockcluster.ErrDenied) {
			t.Errorf("%s, %v", res.Status, err)
		}
		mustHolder(t, c, c.Leader(), held)
	})
}
