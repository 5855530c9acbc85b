package agent_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// If Atlantis cannot store the result of an autoplan or a policy check, it passes the checks with "0/0 projects".
// The tests in this file disturb that write.

const (
	planCheck   = "atlantis/plan"
	policyCheck = "atlantis/policy_check"
	applyCheck  = "atlantis/apply"
)

// checksConfig fails the plan of the project "broken", and the policy check of those whose names start with "denied".
const checksConfig = `version: 3
projects:
- {dir: sound, workflow: w}
- {dir: broken, workflow: w}
- {dir: denied, workflow: w}
- {dir: pair, workflow: w}
- {dir: denied-pair, workflow: w}
workflows:
  w:
    plan: {steps: [run: 'rig-step plan && [ "$REPO_REL_DIR" != broken ] && echo Plan made']}
    policy_check: {steps: [run: 'rig-step policy; case $REPO_REL_DIR in denied*) echo 1 failure; exit 1; esac; echo Policies passed']}
    apply: {steps: [run: rig-step apply && echo Apply complete!]}
`

func checksFleet(t *testing.T, nodes int) *fleet {
	t.Helper()
	return fleetOn(t, e2e.Start(t, nodes), atlantistest.Options{StandIn: true, PolicyChecks: true, Files: fakeforge.Files{"atlantis.yaml": checksConfig}})
}

// ending is a pull request whose command is held just before it stores a result.
type ending struct {
	*atlantistest.Pull
	name string
	hold *atlantistest.Hold
	// atRisk has the checks that must not pass, and that Atlantis passes after a failed write.
	atRisk []string
}

// holdEndings returns an autoplan, a failed plan and a failed policy check.
func (f *fleet) holdEndings() []ending {
	f.t.Helper()
	open := func(name string, step atlantistest.Step, project string, atRisk ...string) ending {
		hold := f.Hold(step, project)
		pull := f.Open(project)
		hold.Wait()
		return ending{pull, name, hold, atRisk}
	}
	return []ending{
		open("autoplan", atlantistest.Plan, "sound", applyCheck),
		open("failed plan", atlantistest.Plan, "broken", planCheck, applyCheck),
		open("failed policy check", atlantistest.Policy, "denied", policyCheck),
	}
}

func releaseAll(endings []ending) {
	for _, e := range endings {
		e.hold.Release()
	}
}

func passed(s fakeforge.CommitStatus) bool { return s.State == "success" }

// awaitCheck waits until a check has that state.
func (f *fleet) awaitCheck(p *atlantistest.Pull, check, state string) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		if p.Forge.Status(check).State != state {
			return fmt.Errorf("%s of #%d is not %q: %+v", check, p.Number, state, p.Forge.Statuses(check))
		}
		return nil
	})
}

func (f *fleet) awaitChecksAtRisk(endings []ending, state string) {
	f.t.Helper()
	for _, e := range endings {
		for _, check := range e.atRisk {
			f.awaitCheck(e.Pull, check, state)
		}
	}
}

// awaitRestAt waits until that replica owns the pull requests, and has nothing left to run for them.
func (f *fleet) awaitRestAt(owner string, endings []ending) {
	f.t.Helper()
	for _, e := range endings {
		f.awaitPull(e.Pull, func(p agent.Pull) bool { return p.Owner == owner && atRest(p) })
	}
}

// expectNeverPassed judges every status that the forge has received for the three checks.
func expectNeverPassed(t *testing.T, endings []ending) {
	t.Helper()
	for _, e := range endings {
		for _, check := range []string{planCheck, policyCheck, applyCheck} {
			var states []string
			for _, s := range e.Forge.Statuses(check) {
				states = append(states, s.State)
				if passed(s) && (slices.Contains(e.atRisk, check) || strings.Contains(s.Description, "0/0")) {
					t.Errorf("%s: %s passed with %q", e.name, check, s.Description)
				}
			}
			t.Logf("%s: %s was %v", e.name, check, states)
		}
	}
}

// expectCorrected waits until the checks at risk have failed for good, and logs how long they were wrong.
func (f *fleet) expectCorrected(endings []ending, owner, event string, at time.Time) {
	f.t.Helper()
	f.WaitIdle()
	f.awaitRestAt(owner, endings)
	f.awaitChecksAtRisk(endings, "failure")
	for _, e := range endings {
		for _, check := range e.atRisk {
			var total, late time.Duration
			history := e.Forge.Statuses(check)
			for i, next := range history[1:] {
				if passed(history[i]) {
					total, late = total+next.Time.Sub(history[i].Time), next.Time.Sub(at)
				}
			}
			f.t.Logf("%s: %s was wrong for %.1f s, until %.1f s after %s; %s", e.name, check, total.Seconds(), late.Seconds(), event, loadAverage())
		}
	}
}

