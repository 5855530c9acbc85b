package atlantistest_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// outage stops the quorum, lets a held step end, and restores the quorum once that many of
// Atlantis's commands have failed.
func (d *direct) outage(hold *atlantistest.Hold, failures int) {
	d.t.Helper()
	hold.Wait()
	for _, n := range d.nodes.All[1:] {
		n.Kill()
	}
	testutil.WaitFor(d.t, patience, func() bool { // a leader answers reads until its lease ends
		_, err := d.nodes.Run(d.t.Context(), "locks", "list", "--timeout=1s")
		return err != nil
	})
	before := d.clusterDownReplies()
	hold.Release()
	testutil.WaitFor(d.t, patience, func() bool { return d.clusterDownReplies() >= before+failures*triesOfGoRedis })
	for _, n := range d.nodes.All[1:] {
		n.Start(d.t)
	}
	d.nodes.WaitServing(d.t)
}

const triesOfGoRedis = 4

// clusterDownReplies counts the commands that Atlantis's node has refused for want of a leader.
func (d *direct) clusterDownReplies() (n int) {
	d.t.Helper()
	resp, err := http.Get("http://" + d.nodes.All[0].HTTP + "/metrics")
	if err != nil {
		d.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	_, count, _ := strings.Cut(string(text), `lockcluster_resp_errors_total{code="CLUSTERDOWN"}`)
	if _, err := fmt.Sscan(count, &n); err != nil {
		d.t.Fatalf("read the count of errors: %v", err)
	}
	return n
}

func TestOutageDoesNotMergeUnappliedProjects(t *testing.T) {
	testutil.Long(t)
	// The pull request changes a and b. Only a comment plans them.
	const config = `version: 3
automerge: true
projects:
- {dir: a, workflow: steps, autoplan: {enabled: false}}
- {dir: b, workflow: steps, autoplan: {enabled: false}}
workflows:
  steps:
    plan: {steps: [run: rig-step plan]}
    apply: {steps: [run: rig-step apply && echo Apply complete!]}
`
	open := func(t *testing.T) (*direct, *atlantistest.Pull) {
		t.Parallel()
		d := startDirect(t, 3, atlantistest.Options{RunSteps: true, Files: map[string]string{"atlantis.yaml": config}})
		pull := d.Open("a", "b")
		testutil.WaitFor(t, patience, func() bool { return strings.Contains(d.atlantis.Output(), "no project to run plan in") })
		d.WaitIdle()
		pull.Comment("atlantis plan -d a").Expect("Ran Plan")
		return d, pull
	}
	// finish expects a merge only after both projects are applied.
	finish := func(d *direct, pull *atlantistest.Pull, first, last string) {
		pull.Comment("atlantis plan -d " + first).Expect("Ran Plan")
		pull.Comment("atlantis apply -d " + first).Expect("Apply complete!")
		pull.ExpectUnmerged()
		pull.Comment("atlantis plan -d " + last).Expect("Ran Plan")
		pull.Comment("atlantis apply -d " + last).Expect("Apply complete!")
		pull.ExpectMerged()
	}

	t.Run("plan ends and its read fails", func(t *testing.T) {
		d, pull := open(t)
		hold := d.Hold(atlantistest.Plan, "b")
		pull.Comment("atlantis plan -d b")
		d.outage(hold, 1)
		pull.Expect("Ran Plan")
		finish(d, pull, "b", "a")
	})
	t.Run("plan ends and its write fails too", func(t *testing.T) {
		d, pull := open(t)
		hold := d.Hold(atlantistest.Plan, "b")
		pull.Comment("atlantis plan -d b")
		d.outage(hold, 2)
		pull.Expect("Ran Plan")
		finish(d, pull, "a", "b")
	})
	t.Run("apply ends and its read fails", func(t *testing.T) {
		d, pull := open(t)
		pull.Comment("atlantis plan -d b").Expect("Ran Plan")
		hold := d.Hold(atlantistest.Apply, "b")
		pull.Comment("atlantis apply -d b")
		d.outage(hold, 1)
		pull.Expect("Apply complete!")
		pull.ExpectUnmerged()
		finish(d, pull, "b", "a")
	})
}

// TestClusterAddressesFailover measures how long Atlantis cannot reach all locks after the leader is killed.
func TestClusterAddressesFailover(t *testing.T) {
	testutil.Long(t)
	if os.Getenv("LOCKCLUSTER_CLUSTER_ADDRESSES") == "" {
		t.Skip("a measurement: set LOCKCLUSTER_CLUSTER_ADDRESSES=1")
	}
	d := &direct{t: t, nodes: e2e.Start(t, 3), Rig: atlantistest.New(t, atlantistest.Options{})}
	var addrs []string
	for _, n := range d.nodes.All {
		addrs = append(addrs, n.RESP)
	}
	const locks = 20 // their hash slots are on all nodes
	for i := range locks {
		d.run("locks", "acquire", lockKey(fmt.Sprint("p", i)), "--pull=1")
	}
	atlantis := d.StartAtlantis("--locking-db-type=redis", "--redis-cluster-addresses="+strings.Join(addrs, ","))
	readsAll := func() bool {
		got, err := atlantis.Locks()
		return err == nil && len(got) == locks
	}
	testutil.WaitFor(t, patience, readsAll)

	d.nodes.Leader(t).Kill()
	killed := time.Now()
	testutil.WaitFor(t, patience, readsAll)
	t.Logf("Atlantis reads all locks again after %v", time.Since(killed).Round(100*time.Millisecond))
}
