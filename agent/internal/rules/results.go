package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// selected returns the projects that a command covers.
func selected(cmd ledger.Command, projects []compat.ProjectStatus) []compat.ProjectStatus {
	return slices.DeleteFunc(slices.Clone(projects), func(p compat.ProjectStatus) bool { return !selects(cmd, p) })
}

func selects(cmd ledger.Command, p compat.ProjectStatus) bool {
	return cmd.Selects(p.RepoRelDir, p.Workspace, p.ProjectName)
}

func anyIs(projects []compat.ProjectStatus, states ...compat.ProjectPlanStatus) bool {
	return slices.ContainsFunc(projects, func(p compat.ProjectStatus) bool { return slices.Contains(states, p.Status) })
}

func (s Stored) apply(p *Pull) {
	f := &p.flight
	if !f.has(writes) {
		p.begin(named(nameStray))
	}
	p.reviewWrite(s)
	switch writer := f.writer(); {
	case f.discard != "":
		f.stop.stage = finishing
	case f.has(isRequest):
	case f.has(is(nameStray)):
		f.discard = textWriteFailed
	case writer != nil:
		p.attribute(writer, s)
	case f.owes(isPlan):
		if p.hasTodo() {
			f.discard = textReplayCut
		}
		p.loseTrack()
		p.State.PlannedAt, p.State.NeedsPlan, p.State.NeededPlan = max(p.State.PlannedAt, s.Index), "", ""
	}
	lost := slices.ContainsFunc(s.Projects, ledger.HasPlan) || f.has(isAutoplan) && len(s.Projects) > 0
	if s.Discarded && lost {
		p.reportDiscarded(textWriteFailed)
	}
	p.save()
}

// attribute records a job's result.
func (p *Pull) attribute(j *job, s Stored) {
	projects := selected(j.Command, s.Projects)
	p.recordResult(j.Command, projects, s)
	checks := isPlan(j.Command) && p.PolicyChecks && len(p.flight.blocked) == 0 // none follows an error
	switch {
	case j.Unparsed: // it may have been a plan
		p.State.PlannedAt = max(p.State.PlannedAt, s.Index)
		p.loseTrack()
	case j.Targeted() && len(projects) == 0: // a typo, after which Atlantis writes the status back
		p.fail(s.Index)
	case isPlan(j.Command) && j.stage == owesResult:
		p.State.PlannedAt = max(p.State.PlannedAt, s.Index)
		p.flight.skipped = p.flight.skipped || isAutoplan(j.Command) && checked(projects)
		p.reviewWaits(j.Command, s)
		p.recordPlan(j.Command, projects)
	case anyIs(projects, compat.ApplyErrored, compat.PolicyCheckErrored):
		p.fail(s.Index)
	}
	j.stage = finishing
	if checks && anyIs(projects, compat.Planned, compat.PlannedNoChanges) {
		j.stage = owesPolicy
	}
}

// fail refuses the applies that were requested up to that log index.
func (p *Pull) fail(index uint64) {
	p.State.PlannedAt, p.State.FailedAt = max(p.State.PlannedAt, index), index
}

func (d Doubted) apply(p *Pull) {
	p.flight.doubted = p.Phase == Running
	if d.Pause >= giveUpMin {
		p.reviewPause()
	}
}

func (Unlocked) apply(p *Pull) {
	p.abandon()
	p.save()
}

// reportDiscarded refuses applies until the next plan.
func (p *Pull) reportDiscarded(why string) {
	p.State.NeedsPlan = why
	if p.flight.reported == why {
		return
	}
	p.flight.reported = why
	if len(p.flight.suspect) > 0 && p.flight.has(isPlan) {
		why += ". " + textFalseCheck
	}
	if p.flight.has(ledger.Command.ChangesState) {
		why += ". " + textMayHaveRun
	}
	n := ledger.Notice{Text: why + ". " + p.planAgain()}
	if p.planDue() {
		n.Text = why + ". Another plan is already waiting"
	}
	if slices.Contains(p.flight.suspect, CheckApply) { // a successor of level 0 knows no suspects
		n.User = p.flight.jobs[0].User
	}
	p.record(ledger.Command{}, noticed, n.Text)
	p.enqueue(n)
}

