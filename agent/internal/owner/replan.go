package owner

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// Names of Atlantis's commands.
const (
	plan   = "plan"
	apply  = "apply"
	unlock = "unlock"
)

const (
	// replanPatience is how long an event waits for one of the agent's own plans, which would make Atlantis refuse it.
	replanPatience = time.Minute
	// checksPatience is how long Atlantis may take from storing a plan to updating its checks on the forge. It refuses
	// other commands until then. The wait ends earlier if Atlantis is idle.
	checksPatience = 5 * time.Second
	// plansMax bounds the remembered plan commands. A project whose command is forgotten needs a person's plan.
	plansMax = 200
)

func isPlan(cmd ledger.Command) bool { return cmd.Name == plan }

func isAutoplan(cmd ledger.Command) bool { return cmd.Pushed }

// replaces reports whether running cmd makes the plans of old obsolete.
func replaces(cmd, old ledger.Command) bool {
	if cmd.Name == unlock || cmd.Name == plan && !cmd.Targeted() {
		return true
	}
	return cmd.Name == plan && old.Name == plan && cmd.Dir == old.Dir && cmd.Workspace == old.Workspace && cmd.Project == old.Project
}

// supersede drops the agent's own commands and waiting requests that cmd makes pointless.
func (p *pull) supersede(cmd ledger.Command) {
	if cmd.Name == unlock { // a waiter's unlock sends no Redis command
		p.dropWaits(func(ledger.Wait) bool { return true })
	}
	if !p.state.ApplyUnknown || cmd.Name == unlock { // otherwise they wait for the result: cmd may be refused
		p.state.Todo = slices.DeleteFunc(p.state.Todo, func(old ledger.Command) bool { return replaces(cmd, old) })
	}
}

// schedule appends commands that the agent will issue.
func (p *pull) schedule(commands ...ledger.Command) {
	for _, cmd := range commands {
		p.state.Todo = append(slices.DeleteFunc(p.state.Todo, func(old ledger.Command) bool { return replaces(cmd, old) }), cmd)
	}
}

// replans returns the commands that make the unapplied plans among projects again, as they were requested. It leaves
// out applied and unlocked projects, and those whose command is not known.
func replans(plans []ledger.Command, projects []compat.ProjectStatus, why string) (commands []ledger.Command) {
	if !slices.ContainsFunc(projects, func(p compat.ProjectStatus) bool { return !ledger.HasPlan(p) }) {
		commands = slices.Clone(plans)
		projects = nil
	}
	for _, project := range projects {
		for _, cmd := range slices.Backward(plans) {
			if !ledger.HasPlan(project) || !cmd.Selects(project.RepoRelDir, project.Workspace, project.ProjectName) {
				continue
			}
			if cmd.Dir, cmd.Workspace, cmd.Project = "", "", project.ProjectName; cmd.Project == "" {
				cmd.Dir, cmd.Workspace = project.RepoRelDir, project.Workspace
			}
			commands = append(commands, cmd)
			break
		}
	}
	for i := range commands {
		commands[i].Why = why
	}
	return commands
}

// replanning reports whether a command of the agent's own is running.
func (p *pull) replanning() bool {
	return slices.ContainsFunc(p.state.Running, func(c ledger.Command) bool { return c.Why != "" })
}

// behindReplan reports whether an event has to wait for a command of the agent's own.
func (p *pull) behindReplan(e ledger.Entry) bool {
	return p.replanning() && time.Since(e.Received) <= replanPatience || time.Since(p.replanned) < checksPatience
}

func (p *pull) takeSlot() bool {
	if !p.slot {
		select {
		case p.m.replans <- struct{}{}:
			p.slot = true
		default:
		}
	}
	return p.slot
}

func (p *pull) freeSlot() {
	if p.slot {
		<-p.m.replans
		p.slot = false
	}
}

// issue sends the agent's next command as a comment event in the name of the user who first gave it.
func (p *pull) issue(ctx context.Context) error {
	cmd := p.state.Todo[0]
	p.state.Todo = p.state.Todo[1:]
	w, err := p.comment(cmd.User, cmd.Command)
	if err != nil {
		p.freeSlot()
		p.log.Warn("cannot repeat a command: it needs a person", "command", cmd.Name, "error", err)
		_, err = p.save(ctx)
		return err
	}
	p.m.Metrics.replans.Inc()
	p.log.Info("issuing a command", "command", cmd.Name, "user", cmd.User, "reason", cmd.Why)
	if err := p.start(ctx, w, cmd); !errors.Is(err, errUndelivered) {
		return err
	}
	return nil // it stays recorded as running: if Atlantis has died, the next owner repeats it
}

func (p *pull) comment(user string, cmd forge.Command) (forge.Webhook, error) {
	return p.state.Template.Comment(user, cmd.Comment(p.m.Settings.Executable))
}
