package agent_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The tests in this file give a command while another one of the same pull request is running.

// commentBehind gives a command that would overlap the running one. Its pre-workflow hook is held, so that
// Atlantis's own lock would not refuse it.
func (f *fleet) commentBehind(p *atlantistest.Pull, comment string) (hook *atlantistest.Hold) {
	f.t.Helper()
	hook = p.HoldHook()
	p.Comment(comment)
	f.awaitPull(p, func(got agent.Pull) bool { return len(got.Waiting) > 0 || hook.Reached() })
	return hook
}

// awaitCommands waits until these commands are running and waiting, each list separated by spaces.
func (f *fleet) awaitCommands(p *atlantistest.Pull, running, waiting string) {
	f.t.Helper()
	f.awaitPull(p, func(got agent.Pull) bool {
		return got.State == agent.StateBusy && strings.Join(got.Running, " ") == running && strings.Join(got.Waiting, " ") == waiting
	})
}

func (f *fleet) expectRan(step atlantistest.Step, changes ...string) {
	f.t.Helper()
	if got := f.Ran(step); !slices.Equal(got, changes) {
		f.t.Fatalf("the %s step ran for %q, want %q", step, got, changes)
	}
}

// An apply that was requested during the plan of a push does not apply that plan, which nobody has seen.
func TestApplyDuringAPlanIsRefused(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Hooks: true, Automerge: true})
	f.start("a")
	pull := f.Open("a")
	pull.Expect("1 to add")
	planning := f.Hold(atlantistest.Plan, "a")
	pull.Push("a")
	planning.Wait()
	hook := f.commentBehind(pull, "atlantis apply")
	planning.Release()
	pull.Expect("1 to add")
	hook.Release()
	pull.ExpectNotice(textApplyRefused, "requested before the current plan")
	f.ExpectApplied()
	pull.ExpectUnmerged()

	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
	pull.ExpectMerged()
}

// The result of a policy check does not end the apply that was requested during it, so its interruption is reported.
func TestInterruptedApplyBehindAPolicyCheck(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Hooks: true, PolicyChecks: true, Automerge: true}).pair()
	pull := f.Open("a", "b")
	expectCheckedPlan(pull)
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	owner, other := f.sides(pull)

	checking, applying := f.Hold(atlantistest.Policy, "b"), f.Hold(atlantistest.Apply, "b")
	pull.Comment("atlantis plan -d b").Expect("1 to add")
	checking.Wait()
	hook := f.commentBehind(pull, "atlantis apply -d b")
	checking.Release()
	pull.Expect("Ran Policy Check")
	hook.Release()
	applying.Wait()
	owner.Kill()

	pull.ExpectNotice(textApplyUnknown)
	f.await(pull, other.Name, agent.StateApplyUnknown)
	pull.Comment("atlantis apply -d b").ExpectNotice(textApplyRefused, textApplyUnknown)
	f.ExpectApplied(pull.Change("a"), pull.Change("b"))
	f.expectPlanCount(3)
	pull.ExpectUnmerged()
}

// An unlock during a plan releases the locks of that plan.
func TestUnlockDuringAPlanReleasesItsLock(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Hooks: true})
	r := f.start("a")
	planning := f.Hold(atlantistest.Plan, "a")
	pull := f.Open("a")
	planning.Wait()
	hook := f.commentBehind(pull, "atlantis unlock")
	planning.Release()
	pull.Expect("1 to add")
	hook.Release()
	pull.Expect("have been unlocked")
	r.expectLocks(t)
	f.Open("a").Expect("1 to add")
	f.expectNoApply(pull, "a")
	r.expectLocks(t, "a#2")
}

// Three pushes during a plan end in one plan, of the newest commit.
func TestPushesDuringAPlanArePlannedOnce(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true})
	f.start("a")
	planning := f.Hold(atlantistest.Plan, "a")
	pull := f.Open("a")
	first := pull.Change("a")
	planning.Wait()
	pull.Push("a").Push("a").Push("a")
	planning.Release()
	pull.Expect("1 to add")
	pull.Expect("1 to add")
	f.await(pull, "a", agent.StateReady)
	f.expectRan(atlantistest.Plan, first, pull.Change("a"))
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
}

// "pulls list" shows the running command, and those that wait for it in their order.
func TestListShowsRunningAndWaitingCommands(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true})
	r := f.start("a")
	planning := f.Hold(atlantistest.Plan, "a")
	pull := f.Open("a")
	planning.Wait()
	pull.Comment("atlantis plan").Push("a")
	f.awaitCommands(pull, "autoplan", "plan autoplan")
	if table := f.run("pulls", "list"); strings.Count(table, "autoplan") < 2 {
		t.Errorf("the table lacks the running or the waiting autoplan:\n%s", table)
	}
	planning.Release()
	for range 3 {
		pull.Expect("1 to add")
	}
	if got := f.await(pull, "a", agent.StateReady); len(got.Running)+len(got.Waiting) > 0 {
		t.Errorf("commands are listed at rest: %+v", got)
	}

	applying := f.Hold(atlantistest.Apply, "a")
	pull.Comment("atlantis apply")
	applying.Wait()
	pull.Close()
	f.awaitCommands(pull, "apply", "close")
	r.expectLocks(t, "a#1")
	applying.Release()
	pull.Expect("Apply complete!")
	pull.Expect("Locks and plans deleted")
	r.expectLocks(t)
}
