package owner

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// deliveryTimeout covers a close event, which Atlantis handles before it answers.
	deliveryTimeout = 10 * time.Minute
	// runningMax bounds the record of unfinished commands on a replica that is never idle.
	runningMax = 20
)

// handle executes an entry of the inbox and removes it.
func (p *pull) handle(ctx context.Context, e ledger.Entry) error {
	if e.Order != "" {
		return p.obey(ctx, e)
	}
	var w forge.Webhook
	err := ledger.Retry(ctx, func() (err error) {
		w, err = p.m.Store.Webhook(ctx, e)
		return err
	})
	if err != nil && !errors.Is(err, lockcluster.ErrInvalid) {
		return err
	}
	var event forge.Event
	if err == nil {
		event, err = p.m.Settings.Forges.Parse(w)
	}
	if err != nil {
		p.notify("", "a webhook was not delivered, because its stored copy cannot be read. Repeat your last command")
		return p.account(ctx, e, outcomeUnreadable)
	}
	if !event.Template.IsZero() {
		p.state.Template = event.Template
	}
	if event.Labels != nil {
		p.setPriority(func() { p.state.LabelPriority = p.m.labelPriority(event.Labels) })
	}
	if event.Action == forge.Other { // stored for its labels; Atlantis ignores it
		return p.account(ctx, e, outcomeDelivered)
	}
	if event.Action == forge.Closed { // never too old: its locks would stay for ever
		return p.close(ctx, e, w)
	}
	cmd := ledger.Command{Command: forge.Command{Name: plan}, User: event.User, Received: e.Revision, Pushed: event.Action == forge.Updated}
	if event.Action == forge.Commented {
		cmd.Command, _ = p.m.Settings.Forges.ParseCommand(w.Forge, p.m.Settings.Executable, event.Comment)
		cmd.LiteralProject = !p.m.Settings.RegexpCommands
	}
	if cmd.Name == "cancel" { // it may have overtaken the apply that it means
		p.state.CancelledAt = e.Revision
	}
	if time.Since(e.Received) > ledger.EntryAgeMax {
		p.notify("", fmt.Sprintf("the %s requested by %s was not run, because no replica took it within %s. Repeat it", cmd.Name, cmd.User, ledger.EntryAgeMax))
		return p.account(ctx, e, outcomeExpired)
	}
	frozen, err := p.frozen(ctx, cmd.Command)
	if err != nil {
		return err
	}
	if why := cmp.Or(frozen, p.objection(e.Revision)); why != "" && cmd.ChangesState() {
		p.notify(cmd.User, cmd.Name+" was refused: "+why)
		return p.account(ctx, e, outcomeRefused)
	}
	return p.deliver(ctx, e, w, cmd)
}

// deliver gives a user's command to Atlantis. One that changes state leaves the inbox first, so it never runs twice.
// Any other leaves it afterwards, so it is never lost.
func (p *pull) deliver(ctx context.Context, e ledger.Entry, w forge.Webhook, cmd ledger.Command) error {
	var first []ledger.Entry
	if cmd.ChangesState() {
		first = append(first, e)
	}
	if !cmd.Pushed { // Atlantis may not plan after a push
		p.supersede(cmd)
	}
	err := p.start(ctx, w, cmd, first...)
	if err != nil && !errors.Is(err, errUndelivered) {
		return err
	}
	if err != nil && cmd.ChangesState() {
		p.notify("", "it is not known whether Atlantis received the "+cmd.Name+" requested by "+cmd.User+". It is not repeated")
		return p.account(ctx, e, outcomeUnknown)
	} else if err != nil {
		return err
	}
	return p.account(ctx, e, outcomeDelivered)
}

// account removes an entry from the inbox and reports what became of it.
func (p *pull) account(ctx context.Context, e ledger.Entry, outcome string) error {
	if _, err := p.save(ctx, e); err != nil {
		return err
	}
	p.m.Metrics.events.WithLabelValues(outcome).Inc()
	p.log.Info("handled a webhook", "delivery", e.Delivery, "outcome", outcome)
	return nil
}

// errUndelivered means that Atlantis did not answer. It may have received the event.
var errUndelivered = errors.New("no answer from Atlantis")

