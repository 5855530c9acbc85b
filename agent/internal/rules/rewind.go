package rules

import (
	"cmp"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	textRecovered   = "the lock cluster was recovered after a failure"
	textRestored    = "the lock cluster was restored from a backup"
	textChangesLost = "the lock cluster has lost recent changes to this pull request"
)

var rewindTexts = map[ledger.Rewind]string{ledger.RewindRecovery: textRecovered, ledger.RewindRestore: textRestored}

// LeaveQueues cancels all waiting requests, also those that the state lacks.
type LeaveQueues struct{}

func (LeaveQueues) effect() {}

// rewind is the takeover after a recovery or a restore. It trusts no files, even if their mark matches: the record of
// their apply may be lost.
func (p *Pull) rewind(status Status) {
	s := &p.State
	why, replay := cmp.Or(rewindTexts[s.Rewound], textChangesLost), p.replayable()
	report := TookOver{PlansLost: slices.ContainsFunc(status.Projects, ledger.HasPlan) && !s.Closed, ApplyInterrupted: s.Applying()}
	p.Phase, s.Rewound = Settling, ""
	p.touch()
	p.do(RemoveFiles{}, Mark{staleMark})
	p.record(ledger.Command{}, tookOver, "without its files: "+why)
	// The log of a new cluster has lower indexes.
	s.PlannedAt, s.InterruptedAt, s.FailedAt, s.CancelledAt, s.Announced = status.Index, status.Index, 0, 0, 0
	s.ApplyUnknown = (s.ApplyUnknown || s.Applying()) && !s.Closed
	switch {
	case s.Closed:
		if s.Applying() {
			p.notify(textApplyUnknown)
		}
		p.do(Discard{})
		p.save()
	case replay:
		p.notify(why + p.replayPlans(status, why) + p.rewindAdvice())
		p.save() // first, because a discarded status no longer tells what to plan
		p.do(Discard{})
	default:
		p.notify(why + p.requirePlan(why) + p.rewindAdvice())
		p.do(Discard{})
		p.save()
	}
	p.do(report)
}

// replayable reports whether the state's commands can be taken for the latest ones.
func (p *Pull) replayable() bool {
	s := &p.State
	unclear := func(c ledger.Command) bool { return !c.ChangesState() && (!isPlan(c) || c.User == "") }
	return s.Rewound == ledger.RewindRecovery && len(s.Running) <= 1 && !slices.ContainsFunc(s.Running, unclear)
}

// replayPlans schedules the unapplied plans and an interrupted one. It returns its part of the notice.
func (p *Pull) replayPlans(status Status, why string) (text string) {
	s := &p.State
	s.Todo = schedule(replans(s.Plans, status.Projects, why, s.Running...), s.Todo...)
	for _, cmd := range s.Running {
		if isPlan(cmd) {
			cmd.Why, cmd.Tries = why, cmd.Tries+1
			s.Todo = schedule(s.Todo, cmd)
		}
	}
	if slices.ContainsFunc(status.Projects, ledger.HasPlan) || slices.ContainsFunc(s.Running, isPlan) {
		s.NeedsPlan, text = why, ", so the plans were discarded"
	}
	if len(s.Queue.Waits) > 0 {
		text += ". This pull request keeps its place in the queue"
	}
	return text
}

// requirePlan gives up all that a stale state has scheduled. It returns its part of the notice.
func (p *Pull) requirePlan(why string) (text string) {
	s := &p.State
	text = ", so the plans were discarded, and locks may have changed"
	if len(s.Queue.Waits) > 0 {
		text += ". This pull request has left the queue"
	}
	s.NeedsPlan, s.Notices = why, nil
	p.abandon()
	p.do(LeaveQueues{})
	return text
}

func (p *Pull) rewindAdvice() string {
	const missing = ". Commands that had not started were dropped, and Atlantis may have forgotten recent results. "
	switch s := &p.State; {
	case s.ApplyUnknown:
		return missing + "The outcome of an apply is unknown: check the infrastructure and Terraform's state lock. " + p.planAgain()
	case slices.ContainsFunc(s.Todo, isPlan):
		return missing + "Planning again. Review the new plan before you apply it"
	case s.NeedsPlan != "":
		return missing + p.planAgain()
	}
	return missing + "Repeat any command that got no reply, and plan before any further apply"
}
