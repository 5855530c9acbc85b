package atlantistest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const patience = 2 * time.Minute

// direct is a stock Atlantis that is connected to one node of a cluster with queues.
type direct struct {
	*atlantistest.Rig
	t        *testing.T
	nodes    *e2e.Nodes
	atlantis *atlantistest.Process
}

func startDirect(t *testing.T, nodes int, opts atlantistest.Options) *direct {
	t.Helper()
	if !opts.RunSteps {
		t.Setenv("LOCKCLUSTER_TERRAFORM", "stand-in")
	}
	d := &direct{t: t, nodes: e2e.Start(t, nodes), Rig: atlantistest.New(t, opts)}
	d.run("cluster", "feature", "enable", "priority-queuing")
	d.run("cluster", "feature", "enable", "async-operations")
	d.atlantis = d.StartAtlantis(atlantistest.RedisFlags(d.nodes.All[0].RESP)...)
	return d
}

// run runs the command line and returns its output.
func (d *direct) run(args ...string) string {
	d.t.Helper()
	out, err := d.nodes.Run(d.t.Context(), args...)
	if err != nil {
		d.t.Fatal(err)
	}
	return string(out)
}

func lockKey(project string) string { return atlantistest.RepoName + "/" + project + "/default/" }

// expectNoApply fails the test unless repeated applies of a project are refused.
func (d *direct) expectNoApply(pull *atlantistest.Pull, project string) {
	d.t.Helper()
	for _, comment := range []string{"atlantis apply", "atlantis apply -d " + project, "atlantis apply -d " + project} {
		pull.Comment(comment).Expect()
		d.ExpectApplied()
	}
}

func TestReleaseFromOutsideDiscardsThePlan(t *testing.T) {
	testutil.Long(t)
	for name, opts := range map[string]atlantistest.Options{"plan files": {}, "run steps": {RunSteps: true}} {
		t.Run(name, func(t *testing.T) {
			d := startDirect(t, 1, opts)
			pull := d.Open("a")
			pull.Expect("Ran Plan")
			d.run("locks", "force-release", lockKey("a"), "--user=ops", "--reason=test")
			second := d.Open("a")
			second.Expect("Ran Plan")
			d.expectNoApply(pull, "a")
			second.Close().Expect("Locks and plans deleted")

			for _, what := range []string{lockKey("a"), "--repo=" + atlantistest.RepoName} {
				pull.Comment("atlantis plan").Expect("Ran Plan")
				d.run("locks", "release", what, "--pull=1")
				d.expectNoApply(pull, "a")
			}

			pull.Comment("atlantis plan").Expect("Ran Plan")
			pull.Comment("atlantis apply -d a").Expect("Apply complete!")
			d.ExpectApplied(pull.Change("a"))
		})
	}
}

func TestForcedReleaseDiscardsARunningPlan(t *testing.T) {
	testutil.Long(t)
	d := startDirect(t, 1, atlantistest.Options{})
	hold := d.Hold(atlantistest.Plan, "a")
	pull := d.Open("a")
	hold.Wait()
	d.run("locks", "force-release", lockKey("a"), "--user=ops", "--reason=test")
	hold.Release()
	pull.Expect("Ran Plan")
	d.expectNoApply(pull, "a")

	pull.Comment("atlantis plan").Expect("Ran Plan")
	pull.Comment("atlantis apply").Expect("Apply complete!")
	d.ExpectApplied(pull.Change("a"))
}

func TestReplanKeepsItsLock(t *testing.T) {
	testutil.Long(t)
	d := startDirect(t, 1, atlantistest.Options{})
	pull := d.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	d.run("locks", "acquire", lockKey("a"), "--pull=90", "--async")
	d.run("locks", "acquire", lockKey("b"), "--pull=91", "--async")

	pull.Comment("atlantis plan").Expect("2 projects, 2 with changes")
	expectLocks(t, d.atlantis, "a#1", "b#1")
	d.run("locks", "maintenance", "start", "--reason=test")
	pull.Push("a", "b").Expect("2 projects, 2 with changes")
	expectLocks(t, d.atlantis, "a#1", "b#1")
	d.run("locks", "maintenance", "end")

	pull.Comment("atlantis unlock").Expect("unlocked")
	expectLocks(t, d.atlantis, "a#90", "b#91")
}

func TestClosedPullRequestLeavesTheQueue(t *testing.T) {
	testutil.Long(t)
	d := startDirect(t, 1, atlantistest.Options{})
	first := d.Open("a")
	first.Expect("Ran Plan")
	second := d.Open("a")
	second.Expect("locked by an unapplied plan from pull #1")
	d.run("locks", "acquire", lockKey("a"), "--pull=2", "--async")
	d.run("locks", "acquire", lockKey("a"), "--pull=90", "--async")

	second.Close() // Atlantis handles this before it acknowledges the webhook
	first.Close().Expect("Locks and plans deleted")
	expectLocks(t, d.atlantis, "a#90")
}

func TestOwnerLockIsNamedInThePullRequest(t *testing.T) {
	testutil.Long(t)
	d := startDirect(t, 1, atlantistest.Options{})
	d.run("locks", "acquire", lockKey("a"), "--owner=nightly-drift", "--reason=moving the state")
	pull := d.Open("a", "b")
	if reply := pull.Expect("nightly-drift", "moving the state"); strings.Contains(reply, "2147483648") {
		t.Errorf("the reply names a pull request that does not exist:\n%s", reply)
	}

	// Atlantis reads every lock to list them, and to close a pull request.
	expectLocks(t, d.atlantis, "a#-2147483648", "b#1")
	pull.Close().Expect("Locks and plans deleted")
	expectLocks(t, d.atlantis, "a#-2147483648")
}