// expectRecovery plans and applies the project "sound", which must pass all checks.
func (f *fleet) expectRecovery(p *atlantistest.Pull) {
	f.t.Helper()
	f.ExpectApplied()
	f.await(p.Comment("atlantis plan"), "", agent.StateReady)
	p.Comment("atlantis apply -d sound").SkipTo("Apply complete!")
	f.await(p, "", agent.StateReady)
	for _, check := range []string{planCheck, policyCheck, applyCheck} {
		f.awaitCheck(p, check, "success")
	}
}

func TestLostQuorumPassesNoCheck(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := checksFleet(t, 3)
	f.start("a", "--grace="+patience.String())

	// The exception: after a failed read, Atlantis judges a targeted policy check without the other projects.
	targeted := ending{Pull: f.Open("pair", "denied-pair"), name: "targeted policy check", atRisk: []string{policyCheck}}
	f.awaitCheck(targeted.Pull, policyCheck, "failure")
	targeted.hold = f.Hold(atlantistest.Policy, "pair")
	targeted.Comment("atlantis plan -d pair")
	targeted.hold.Wait()

	endings, followers := f.holdEndings(), followersOf(t, f.nodes)
	for _, n := range followers {
		n.Kill()
	}
	releaseAll(endings)
	targeted.hold.Release()
	f.WaitIdle()
	restarted := time.Now()
	for _, n := range followers {
		n.Start(t)
	}
	f.awaitRestAt("a", endings)
	expectNeverPassed(t, endings)
	f.expectCorrected([]ending{targeted}, "a", "the restart of the nodes", restarted)

	autoplan := endings[0].Pull
	autoplan.ExpectNotice(textNotStored, "`atlantis plan`")
	f.await(autoplan, "a", agent.StateNeedsPlan)
	f.expectRecovery(autoplan)
}

func TestFencedOwnerPassesNoCheck(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := checksFleet(t, 1)
	former := f.start("a")
	endings := f.holdEndings()
	f.SendTo(f.start("b").URL)
	former.Signal(syscall.SIGSTOP)
	f.awaitRestAt("b", endings)
	former.Signal(syscall.SIGCONT)
	releaseAll(endings)
	f.WaitIdle()
	expectNeverPassed(t, endings)
	f.expectRecovery(endings[0].Pull)
}

// A paused agent cannot answer the write, so the checks pass. They are failed afterwards.
func TestChecksAreCorrectedAfterAPause(t *testing.T) {
	testutil.Long(t)
	t.Parallel()

	t.Run("no takeover", func(t *testing.T) {
		t.Parallel()
		f := checksFleet(t, 1)
		paused := f.start("a", "--grace="+patience.String())
		endings := f.holdEndings()
		paused.Signal(syscall.SIGSTOP)
		releaseAll(endings)
		f.awaitChecksAtRisk(endings, "success")
		paused.Signal(syscall.SIGCONT)
		f.expectCorrected(endings, "a", "the resume", time.Now())
		f.expectRecovery(endings[0].Pull)
	})

	t.Run("passed before the takeover", func(t *testing.T) {
		t.Parallel()
		f := checksFleet(t, 1)
		paused := f.start("a")
		endings := f.holdEndings()
		paused.Signal(syscall.SIGSTOP)
		releaseAll(endings)
		f.awaitChecksAtRisk(endings, "success")
		paused.Kill()
		started := time.Now()
		f.SendTo(f.start("b").URL)
		f.expectCorrected(endings, "b", "the successor's start", started)
		f.expectRecovery(endings[0].Pull)
	})

	t.Run("passed after the new plan", func(t *testing.T) {
		t.Parallel()
		f := checksFleet(t, 1)
		paused := f.start("a")
		endings := f.holdEndings()
		f.SendTo(f.start("b").URL)
		paused.Signal(syscall.SIGSTOP)
		f.awaitRestAt("b", endings)
		f.expectPlanCount(2 * len(endings))
		releaseAll(endings)
		f.awaitChecksAtRisk(endings, "success")
		paused.Signal(syscall.SIGCONT)
		f.expectCorrected(endings, "b", "the resume", time.Now())
		f.expectRecovery(endings[0].Pull)
	})
}