// start records a command as running, with the removal of done from the inbox, and then sends it to Atlantis.
func (p *pull) start(ctx context.Context, w forge.Webhook, cmd ledger.Command, done ...ledger.Entry) error {
	overlaps := len(p.state.Running) > 0
	release, err := p.begin(ctx, cmd, done...)
	defer release()
	if err != nil {
		return err
	}
	p.update(func() { p.reads, p.overlaps = 0, overlaps })
	answer, err := p.send(ctx, w)
	if err == nil && !answer.Started { // declined, for example by --allow-commands
		p.state.Running = p.state.Running[:len(p.state.Running)-1]
		p.update(func() { p.reads++ })
		_, err = p.save(ctx)
		return err
	}
	p.update(func() { p.delivered = time.Now() })
	return err
}

// begin stores that a command is about to start, which voids what is known about the files. The caller calls release
// when Atlantis has taken the command.
func (p *pull) begin(ctx context.Context, cmd ledger.Command, done ...ledger.Entry) (release func(), err error) {
	p.update(func() { p.sole = !p.isDirty })
	release = p.Writing()
	p.touch()
	if drop := slices.IndexFunc(p.state.Running, func(c ledger.Command) bool { return !c.ChangesState() }); len(p.state.Running) >= runningMax {
		p.state.Running = slices.Delete(p.state.Running, max(drop, 0), max(drop, 0)+1)
	}
	p.state.Running = append(p.state.Running, cmd)
	index, err := p.save(ctx, done...)
	if cmd.Name == plan {
		p.state.PlannedAt = max(p.state.PlannedAt, index)
	}
	p.update(func() {
		p.unlocking, p.applies = p.unlocking || cmd.Name == unlock, p.state.Applying()
	})
	return release, err
}

// touch changes the generation. It must be saved before Atlantis gets anything.
func (p *pull) touch() {
	p.stopSealing()
	p.state.Generation, p.state.Seal = rand.Text(), ledger.Seal{}
	p.sealer, p.emptyAt = sealer{}, time.Time{}
}

// send posts an event to Atlantis. It retries only while certainly nothing has arrived.
func (p *pull) send(ctx context.Context, w forge.Webhook) (answer child.Answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for {
		answer, err = p.m.atlantis.client.Load().Deliver(ctx, p.m.Settings.Forges.Header(w), w.Body)
		if !errors.Is(err, child.ErrNotSent) || !ledger.Sleep(ctx, tick) {
			break
		}
	}
	if err != nil {
		return answer, fmt.Errorf("%w: %w", errUndelivered, err)
	}
	if answer.Code >= http.StatusBadRequest { // its text can quote the payload, and is in Atlantis's log
		p.log.Warn("Atlantis rejected a webhook", "status", answer.Code)
	}
	return answer, nil
}

// close delivers a close event. Atlantis does not repeat a clean-up that fails, so the agent completes it: now, and
// again when the commands that are still running have finished.
func (p *pull) close(ctx context.Context, e ledger.Entry, w forge.Webhook) error {
	defer p.Writing()()
	p.touch()
	p.supersede(ledger.Command{Command: forge.Command{Name: unlock}})
	p.state.Notices, p.state.Posting = nil, ledger.Notice{}
	if p.state.ApplyUnknown {
		p.notify("", textInterrupted)
	}
	p.state.Closed, p.state.InterruptedAt, p.state.ApplyUnknown = true, e.Revision, false
	if _, err := p.save(ctx); err != nil {
		return err
	}
	p.update(func() { p.unlocking = true })
	if _, err := p.send(ctx, w); err != nil {
		return err
	}
	if err := p.cleanUp(ctx); err != nil {
		return err
	}
	return p.account(ctx, e, outcomeDelivered)
}

// obey executes an order.
func (p *pull) obey(ctx context.Context, e ledger.Entry) error {
	switch e.Order {
	case ledger.OrderMove:
		p.moveTo = e.Argument
	case ledger.OrderPriority:
		p.setPriority(func() { p.state.OperatorPriority = ledger.PriorityOf(e.Argument) })
	case ledger.OrderResume:
		if p.state.ApplyUnknown = false; len(p.state.Todo) == 0 {
			p.state.NeedsPlan = "" // the plans stay discarded
		}
	}
	_, err := p.save(ctx, e)
	return err
}