// apply completes what needed a current status. Unless a command may be running, it then marks the files.
func (s Status) apply(p *Pull) {
	p.corrector.reviewStatus(s)
	p.endWaits(s)
	if p.Phase != Running {
		p.land(s)
		p.passOn(s)
		if len(p.effects) > 0 { // s is outdated
			p.Phase = Settling
		} else {
			p.rest(s)
		}
	}
	p.save()
}

// land ends the flight, which the census has proven to be over.
func (p *Pull) land(s Status) {
	f := &p.flight
	for _, j := range f.jobs {
		if j.leftNoResult(s) {
			p.fail(s.Index)
			p.record(j.Command, noResult, "no result is stored: Atlantis's comment or log says what ran")
		}
		if j.Name == forge.Unlock && len(s.Locks) == 0 && len(p.State.Queue.Waits) == 0 {
			p.record(j.Command, succeeded, "it holds no lock")
		} else if j.Name == forge.Unlock {
			p.record(j.Command, failed, "it still holds or waits for a lock")
		}
		if j.Pushed && j.Tries > 0 { // the former owner's autoplan may have ended meanwhile
			p.suspect(CheckApply)
		}
	}
	// Without its write, a new plan would pass for the one that was checked, and an applied one would stay applicable.
	unrecorded := f.skipped || f.owes(isPlan) || f.owes(ledger.Command.ChangesState) && slices.ContainsFunc(s.Projects, ledger.HasPlan)
	if f.doubted && unrecorded && f.discard == "" {
		f.discard = textWriteFailed
	}
	if !f.resumed.IsZero() || f.doubted && unrecorded && f.owes(is(forge.Apply)) {
		p.distrust()
	}
	if f.discard == "" && slices.ContainsFunc(f.jobs, func(j job) bool { return j.leftOlderPlan(s) }) {
		f.discard = textReplayCut
	}
	if f.discard != "" && !p.State.Closed {
		p.reportDiscarded(f.discard)
		p.do(Discard{})
		if f.has(isPlan) && len(s.Projects) > 0 {
			p.suspect(CheckPlan)
		}
	}
	p.suspect(f.suspect...)
	if len(f.suspect) > 0 && f.reported == "" && !p.closing() {
		p.notify("the last command has run, but Atlantis may have missed the confirmation of its result. " + textFalseCheck + ". " + p.ifPending())
	}
	*f = flight{}
}

// leftNoResult reports whether an ended job has not done what a waiting apply may depend on.
func (j job) leftNoResult(s Status) bool {
	switch {
	case j.stage != owesResult && (j.stage != handled || j.Pushed || j.Unparsed): // Atlantis ignores updates such as a new title, and prose
		return false
	case is(forge.Import, forge.State)(j.Command): // on success they write only to discard a plan
		return slices.ContainsFunc(selected(j.Command, s.Projects), ledger.HasPlan)
	}
	return is(forge.Plan, forge.Apply, ledger.NameRequest)(j.Command)
}

// leftOlderPlan reports whether a repeated plan has failed to replace one, which an older command may have made. See
// [supersede].
func (j job) leftOlderPlan(s Status) bool {
	return isOwn(j.Command) && j.Targeted() && j.leftNoResult(s) && slices.ContainsFunc(selected(j.Command, s.Projects), ledger.HasPlan)
}

func (p *Pull) rest(s Status) {
	if p.Phase == Settling {
		p.Phase = Idle
	}
	p.State.Ownership, p.emptyAt = p.Fence.Revision, time.Time{}
	if s.Stored == nil && len(s.Locks)+len(p.State.Queue.Waits) == 0 && !p.State.ApplyUnknown {
		p.emptyAt = p.now
	}
	p.markFiles(s)
}
