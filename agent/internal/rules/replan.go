package rules

import (
	"cmp"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// plansMax bounds the remembered plan commands. A project whose command is forgotten needs a person's plan.
const plansMax = 200

// replaces reports whether running cmd makes the plans of old obsolete.
func replaces(cmd, old ledger.Command) bool {
	if cmd.Name == forge.Unlock || isPlan(cmd) && !cmd.Targeted() {
		return true
	}
	return isPlan(cmd) && isPlan(old) && old.Targeted() && cmd.Project == old.Project && cmp.Or(cmd.Dir, ".") == cmp.Or(old.Dir, ".") &&
		cmp.Or(cmd.Workspace, forge.DefaultWorkspace) == cmp.Or(old.Workspace, forge.DefaultWorkspace)
}

// schedule adds commands to a list that the agent will issue, in the order in which they were requested.
func schedule(list []ledger.Command, commands ...ledger.Command) []ledger.Command {
	for _, cmd := range commands {
		list = slices.DeleteFunc(list, func(old ledger.Command) bool { return old.Received <= cmd.Received && replaces(cmd, old) })
		if !slices.ContainsFunc(list, func(newer ledger.Command) bool { return newer.Received >= cmd.Received && replaces(newer, cmd) }) {
			list = append(list, cmd)
		}
	}
	slices.SortStableFunc(list, func(a, b ledger.Command) int { return cmp.Compare(a.Received, b.Received) })
	return list
}

// supersede keeps the older commands of such a list from undoing cmd, which has planned projects. They are dropped, or
// followed by cmd if they also plan others.
func supersede(list []ledger.Command, cmd ledger.Command, projects []compat.ProjectStatus) []ledger.Command {
	list = slices.DeleteFunc(list, func(old ledger.Command) bool { return old.Received < cmd.Received && replaces(cmd, old) })
	for _, old := range list {
		if old.Received < cmd.Received && len(selected(old, projects)) > 0 {
			cmd.Why = old.Why
			return schedule(list, cmd)
		}
	}
	return list
}

// recordPlan keeps the command of a stored plan: its arguments, such as -target, are stored nowhere else.
func (p *Pull) recordPlan(cmd ledger.Command, projects []compat.ProjectStatus) {
	s := &p.State
	if s.ApplyUnknown && !isOwn(cmd) && !cmd.Pushed && !cmd.Revised && cmd.Received > s.InterruptedAt { // a person has taken over
		s.ApplyUnknown, s.Todo = false, nil
	}
	s.NeedsPlan, s.NeededPlan, cmd.Why, cmd.Tries = "", "", "", 0
	s.Todo, s.Queue.Commands = supersede(s.Todo, cmd, projects), supersede(s.Queue.Commands, cmd, projects)
	s.Plans = append(slices.DeleteFunc(s.Plans, func(old ledger.Command) bool { return replaces(cmd, old) }), cmd)
	s.Plans = s.Plans[max(0, len(s.Plans)-plansMax):]
	p.flight.finish(func(c ledger.Command) bool { return c.Name == forge.Unlock && c.Received < cmd.Received })
}

// abandon gives up all commands that the agent would issue by itself.
func (p *Pull) abandon() {
	p.State.Plans, p.State.Todo = nil, nil
	p.dropWaits(anyWait)
}

// loseTrack follows a result that may belong to an unknown plan command. Any remembered one could undo that.
func (p *Pull) loseTrack() {
	if len(p.State.Queue.Waits) > 0 {
		p.notify("this pull request has left the queue, because it is not known which plan command ran last. " + p.planAgain())
	}
	p.abandon()
}

// replans returns the commands that make the unapplied plans among projects again, as they were requested. A command
// is narrowed to single projects if it also covers some that have no plan, or one with other arguments. A running
// plan may have stored its result, so it counts as the newest; the caller repeats it.
func replans(stored []ledger.Command, projects []compat.ProjectStatus, why string, running ...ledger.Command) (commands []ledger.Command) {
	plans := slices.Concat(stored, slices.DeleteFunc(slices.Clone(running), func(c ledger.Command) bool { return !isPlan(c) }))
	for i, cmd := range stored {
		cmd.Why = why
		var narrowed []ledger.Command
		whole := true
		for _, project := range selected(cmd, projects) {
			newer := slices.DeleteFunc(slices.Clone(plans[i+1:]), func(c ledger.Command) bool { return !selects(c, project) })
			differs := slices.ContainsFunc(newer, func(c ledger.Command) bool { return !slices.Equal(c.Extra, cmd.Extra) })
			whole = whole && ledger.HasPlan(project) && !differs
			if len(newer) == 0 && ledger.HasPlan(project) {
				narrowed = append(narrowed, narrow(cmd, project))
			}
		}
		if whole && len(narrowed) > 0 {
			narrowed = []ledger.Command{cmd}
		}
		commands = append(commands, narrowed...)
	}
	return commands
}

func narrow(cmd ledger.Command, to compat.ProjectStatus) ledger.Command {
	cmd.Dir, cmd.Workspace, cmd.Project = "", "", to.ProjectName
	if cmd.Project == "" {
		cmd.Dir, cmd.Workspace = to.RepoRelDir, to.Workspace
	}
	return cmd
}

func (p *Pull) hasTodo() bool { return len(p.State.Todo) > 0 && !p.State.ApplyUnknown }

// NeedsSlot reports whether a command of the agent's own is running or due. A replica limits their number.
func (p *Pull) NeedsSlot() bool {
	return p.hasTodo() && p.free() || p.flight.owes(isOwn) && p.view.Activity != Silent
}

// replan issues the agent's next command in the name of the user who first gave it.
func (p *Pull) replan() {
	if !p.hasTodo() || !p.free() || !p.view.Slot || !p.due(forge.Plan) {
		return
	}
	cmd := p.State.Todo[0]
	p.State.Todo = p.State.Todo[1:]
	p.record(cmd, started, cmd.Why)
	p.begin(cmd)
	p.save()
	p.do(Send{Command: cmd})
}
