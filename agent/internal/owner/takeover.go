package owner

import (
	"context"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	textLost        = "the plan files were lost with the replica that made them"
	textInterrupted = "an apply was interrupted when its replica failed, and its outcome is unknown. Check the infrastructure and Terraform's state lock"
	// triesMax stops a command that crashes every replica that runs it.
	triesMax = 3
	// stale marks files that an agent is responsible for, but that prove nothing.
	stale = "-"
)

// takeOver makes this replica's files agree with the replicated state, before Atlantis may touch the pull request.
// If it is interrupted, the next owner repeats it.
func (p *pull) takeOver(ctx context.Context) error {
	err := ledger.Retry(ctx, func() (err error) {
		p.state, err = p.m.Store.State(ctx, p.id)
		return err
	})
	if err != nil {
		return err
	}
	status, err := p.status(ctx)
	if err != nil {
		return err
	}
	if n := p.state.Posting; n.Text != "" {
		p.state.Posting = ledger.Notice{}
		p.notify(n.User, n.Text)
	}
	mark := markOf(&p.state, status)
	current := p.state.Generation != "" && len(p.state.Running) == 0
	if current && p.m.Disk.Marked(p.id.Repo, p.id.Number) != mark {
		if current, err = p.restore(ctx, mark); err != nil {
			return err
		}
	}
	if !current {
		if err := p.discardPlans(ctx, status); err != nil {
			return err
		}
	}
	p.state.Ownership = p.fence.Revision
	if _, err := p.save(ctx); err != nil {
		return err
	}
	p.log.Info("took over the pull request", "files_current", current, "apply_unknown", p.state.ApplyUnknown, "replans", len(p.state.Todo))
	p.unsettled = true
	p.update(func() { p.ready = true })
	return nil
}

// discardPlans deletes the pull request's files, and discards its plans in the status, which also stops workflows that
// check for no plan file. What has to be planned again is stored first, because the status no longer tells afterwards.
func (p *pull) discardPlans(ctx context.Context, status ledger.Status) error {
	if err := p.m.Disk.Remove(p.id.Repo, p.id.Number); err != nil {
		return err
	}
	if err := p.m.Disk.Mark(p.id.Repo, p.id.Number, stale); err != nil {
		p.log.Warn("could not mark the files", "error", err)
	}
	p.touch()
	if status.Stored == nil && len(p.state.Running) == 0 {
		return nil
	}
	if p.state.Applying() {
		p.m.Metrics.interrupted.Inc()
		p.log.Error("an apply was interrupted and its outcome is unknown: check the infrastructure")
	}
	if !p.state.Closed {
		p.recover(status)
	} else if p.state.Applying() {
		p.notify("", textInterrupted)
	}
	p.state.Running = nil
	if _, err := p.save(ctx); err != nil {
		return err
	}
	return ledger.Retry(ctx, func() error { return p.m.Store.ChangeStatus(ctx, p.fence, p.id, ledger.DiscardAll) })
}

// recover schedules what makes up for lost files and interrupted commands.
func (p *pull) recover(status ledger.Status) {
	state := &p.state
	projects := status.Decoded().Projects
	lost := slices.ContainsFunc(projects, ledger.HasPlan)
	todo := state.Todo
	state.Todo = nil
	if lost {
		state.NeedsPlan = textLost
		p.m.Metrics.lost.Inc()
		p.schedule(replans(state.Plans, projects, textLost)...)
	}
	waitsForPerson := state.ApplyUnknown || state.Applying()
	for _, cmd := range state.Running {
		switch cmd.Tries++; {
		case cmd.ChangesState():
			state.ApplyUnknown, state.InterruptedAt = true, status.Index
			p.notify(cmd.User, p.objection(0))
		case (cmd.Name == plan || cmd.Name == unlock) && cmd.Tries <= triesMax && cmd.User != "" && !waitsForPerson:
			p.supersede(cmd)
			cmd.Why = "the replica that was running the " + cmd.Name + " has failed"
			p.schedule(cmd)
		case cmd.User != "":
			p.notify("", "the "+cmd.Name+" requested by "+cmd.User+" was interrupted when its replica failed. Repeat it")
		}
	}
	p.schedule(todo...)
	if lost && len(state.Todo) == 0 && !state.Template.IsZero() && !state.ApplyUnknown {
		p.notify("", textLost+". "+p.planAgain())
	} else if len(state.Todo) > 0 && len(todo) == 0 && state.Todo[0].Name == plan && !state.ApplyUnknown {
		text := "planning again, because " + state.Todo[0].Why + ". Review the new plan before you apply it"
		if slices.ContainsFunc(state.Running, isAutoplan) { // the former owner may have finished it, and could not store it
			text += ". " + textFalseCheck
		}
		p.notify("", text)
	}
}
