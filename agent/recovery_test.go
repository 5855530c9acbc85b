package agent_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const (
	textRecovered   = "was recovered"
	textRestored    = "was restored from a backup"
	textRecordsLost = "has lost recent changes"
	textCheckApply  = "outcome of an apply is unknown"
	textMustPlan    = "Comment `atlantis plan`"
)

// disasterFleet has the idle replica a, and a pull request that waits for another's lock.
func disasterFleet(t *testing.T, nodes int) (f *fleet, holder, waiter *atlantistest.Pull) {
	t.Helper()
	f = fleetOn(t, e2e.Start(t, nodes), atlantistest.Options{Projects: []string{"held", "unknown", "running", "later"}, RunSteps: true})
	f.idle = true
	f.run("cluster", "feature", "enable", "priority-queuing")
	f.start("a")
	holder = f.openPlanned("held")
	waiter = f.Open("held")
	waiter.Expect(position(1))
	f.await(waiter, "", agent.StateNeedsPlan)
	return f, holder, waiter
}

func (f *fleet) openPlanned(project string) *atlantistest.Pull {
	f.t.Helper()
	p := f.Open(project)
	f.expectTurn(p, project)
	return p
}

func (f *fleet) holdApplyOf(p *atlantistest.Pull, project string) *atlantistest.Hold {
	f.t.Helper()
	hold := f.Hold(atlantistest.Apply, project)
	p.Comment("atlantis apply -d " + project)
	hold.Wait()
	return hold
}

// The agent keeps running while a node is recovered that has missed a new pull request and the start of an apply.
func TestRecoveryKeepsPullRequests(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f, holder, waiter := disasterFleet(t, 3)
	unknown, running := f.openPlanned("unknown"), f.openPlanned("running")
	apply := f.holdApplyOf(unknown, "unknown")
	f.replica("a").Kill()
	apply.Release()
	f.start("a")
	unknown.ExpectNotice(textApplyUnknown)
	f.expectTurn(holder.Comment("atlantis plan"), "held")

	survivor := f.nodes.Leader(t)
	survivor.Stop(t)
	f.await(holder, "a", agent.StateReady)
	later := f.openPlanned("later")
	apply = f.holdApplyOf(running, "running")
	for _, node := range f.nodes.All {
		node.Kill()
	}
	out := f.run("cluster", "recover", "--yes", "--data-dir="+survivor.DataDir(), survivor.ID+"="+survivor.Raft)
	survivor.Start(t)

	f.await(unknown, "a", agent.StateApplyUnknown)
	unknown.ExpectNotice(textRecovered, textCheckApply)
	holder.ExpectNotice(textRecovered, "Review the new plan")
	f.expectTurn(holder, "held")
	waiter.ExpectNotice(textRecovered, "keeps its place")
	later.ExpectNotice(textRecordsLost, textMustPlan)
	f.awaitPull(running, func(p agent.Pull) bool {
		return p.State == agent.StateApplyUnknown && strings.Contains(p.Reason, "may still be running")
	})
	apply.Release()
	running.SkipTo(textCheckApply)
	running.Comment("atlantis apply").ExpectNotice("was refused")

	holder.Comment("atlantis apply -d held").Expect("Apply complete!")
	holder.Close()
	f.expectHandoff(waiter, "held")
	f.ExpectApplied(unknown.Change("unknown"), running.Change("running"), holder.Change("held"))
	if !strings.Contains(out, "With agents") {
		t.Errorf("recover does not mention the agents:\n%s", out)
	}
}

// The agent restarts after a restore. Since the backup, a plan was applied, and a new pull request's apply was interrupted.
func TestRestoreKeepsPullRequests(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f, holder, waiter := disasterFleet(t, 1)
	backup := filepath.Join(t.TempDir(), "backup")
	f.run("cluster", "snapshot", "save", backup)
	holder.Comment("atlantis apply -d held").Expect("Apply complete!")
	unknown := f.openPlanned("unknown")
	apply := f.holdApplyOf(unknown, "unknown")
	f.replica("a").Kill()
	apply.Release()
	plans := len(f.Ran(atlantistest.Plan))
	out := f.run("cluster", "snapshot", "restore", "--yes", backup)
	a := f.start("a")

	waiter.ExpectNotice(textRestored, "has left the queue", textMustPlan)
	holder.ExpectNotice(textRestored, textMustPlan)
	unknown.ExpectNotice(textRestored, textCheckApply)
	f.await(unknown, "a", agent.StateApplyUnknown)
	holder.Comment("atlantis apply").ExpectNotice("was refused", textRestored)
	holder.Comment("atlantis unlock").Expect("unlocked")
	a.expectLocks(t)
	f.expectPlanCount(plans)

	f.expectTurn(waiter.Comment("atlantis plan"), "held")
	waiter.Comment("atlantis apply -d held").Expect("Apply complete!")
	f.ExpectApplied(holder.Change("held"), unknown.Change("unknown"), waiter.Change("held"))
	if !strings.Contains(out, "With agents") {
		t.Errorf("restore does not mention the agents:\n%s", out)
	}
}
