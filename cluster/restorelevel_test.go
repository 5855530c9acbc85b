package cluster_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// The level of the cluster decides what becomes of the agents' records, not that of the backup. A backup that would
// halt a member is refused.
func TestRestoreFollowsTheClustersLevel(t *testing.T) {
	ns := lockcluster.AgentNamespace(lockcluster.DefaultNamespace)
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		leader, old := c.Node(c.Leader()), c.Followers()[0]
		restore := func(level int) (kept bool, err error) {
			mem, backup := state.NewMem(), &bytes.Buffer{}
			mem.RaiseLevel(level)
			mem.Update(1, 1, func(tx state.Tx) {
				a := state.Begin(tx, state.Env{Index: 1, Term: 1, Level: level})
				a.Do(command.Command{Request: lockcluster.PutDocument{Namespace: ns, Key: "history/1", Value: []byte("[]")}})
				a.End()
			})
			if err := fsm.WriteSnapshot(backup, mem.View()); err != nil {
				t.Fatal(err)
			}
			_, err = leader.RestoreSnapshot(t.Context(), backup)
			leader.StaleRead(func(r state.Reader, _ uint64) { kept = state.GetDocument(r, ns, "history/1") != nil })
			return kept, err
		}
		c.Eventually("all have registered", func() bool { return leader.Level() == command.LevelMax })
		allMayVote(c)
		if kept, err := restore(command.LevelReplicas); err != nil || !kept {
			t.Errorf("a backup of level 9: record kept: %t, error: %v", kept, err)
		}
		c.Crash(old) // or it registers again
		var node lockcluster.RegisterNode
		leader.StaleRead(func(r state.Reader, _ uint64) { node, _ = state.GetNode(r, old) })
		node.FeatureLevel = command.LevelReplicas
		mustDo(t, c, c.Leader(), node)
		if _, err := restore(command.LevelRecovery); !errors.Is(err, lockcluster.ErrRefused) {
			t.Errorf("a backup of level 10 in a cluster of level 9: %v", err)
		}
		if kept, err := restore(command.LevelReplicas); err != nil || kept {
			t.Errorf("a cluster of level 9: record kept: %t, error: %v", kept, err)
		}
	})
}
