package rules_test

import (
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

func (s scenario) expectChecks(p *pull, plan, policy, apply checkState) {
	s.t.Helper()
	got := [...]checkState{p.checks[rules.CheckPlan].state, p.checks[rules.CheckPolicy].state, p.checks[rules.CheckApply].state}
	if want := [...]checkState{plan, policy, apply}; got != want {
		s.t.Fatalf("plan, policy and apply check: got %v, want %v", got, want)
	}
}

// lostAutoplan pauses the agent, without a takeover, until Atlantis has passed the checks of a new pull request.
func (s scenario) lostAutoplan(dir string) *pull {
	p := s.open(dir)
	s.run(8 * time.Second)
	s.a.resumes = s.now.Add(9500 * time.Millisecond)
	s.within(time.Minute, "the false check", func() bool { return p.checks[rules.CheckApply].state == unfounded })
	return p
}

func TestLateAutoplanFailsItsChecks(t *testing.T) {
	s := busy(t)
	p := s.open("x")
	s.run(8 * time.Second)
	s.outage = s.now.Add(5 * time.Second)
	s.expect(p, "plan x@1", "~could not be stored in time")
	s.expectChecks(p, corrected, absent, corrected)
}

func TestPausedAgentCorrectsTheApplyCheck(t *testing.T) {
	s := busy(t)
	for _, dir := range []string{"u", "v", "w", "x", "y", "z"} { // the write is lost, or waits in the socket
		p := s.lostAutoplan(dir)
		s.within(6*time.Second, "the correction", func() bool { return p.checks[rules.CheckApply].state == corrected })
		s.expect(p, "plan "+dir+"@1", "~0/0 projects")
	}
}

func TestFormerOwnerReportsItsChecks(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.push(script{work: 2 * time.Minute})
	s.run(time.Second)
	s.a.resumes = s.now.Add(3 * time.Minute)
	s.run(12 * time.Second)
	s.expectChecks(p, absent, absent, corrected)
	s.run(150 * time.Second)
	s.expectChecks(p, unfounded, absent, unfounded)
	s.run(30 * time.Second)
	s.expectChecks(p, unfounded, absent, corrected) // the successor's plan justifies the first
}

func TestCorrectionYieldsToANewerResult(t *testing.T) {
	for name, disturb := range map[string]func(scenario){
		"refused": func(s scenario) { s.forgeOutage = s.now.Add(time.Minute) },
		"slow":    func(s scenario) { s.forgeDelay = time.Minute },
	} {
		t.Run(name, func(t *testing.T) {
			s := busy(t)
			p := s.open("x")
			disturb(s)
			s.run(8 * time.Second)
			s.outage = s.now.Add(5 * time.Second)
			s.run(10 * time.Second)
			s.say(p, "plan")
			s.expect(p, "plan x@1", "plan x@1", "~could not be stored in time")
			s.expectChecks(p, truthful, absent, corrected) // a plan does not reset the apply check
		})
	}
}

func TestRefusalFailsOnlyAnIncompleteApply(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.freeze = "year end"
	s.say(p, "apply")
	s.expect(p, "~the apply requested by `developer` was refused, and nothing ran: year end")
	s.expectChecks(p, truthful, absent, corrected)

	s.write(p, p.head, results{"x": compat.Applied})
	p.checks[rules.CheckApply] = check{state: truthful}
	s.say(p, "version", "apply")
	s.expect(p, "~year end")
	s.expectChecks(p, truthful, absent, truthful)
}

func TestDeathAfterTheResultGetsANotice(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan", script{ending: stepFails, postHook: time.Hour})
	s.run(5 * time.Second)
	s.a.kill()
	s.expect(p, "~If a check stays pending")
	s.expectChecks(p, corrected, absent, absent)
}

func TestCorrectionDoesNotWaitForTheNextPlan(t *testing.T) {
	s := busy(t)
	p := s.lostAutoplan("x")
	s.forgeOutage = s.now.Add(15 * time.Second)
	p.comment("plan", script{work: time.Hour})
	s.within(time.Minute, "the correction", func() bool { return p.checks[rules.CheckApply].state == corrected })
}

func TestPauseLongBeforeTheResultIsHarmless(t *testing.T) {
	s := busy(t, withPolicies)
	p := s.planned("x")
	p.push(script{work: time.Minute})
	s.run(time.Second)
	s.a.resumes = s.now.Add(9 * time.Second)
	s.expect(p, "plan x@2")
	s.expectChecks(p, truthful, truthful, absent)
}

// An autoplan goes on after a lost write, so its policy result can be the first to arrive.
func TestPolicyResultDoesNotStandForALostPlan(t *testing.T) {
	s := busy(t, withPolicies)
	discarded := 0
	for _, dir := range []string{"u", "v", "w", "x", "y", "z"} { // the write is lost, or waits in the socket
		p := s.lostAutoplan(dir)
		s.settle(p)
		if lost := p.latest[dir] == nil; lost && p.state.NeedsPlan == "" {
			t.Errorf("the plan of %s was kept", dir)
		} else if lost {
			discarded++
		}
	}
	if discarded == 0 {
		t.Error("no write was lost")
	}
}

// The former owner never resumes, and the stored status is that of an earlier, applied commit.
func TestSuccessorCorrectsBeforeAndAfterItsPlan(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.write(p, p.head, results{"x": compat.Applied})
	s.usual.work = time.Minute
	p.push(script{work: 20 * time.Second})
	s.run(time.Second)
	s.a.resumes = s.now.Add(time.Hour)
	s.run(12 * time.Second)
	s.expectChecks(p, absent, absent, corrected)
	s.run(30 * time.Second)
	s.expectChecks(p, unfounded, absent, unfounded)
	s.run(time.Minute)
	s.expectChecks(p, truthful, absent, corrected)
}

func TestResumeJustifiesNoCheck(t *testing.T) {
	s := busy(t)
	p := s.open("x")
	s.run(8 * time.Second)
	s.outage, s.forgeOutage = s.now.Add(5*time.Second), s.now.Add(time.Minute)
	s.run(10 * time.Second)
	p.resume()
	s.settle(p)
	s.expectChecks(p, corrected, absent, corrected)
}

// Without a proof of the end, a correction may come before Atlantis sets the check.
func TestCorrectionIsRepeatedAtTheEnd(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.push(script{forge: time.Minute})
	s.run(58 * time.Second)
	s.outage = s.now.Add(5 * time.Second)
	s.within(time.Minute, "the correction", func() bool { return p.checks[rules.CheckApply].state == corrected })
	s.run(time.Second)
	clear(p.checks)
	s.settle(p)
	s.expectChecks(p, corrected, absent, corrected)
}

func TestOnlyAutoplansAndPolicyChecksAreAcknowledged(t *testing.T) {
	autoplan := ledger.Command{Command: forge.Command{Name: forge.Plan}, Pushed: true}
	forY := func(name string) ledger.Command { return ledger.Command{Command: forge.Command{Name: name, Dir: "y"}} }
	for i, c := range []struct {
		writers []ledger.Command
		x, y    compat.ProjectPlanStatus
		want    bool
	}{
		{[]ledger.Command{autoplan}, compat.PlannedNoChanges, compat.PlannedNoChanges, true},
		{[]ledger.Command{autoplan, forY(forge.Plan)}, compat.PlannedNoChanges, compat.PlannedNoChanges, false},
		{[]ledger.Command{autoplan, forY(forge.Apply)}, compat.Applied, compat.Applied, false},
		{[]ledger.Command{forY(forge.Plan)}, compat.PolicyCheckErrored, compat.Planned, false},
		{[]ledger.Command{forY(forge.Plan)}, compat.Planned, compat.PolicyCheckErrored, true},
		{[]ledger.Command{forY(forge.ApprovePolicies)}, compat.Applied, compat.PolicyCheckPassed, false},
		{nil, compat.Applied, compat.PlanErrored, true},
		{nil, compat.Applied, compat.PlannedNoChanges, false},
	} {
		projects := []compat.ProjectStatus{{RepoRelDir: "x", Workspace: "default", Status: c.x}, {RepoRelDir: "y", Workspace: "default", Status: c.y}}
		if got := rules.Conceals(c.writers, projects); got != c.want {
			t.Errorf("case %d: concealed: %t", i, got)
		}
	}
}
