package owner

import (
	"context"
	"errors"
	"net/http"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// CommandOf returns what an event asks for. The name is empty for a comment that is not for Atlantis, or asks for help.
func (m *Manager) CommandOf(kind forge.Kind, event forge.Event) ledger.Command {
	cmd := ledger.Command{User: event.User, Revised: event.Revised, Commit: event.Commit}
	switch event.Action {
	case forge.Other:
		cmd.Name = ledger.NameLabels
	case forge.Closed:
		cmd.Name = ledger.NameClose
	case forge.Updated:
		cmd.Name, cmd.Pushed = forge.Plan, true
	case forge.Commented:
		cmd.Command, _ = m.Settings.Forges.ParseCommand(kind, m.Settings.Executable, event.Comment)
		if cmd.Name == "" && m.Settings.Forges.Addresses(kind, m.Settings.Executable, event.Comment) {
			cmd.Name = ledger.NameComment
		}
	}
	cmd.LiteralProject = !m.Settings.RegexpCommands
	return cmd
}

func (p *pull) load(ctx context.Context, e ledger.Entry) (rules.Event, error) {
	w, err := p.m.Store.Webhook(ctx, e)
	if err != nil && !errors.Is(err, lockcluster.ErrInvalid) {
		return nil, err
	}
	l := rules.Loaded{Entry: e, Webhook: w}
	if event, unreadable := p.m.Settings.Forges.Parse(w); err == nil && unreadable == nil {
		l.Command, l.Template, l.Priority = p.m.CommandOf(w.Forge, event), event.Template, p.m.labelPriority(event.Labels)
	}
	l.Command.Received = e.Revision
	l.Frozen, err = p.frozen(ctx, l.Command.Command)
	return l, err
}

// send fails, and is therefore retried, only if certainly nothing has arrived.
func (p *pull) send(ctx context.Context, e rules.Send) (rules.Event, error) {
	var err error
	if e.Entry == nil {
		e.Webhook, err = p.rules.State.Template.Comment(e.Command.User, e.Command.Comment(p.m.Settings.Executable))
	}
	if err != nil {
		p.log.Warn("cannot issue a command: it needs a person", "command", e.Command.Name, "error", err)
		return rules.Answered{Answer: rules.Handled}, nil
	}
	called := p.m.atlantis.calling(p.id)
	answer, err := p.deliver(ctx, e.Webhook)
	called(answer.Answer)
	switch {
	case errors.Is(err, child.ErrNotSent):
		return nil, err
	case err != nil:
		p.log.Warn("Atlantis did not respond to a command", "command", e.Command.Name, "error", err)
	case e.Command.Why != "":
		p.m.Metrics.replans.Inc()
		p.log.Info("issued a command", "command", e.Command.Name, "user", e.Command.User, "reason", e.Command.Why)
	}
	answer.Entry = e.Entry
	return answer, nil
}

func (p *pull) deliver(ctx context.Context, w forge.Webhook) (rules.Answered, error) {
	answer, err := p.m.atlantis.client.Deliver(ctx, p.m.Settings.Forges.Header(w), w.Body)
	answered := rules.Answered{Answer: rules.Handled}
	switch {
	case err != nil && !errors.Is(err, child.ErrNotSent):
		answered.Answer = rules.NoAnswer
	case answer.Started:
		answered.Answer = rules.Started
	case answer.Forbidden():
		answered.Rejection = rules.Forbidden
	case answer.Code >= http.StatusBadRequest: // its text can quote the payload
		p.log.Error("Atlantis rejected a webhook: its log has the reason", "status", answer.Code)
		answered.Rejection = rules.Rejected
	}
	return answered, err
}
