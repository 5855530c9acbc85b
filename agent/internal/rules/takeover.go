package rules

import (
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// triesMax stops a command that crashes every replica that runs it.
	triesMax = 3
	// staleMark marks files that an agent is responsible for, but that prove nothing.
	staleMark = "-"
)

// apply makes this replica's files agree with the replicated state. If it is interrupted, the next owner repeats it.
func (e Inspected) apply(p *Pull) {
	p.State, p.outcomes = e.State, map[lockcluster.Key]lockcluster.Result{}
	s := &p.State
	s.Queue.Waits = slices.DeleteFunc(s.Queue.Waits, func(w ledger.Wait) bool { return len(w.Keys) == 0 })
	if n := s.Posting; n.Text != "" {
		s.Posting, s.Notices = ledger.Notice{}, slices.Insert(s.Notices, 0, n)
	}
	p.suspect(p.OpenChecks()...)
	if slices.ContainsFunc(s.Notices, func(n ledger.Notice) bool { return n.User != "" }) {
		p.suspect(CheckApply)
	}
	switch mark, ended := MarkOf(s, e.Status.Status), s.Generation != "" && len(s.Running) == 0; {
	case s.Rewound != "":
		p.rewind(e.Status)
	case ended && e.Marked == mark:
		p.keepFiles()
	case ended && s.Seal.Mark == mark:
		p.do(RemoveFiles{}, Restore{e.Status})
	default:
		p.dropFiles(e.Status)
	}
}

func (e Restored) apply(p *Pull) {
	if e.Err != nil {
		p.dropFiles(e.Status)
	} else {
		p.keepFiles()
	}
}

func (p *Pull) keepFiles() {
	p.Phase = Settling
	p.record(ledger.Command{}, tookOver, "with its files")
	p.do(TookOver{FilesCurrent: true})
}

// dropFiles deletes the pull request's files, and discards its plans in the status, which also stops workflows that
// check for no plan file. What has to be planned again is stored first, because the status no longer tells afterwards.
func (p *Pull) dropFiles(status Status) {
	s := &p.State
	report := TookOver{PlansLost: slices.ContainsFunc(status.Projects, ledger.HasPlan) && !s.Closed, ApplyInterrupted: s.Applying()}
	p.Phase = Settling
	p.touch()
	p.do(RemoveFiles{}, Mark{staleMark})
	if status.Stored != nil || len(s.Running) > 0 {
		p.record(ledger.Command{}, tookOver, "without its files")
		if !s.Closed {
			p.recover(status, report.PlansLost)
		} else if s.Applying() {
			p.notify(textApplyUnknown)
		}
		p.save()
		p.do(Discard{})
	}
	p.do(report)
}

// recover schedules what makes up for lost files and interrupted commands.
func (p *Pull) recover(status Status, lost bool) {
	s := &p.State
	announced, falseCheck := len(s.Todo) > 0, slices.ContainsFunc(s.Running, isAutoplan)
	repeats := p.interrupted(status.Index)
	if slices.ContainsFunc(s.Running, isPlan) { // the status may be that of an earlier commit
		s.NeedsPlan = textPlanCut
	}
	if lost {
		s.NeedsPlan = textLost
		s.Todo = schedule(replans(s.Plans, status.Projects, textLost, s.Running...), s.Todo...)
	}
	s.Todo = schedule(s.Todo, repeats...)
	switch {
	case s.ApplyUnknown:
	case lost && len(s.Todo) == 0 && !s.Template.IsZero():
		p.notify(textLost + ". " + p.planAgain())
	case len(s.Todo) > 0 && !announced && falseCheck: // the former owner may finish it, and cannot store it
		p.announcePlan(s.Todo[0].Why + ". " + textFalseCheck)
	case len(s.Todo) > 0 && !announced:
		p.announcePlan(s.Todo[0].Why)
	}
	// A plan completes only its own checks.
	pending := slices.Contains(s.Finishing, forge.Apply) || len(p.checksOf(s.Finishing...)) > 0 && !lost && !p.planDue()
	if pending && !s.ApplyUnknown && !p.closing() {
		p.notify("the last command has run and its result is stored, but its replica failed before the command had ended. " + p.ifPending())
	}
}

// interrupted returns those of the former owner's running commands that can be repeated, and reports the others.
func (p *Pull) interrupted(index uint64) (repeats []ledger.Command) {
	s := &p.State
	// Of overlapping commands, any may have ended without a result, or have been cancelled.
	repeatable := len(s.Running) == 1 && !s.ApplyUnknown
	for _, cmd := range s.Running {
		cmd.Tries++
		p.fail(index)
		switch {
		case cmd.ChangesState():
			s.ApplyUnknown, s.InterruptedAt = true, index
			p.record(cmd, Unknown, textApplyUnknown)
			p.enqueue(ledger.Notice{User: cmd.User, Text: p.objection(0)})
		case cmd.User == "" || cmd.Name == forge.Cancel:
		case p.inInbox(cmd): // it may have stored a result, and may not run again
			if isPlan(cmd) {
				s.Todo = supersede(s.Todo, cmd, nil)
			}
		case repeatable && is(forge.Plan, forge.Unlock)(cmd) && cmd.Tries <= triesMax:
			cmd.Why = "the replica that was running the " + cmd.Name + " has failed"
			repeats = append(repeats, cmd)
		default:
			if isPlan(cmd) {
				p.loseTrack()
			}
			p.notify(Subject(cmd) + " was interrupted when its replica failed. Repeat it")
		}
	}
	return repeats
}
