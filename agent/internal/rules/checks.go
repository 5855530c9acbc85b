package rules

import (
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// The combined checks, by the last part of their names. The values are stored.
const (
	CheckApply  = "apply"
	CheckPlan   = "plan"
	CheckPolicy = "policy_check"
)

const (
	// giveUpMin is the shortest pause of the agent in which Atlantis can exhaust its retries of a Redis command.
	giveUpMin = 6 * time.Second
	// catchUpMax is the time after a pause by which a write that waited in a socket is stored, or counts as late.
	catchUpMax = 5 * time.Second
	// correctionAgeMax is how long the forge may refuse to fail a check.
	correctionAgeMax = 24 * time.Hour
)

// checksOf returns the checks that the commands with these labels leave wrong or pending if they cannot store a result.
func (p *Pull) checksOf(labels ...string) (checks []string) {
	has := func(names ...string) bool {
		return slices.ContainsFunc(labels, func(label string) bool { return slices.Contains(names, label) })
	}
	if has(ledger.NameAutoplan, forge.Apply) {
		checks = append(checks, CheckApply)
	}
	if has(ledger.NameAutoplan, forge.Plan) {
		checks = append(checks, CheckPlan)
	}
	if has(ledger.NameAutoplan, forge.Plan, forge.ApprovePolicies) && p.PolicyChecks {
		checks = append(checks, CheckPolicy)
	}
	return checks
}

// OpenChecks returns the checks that Atlantis may still set. A former owner reports them when its commands have ended.
func (p *Pull) OpenChecks() []string { return p.checksOf(p.State.InFlight()...) }

// corrector fails the suspect checks that the stored status does not justify. It judges anew before each attempt, so
// a newer result is never overruled.
type corrector struct {
	caller
	checks      []string // that the call in progress settles
	justified   []string // those that Atlantis would pass for the stored status
	hasProjects bool
}

// review takes note of the stored status.
func (c *corrector) review(projects []compat.ProjectStatus) {
	c.justified, c.hasProjects = nil, len(projects) > 0
	if !slices.ContainsFunc(projects, func(p compat.ProjectStatus) bool {
		return p.Status != compat.Applied && p.Status != compat.PlannedNoChanges
	}) {
		c.justified = append(c.justified, CheckApply)
	}
	if !anyIs(projects, compat.PlanErrored) {
		c.justified = append(c.justified, CheckPlan)
	}
	if !anyIs(projects, compat.PolicyCheckErrored, compat.PlanErrored) { // no policy check follows a failed plan
		c.justified = append(c.justified, CheckPolicy)
	}
}

func (c *corrector) reviewStatus(s Status) {
	c.review(s.Projects)
	c.hasProjects = c.hasProjects || len(s.Locks) > 0
	if s.Stored == nil {
		c.justified = nil
	}
}

func without(list, removed []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(removed, s) })
}

// suspect has checks verified. A call in progress may have come too early for them.
func (p *Pull) suspect(checks ...string) {
	p.State.Suspect = slices.DeleteFunc([]string{CheckApply, CheckPlan, CheckPolicy}, func(check string) bool {
		return !slices.Contains(checks, check) && !slices.Contains(p.State.Suspect, check)
	})
	p.corrector.checks = without(p.corrector.checks, checks)
}

func (p *Pull) hasSuspects() bool { return len(p.State.Suspect) > 0 && !p.State.Closed }

// distrust follows a write that Atlantis may have seen fail. The end of the flight repeats it.
func (p *Pull) distrust() {
	p.flight.suspect, p.flight.resumed = p.OpenChecks(), time.Time{}
	p.suspect(p.flight.suspect...)
}

// reviewPause follows a pause in which Atlantis can have given up a write. A first result may still show that it has not.
func (p *Pull) reviewPause() {
	if j := p.flight.writer(); j != nil && j.stage == owesResult && len(p.flight.jobs) == 1 {
		p.flight.resumed = p.now
	} else {
		p.distrust()
	}
}

// reviewWrite precedes the attribution of a result. One that waited in a socket during a pause looks punctual, and a
// policy result can follow a plan whose write was lost.
func (p *Pull) reviewWrite(s Stored) {
	p.corrector.review(s.Projects)
	if p.corrector.busy() {
		p.do(StopFailing{})
	}
	f := &p.flight
	if s.Discarded || !f.resumed.IsZero() && (s.At.Sub(f.resumed) < catchUpMax || len(f.jobs) > 1 || f.has(isAutoplan) && checked(s.Projects)) {
		p.distrust()
	}
	f.resumed = time.Time{}
}

// planDue reports whether a plan is about to run.
func (p *Pull) planDue() bool {
	return p.hasTodo() && isPlan(p.State.Todo[0]) || slices.ContainsFunc(p.view.Inbox, func(e ledger.Entry) bool {
		return (e.Command == forge.Plan || e.Command == ledger.NameAutoplan) && p.droppedBy(e) == ""
	})
}

func (p *Pull) correctChecks() {
	c, s, f := &p.corrector, &p.State, &p.flight
	if p.view.Activity == Silent && !f.resumed.IsZero() {
		p.distrust()
	}
	if !p.hasSuspects() || !c.ready(p.now) || len(f.suspect) > 0 && p.view.Activity != Silent {
		return
	}
	wrong := s.Suspect
	if s.NeedsPlan == "" && s.NeededPlan == "" && !s.ApplyUnknown && (len(f.suspect) == 0 || !f.owes(writes)) {
		wrong = without(wrong, c.justified)
	}
	if len(wrong) < len(s.Suspect) {
		s.Suspect, c.caller = wrong, caller{}
		p.save()
		return
	}
	// The next plan resets its own check. If it finds no project, Atlantis may be configured to reset none.
	running := func(name string) bool { return p.view.Activity != Silent && f.owes(is(name)) }
	if p.planDue() || running(forge.Plan) {
		wrong = slices.DeleteFunc(slices.Clone(wrong), func(check string) bool { return check == CheckPlan || !c.hasProjects })
	}
	if running(forge.Apply) {
		wrong = without(wrong, []string{CheckApply})
	}
	if len(wrong) > 0 {
		c.started, c.checks = p.now, wrong
		p.do(FailChecks{wrong})
	}
}

func (e ChecksFailed) apply(p *Pull) {
	c := &p.corrector
	c.end(p.now, e.Reply)
	switch names := strings.Join(c.checks, ", "); {
	case len(c.checks) == 0, e.Reply == Retriable && p.now.Sub(c.failing) < correctionAgeMax:
		return
	case e.Reply == Accepted:
		p.record(ledger.Command{}, checksFailed, names)
	default:
		p.giveUp("these checks could not be failed: " + names)
		c.caller = caller{}
	}
	p.State.Suspect = without(p.State.Suspect, c.checks)
	p.save()
}
