package cluster_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// mustSayNewer requires an error that names a newer version, and that does not lead an operator to
// discard sound data.
func mustSayNewer(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil {
		t.Fatalf("%s: no error", what)
	}
	text := strings.ReplaceAll(err.Error(), t.Name(), "")
	if !strings.Contains(text, "newer version") {
		t.Errorf("%s: %v", what, err)
	}
	for _, wrong := range []string{"damaged", "corrupt", "remove this node", "differs", "another node"} {
		if strings.Contains(text, wrong) {
			t.Errorf("%s says %q: %.400s", what, wrong, text)
		}
	}
}

func mustRefuseNewerDir(t *testing.T, c *clustertest.Cluster, id string) {
	t.Helper()
	mustSayNewer(t, "start", c.TryUp(id))
	_, _, err := cluster.ReadOffline(c.Dir(id))
	mustSayNewer(t, "offline read", err)
	_, err = cluster.OpenRecovery(c.Dir(id), []cluster.Member{{ID: id, RaftAddr: "10.0.0.1:7000"}})
	mustSayNewer(t, "recovery", err)
}

func mustHaltAsTooOld(t *testing.T, c *clustertest.Cluster, id string) {
	t.Helper()
	err := c.Halted(id, time.Minute)
	mustSayNewer(t, "halt", err)
	if code := halt.ExitCode(err); code != halt.ExitCodeDiverged {
		t.Errorf("exit code %d, want the one after which supervisors do not restart", code)
	}
}

func TestNewerLogEntry(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		leader := c.Leader()
		allMayVote(c)
		entry, err := command.EncodeEntry(command.LevelMax+1, time.Now(), nil)
		if err != nil {
			t.Fatal(err)
		}
		node := c.Node(leader)
		go func() { _ = node.ApplyRaw(entry) }() // the node halts in it
		mustHaltAsTooOld(t, c, leader)
		mustRefuseNewerDir(t, c, leader)
	})
}

func TestNewerSnapshot(t *testing.T) {
	inBubble(t, clustertest.Options{OnDisk: true}, func(t *testing.T, c *clustertest.Cluster) {
		leader, behind := c.Leader(), c.Followers()[0]
		allMayVote(c)
		c.Crash(behind)
		var old, newer bytes.Buffer
		if _, err := c.Node(leader).SaveSnapshot(t.Context(), &old); err != nil {
			t.Fatal(err)
		}
		// A restore leaves a snapshot that is sent to the node that is down.
		if _, err := c.Node(leader).RestoreSnapshot(t.Context(), &old); err != nil {
			t.Fatal(err)
		}
		c.Node(leader).PretendLevel(command.LevelMax + 1)
		mustDo(t, c, leader, lockcluster.BumpEpoch{})
		if err := c.Node(leader).Snapshot(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Node(leader).SaveSnapshot(t.Context(), &newer); err != nil {
			t.Fatal(err)
		}
		_, err := cluster.InspectSnapshot(bytes.NewReader(newer.Bytes()))
		mustSayNewer(t, "inspection of a backup", err)
		_, err = c.Node(leader).RestoreSnapshot(t.Context(), &newer)
		mustSayNewer(t, "restore of a backup", err)

		c.Up(behind)
		mustHaltAsTooOld(t, c, behind)
		mustRefuseNewerDir(t, c, behind)
		c.Crash(leader)
		mustRefuseNewerDir(t, c, leader) // it has an older snapshot too, which it must not fall back to
	})
}
