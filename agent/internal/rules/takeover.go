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
		s.Posting = ledger.Notice{}
		p.notify(n.User, n.Text)
	}
	switch mark, ended := MarkOf(s, e.Status.Status), s.Generation != "" && len(s.Running) == 0; {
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
		if !s.Closed {
			p.recover(status, report.PlansLost)
		} else if s.Applying() {
			p.notify("", textApplyUnknown)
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
	if lost {
		s.NeedsPlan = textLost
		s.Todo = schedule(replans(s.Plans, status.Projects, textLost, s.Running...), s.Todo...)
	}
	s.Todo = schedule(s.Todo, repeats...)
	switch {
	case s.ApplyUnknown:
	case lost && len(s.Todo) == 0 && !s.Template.IsZero():
		p.notify("", textLost+". "+p.planAgain())
	case len(s.Todo) > 0 && isPlan(s.Todo[0]) && !announced:
		text := "planning again, because " + s.Todo[0].Why + ". Review the new plan before you apply it"
		if falseCheck { // the former owner may have finished it, and could not store it
			text += ". " + textFalseCheck
		}
		p.notify("", text)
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
			p.notify(cmd.User, p.objection(0))
		case cmd.User == "" || cmd.Name == forge.Cancel || p.inInbox(cmd):
		case repeatable && is(forge.Plan, forge.Unlock)(cmd) && cmd.Tries <= triesMax:
			cmd.Why = "the replica that was running the " + cmd.Name + " has failed"
			repeats = append(repeats, cmd)
		default:
			if isPlan(cmd) {
				p.loseTrack()
			}
			p.notify("", "the "+cmd.Name+" requested by "+cmd.User+" was interrupted when its replica failed. Repeat it")
		}
	}
	return repeats
}
