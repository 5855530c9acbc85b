package owner

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// Queueing implements [front.Owners].
func (m *Manager) Queueing(ctx context.Context) bool {
	return m.viewers.Load() == 0 && slices.ContainsFunc(m.all(), func(p *pull) bool { return p.gate.Load().Queueing && !p.exited.Load() }) &&
		m.Store.QueueOn(ctx)
}

// Viewing marks a request for Atlantis's page of one lock, which must be shown the holder.
func (m *Manager) Viewing() (done func()) {
	m.viewers.Add(1)
	return func() { m.viewers.Add(-1) }
}

// Wait implements [front.Pull].
func (p *pull) Wait(ctx context.Context, req lockcluster.Acquire) (outcome string, granted bool) {
	gate := p.gate.Load()
	record, err := compat.DecodeLock(compat.SanitizeValue(req.Value))
	if !gate.Queueing || err != nil {
		return "", false
	}
	r := rules.Blocked{Key: req.Key, Record: record}
	if i := rules.WaitFor(gate.Waits, req.Key); i >= 0 {
		r.Ticket = gate.Waits[i].Ticket
	}
	if r.Ticket == 0 {
		res, err := p.m.Store.Join(ctx, record, []lockcluster.Key{req.Key}, gate.Priority)
		switch {
		case res.Status == lockcluster.StatusGranted:
			return "", true
		case res.Status == lockcluster.StatusWaiting:
			r.Ticket = res.Ticket
		case res.Status == lockcluster.StatusDeadlock:
			return "Not queued, because of a deadlock: " + res.Text + ". Unlock one of these pull requests", false
		case !errors.Is(err, lockcluster.ErrOutcomeUnknown):
			return "", false // for example, the queue is off
		}
	}
	p.observe(r)
	place := ""
	if _, ticket, err := p.m.Store.Client.Ticket(ctx, p.m.Store.Namespace, r.Ticket); err == nil && ticket != nil && ticket.Position > 0 {
		place = fmt.Sprintf(" at position %d", ticket.Position)
	}
	return "This pull request is queued" + place + ", and is planned automatically when its turn comes. `" + p.m.Settings.Executable + " unlock` leaves the queue", false
}

// labelPriority returns the highest priority that the labels are configured to give, or 0. It is nil for nil.
func (m *Manager) labelPriority(labels []string) *lockcluster.Priority {
	if labels == nil {
		return nil
	}
	var highest lockcluster.Priority
	for _, label := range labels {
		highest = max(highest, m.PriorityLabels[label])
	}
	return &highest
}

func (p *pull) join(ctx context.Context, wait int) (rules.Event, error) {
	if err := p.m.Store.Check(ctx, p.Fence()); err != nil {
		return nil, err
	}
	state := &p.rules.State
	res, err := p.m.Store.Join(ctx, state.Queue.Record, state.Queue.Waits[wait].Keys, state.Priority())
	if errors.Is(err, lockcluster.ErrRefused) || errors.Is(err, lockcluster.ErrInvalid) {
		res.Text, err = err.Error(), nil
	}
	return rules.Joined{Wait: wait, Result: res}, err
}

func (p *pull) leave(ctx context.Context, ticket uint64) error {
	err := p.m.Store.Check(ctx, p.Fence())
	if err == nil {
		err = p.m.Store.Leave(ctx, p.id, ticket)
	}
	if errors.Is(err, lockcluster.ErrInvalid) { // no such ticket
		return nil
	}
	return err
}

// watchTickets awaits exactly the tickets of the state.
func (p *pull) watchTickets(ctx context.Context) {
	waits := p.rules.State.Queue.Waits
	for ticket, stop := range p.awaiting {
		if !slices.ContainsFunc(waits, func(w ledger.Wait) bool { return w.Ticket == ticket }) {
			stop()
			delete(p.awaiting, ticket)
		}
	}
	for _, w := range waits {
		if w.Ticket != 0 && p.awaiting[w.Ticket] == nil {
			var watch context.Context
			watch, p.awaiting[w.Ticket] = context.WithCancel(ctx)
			go p.await(watch, w.Ticket)
		}
	}
}

func (p *pull) await(ctx context.Context, ticket uint64) {
	for ok := true; ok; ok = ledger.Sleep(ctx, tick) {
		status, err := p.m.Store.Status(ctx, p.id) // any node may answer, so it must first have caught up with the request
		res := lockcluster.Result{Status: lockcluster.StatusWaiting}
		for err == nil && res.Status == lockcluster.StatusWaiting && ctx.Err() == nil {
			res, _, err = p.m.Store.Client.Await(ctx, p.m.Store.Namespace, ticket, status.Index, 0)
		}
		if err == nil && ctx.Err() == nil {
			p.observe(rules.WaitEnded{Ticket: ticket, Result: res})
			return
		}
	}
}
