package owner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

const textTurn = "its turn in the queue has come"

// waiter is a pull request's part in the queues. Refusals arrive from the Redis front while a plan runs; everything
// else happens in the pull request's goroutine.
type waiter struct {
	// The activity's mutex guards these.
	planning bool // a plan is running, so a refused lock is worth waiting for
	waits    []ledger.Wait
	priority lockcluster.Priority
	refusals []refusal
	outcomes map[uint64]lockcluster.Result // of tickets that have ended

	blocked  []lockcluster.Key // refused to the running plan
	awaiting map[uint64]context.CancelFunc
	stale    []uint64 // tickets to cancel
}

type refusal struct {
	key    lockcluster.Key
	ticket uint64 // 0: not known
	record compat.ProjectLock
}

// Queueing implements [front.Owners].
func (m *Manager) Queueing(ctx context.Context) bool {
	return m.viewers.Load() == 0 && slices.ContainsFunc(m.all(), func(p *pull) bool { return p.is(func() bool { return p.planning }) }) &&
		m.Store.QueueOn(ctx)
}

// Viewing marks a request for Atlantis's page of one lock, which must be shown the holder.
func (m *Manager) Viewing() (done func()) {
	m.viewers.Add(1)
	return func() { m.viewers.Add(-1) }
}

// Wait implements [front.Pull].
func (p *pull) Wait(ctx context.Context, req lockcluster.Acquire) (outcome string, granted bool) {
	r := refusal{key: req.Key}
	var planning bool
	var priority lockcluster.Priority
	p.update(func() {
		planning, priority = p.planning, p.priority
		if i := waitFor(p.waits, req.Key); i >= 0 {
			r.ticket = p.waits[i].Ticket
		}
	})
	record, err := compat.DecodeLock(compat.SanitizeValue(req.Value))
	if r.record = record; !planning || err != nil {
		return "", false
	}
	if r.ticket == 0 {
		res, err := p.m.Store.Join(ctx, record, []lockcluster.Key{req.Key}, priority)
		switch {
		case res.Status == lockcluster.StatusGranted:
			return "", true
		case res.Status == lockcluster.StatusWaiting:
			r.ticket = res.Ticket
		case res.Status == lockcluster.StatusDeadlock:
			return "Not queued, because of a deadlock: " + res.Text + ". Unlock one of these pull requests", false
		case !errors.Is(err, lockcluster.ErrOutcomeUnknown):
			return "", false // for example, the queue is off
		}
	}
	p.update(func() { p.refusals = append(p.refusals, r) })
	p.wake()
	place := ""
	if _, ticket, err := p.m.Store.Client.Ticket(ctx, p.m.Store.Namespace, r.ticket); err == nil && ticket != nil && ticket.Position > 0 {
		place = fmt.Sprintf(" at position %d", ticket.Position)
	}
	return "This pull request is queued" + place + ", and is planned automatically when its turn comes. `" + p.executable() + " unlock` leaves the queue", false
}

func waitFor(waits []ledger.Wait, key lockcluster.Key) int {
	return slices.IndexFunc(waits, func(w ledger.Wait) bool { return slices.Contains(w.Keys, key) })
}

// recordRefusal adds a refused lock, and the plan that asked for it, to the state.
func (p *pull) recordRefusal(r refusal) {
	q := &p.state.Queue
	if q.Record, p.blocked = r.record, append(p.blocked, r.key); waitFor(q.Waits, r.key) < 0 {
		q.Waits = append(q.Waits, ledger.Wait{Keys: []lockcluster.Key{r.key}, Ticket: r.ticket})
	}
	for _, cmd := range p.state.Running {
		if cmd.Name == plan && cmd.Selects(r.key.Path, r.key.Workspace, r.key.Project) {
			cmd.Why, cmd.Tries = textTurn, 0
			q.Commands = append(slices.DeleteFunc(q.Commands, func(old ledger.Command) bool { return replaces(cmd, old) }), cmd)
			break // Atlantis has refused the later ones
		}
	}
}

// reviewWaits follows a stored plan. Waiting requests that it did not repeat are obsolete. With automerge, Atlantis has
// discarded the plans that succeeded and released their locks; the pull request then waits for all of them together.
func (p *pull) reviewWaits(cmd ledger.Command, s front.Stored, written compat.PullStatus) {
	blocked := p.blocked
	p.dropWaits(func(w ledger.Wait) bool {
		return !slices.ContainsFunc(w.Keys, func(k lockcluster.Key) bool {
			return slices.Contains(blocked, k) || !cmd.Selects(k.Path, k.Workspace, k.Project)
		})
	})
	needed := slices.Clone(blocked)
	for _, project := range written.Projects {
		if key := p.m.Store.KeyOf(p.id, project); ledger.HasPlan(project) && slices.Contains(s.Released, key.Text()) {
			needed = append(needed, key)
		}
	}
	covers := func(w ledger.Wait) bool {
		return !slices.ContainsFunc(needed, func(k lockcluster.Key) bool { return !slices.Contains(w.Keys, k) })
	}
	q := &p.state.Queue
	if len(blocked) == 0 || len(needed) == len(blocked) || len(needed) > lockcluster.BatchSizeMax || slices.ContainsFunc(q.Waits, covers) {
		return
	}
	slices.SortFunc(needed, func(a, b lockcluster.Key) int { return cmp.Compare(a.Text(), b.Text()) })
	commands := q.Commands
	p.dropWaits(func(ledger.Wait) bool { return true })
	q.Waits, q.Commands = []ledger.Wait{{Keys: slices.Compact(needed)}}, commands
}

// dropWaits gives up waiting requests. Their locks may have been granted meanwhile.
func (p *pull) dropWaits(obsolete func(ledger.Wait) bool) {
	q := &p.state.Queue
	q.Waits = slices.DeleteFunc(q.Waits, func(w ledger.Wait) bool {
		if !obsolete(w) {
			return false
		}
		p.stale, q.Granted = append(p.stale, w.Ticket), append(q.Granted, w.Keys...)
		return true
	})
	if len(q.Waits) == 0 {
		q.Commands = nil
	}
}

// setPriority applies a change of priority. A waiting request goes to the end of its new priority.
func (p *pull) setPriority(change func()) {
	before := p.state.Priority()
	if change(); p.state.Priority() == before {
		return
	}
	for i, w := range p.state.Queue.Waits {
		p.stale, p.state.Queue.Waits[i].Ticket = append(p.stale, w.Ticket), 0
	}
}

// labelPriority returns the highest priority that the labels are configured to give, or 0.
func (m *Manager) labelPriority(labels []string) (highest lockcluster.Priority) {
	for _, label := range labels {
		highest = max(highest, m.PriorityLabels[label])
	}
	return highest
}

// cancelStale cancels the tickets that the state no longer has. It precedes every save, so that none is forgotten.
func (p *pull) cancelStale(ctx context.Context) error {
	for ; len(p.stale) > 0; p.stale = p.stale[1:] {
		if ticket := p.stale[0]; ticket != 0 {
			err := ledger.Retry(ctx, func() error { return p.m.Store.Leave(ctx, p.id, ticket) })
			if err != nil && !errors.Is(err, lockcluster.ErrInvalid) {
				return err
			}
		}
	}
	return nil
}

// tendQueue queues what is not queued yet, watches the tickets, and handles one that has ended.
func (p *pull) tendQueue(ctx context.Context) (progress bool, err error) {
	q := &p.state.Queue
	for ticket, stop := range p.awaiting {
		if !slices.ContainsFunc(q.Waits, func(w ledger.Wait) bool { return w.Ticket == ticket }) {
			stop()
			delete(p.awaiting, ticket)
			p.update(func() { delete(p.outcomes, ticket) })
		}
	}
	for i, w := range q.Waits {
		var res lockcluster.Result
		switch p.update(func() { res = p.outcomes[w.Ticket] }); {
		case w.Ticket == 0:
			return true, p.join(ctx, i)
		case p.awaiting[w.Ticket] == nil:
			p.await(ctx, w.Ticket)
		case res.Status != 0 && !p.is(func() bool { return p.planning }): // a running plan may use the lock itself
			return true, p.endWait(ctx, i, res)
		}
	}
	return false, nil
}

func (p *pull) join(ctx context.Context, i int) error {
	q := &p.state.Queue
	var res lockcluster.Result
	err := ledger.Retry(ctx, func() (err error) {
		if err = p.m.Store.Check(ctx, p.fence); err == nil {
			res, err = p.m.Store.Join(ctx, q.Record, q.Waits[i].Keys, p.state.Priority())
		}
		if errors.Is(err, lockcluster.ErrRefused) || errors.Is(err, lockcluster.ErrInvalid) {
			res.Text, err = err.Error(), nil
		}
		return err
	})
	if err != nil {
		return err
	}
	if res.Status != lockcluster.StatusWaiting {
		return p.endWait(ctx, i, res)
	}
	q.Waits[i].Ticket = res.Ticket
	_, err = p.save(ctx)
	return err
}

func (p *pull) await(ctx context.Context, ticket uint64) {
	ctx, p.awaiting[ticket] = context.WithCancel(ctx)
	go func() {
		// Any node may answer, so it must first have caught up with the request.
		var index uint64
		_ = ledger.Retry(ctx, func() error {
			status, err := p.m.Store.Status(ctx, p.id)
			index = status.Index
			return err
		})
		for ctx.Err() == nil {
			res, _, err := p.m.Store.Client.Await(ctx, p.m.Store.Namespace, ticket, index, 0)
			if err != nil {
				ledger.Sleep(ctx, tick)
			} else if res.Status != lockcluster.StatusWaiting {
				p.update(func() { p.outcomes[ticket] = res })
				p.wake()
				return
			}
		}
	}()
}

// endWait schedules the refused plans once the pull request holds all locks it waited for. If a request has ended
// without its locks, the pull request leaves all queues.
func (p *pull) endWait(ctx context.Context, i int, res lockcluster.Result) error {
	status, err := p.status(ctx)
	if err != nil {
		return err
	}
	q := &p.state.Queue
	if keys := q.Waits[i].Keys; slices.ContainsFunc(keys, func(k lockcluster.Key) bool { return status.Lock(k) == nil }) {
		p.dropWaits(func(ledger.Wait) bool { return true })
		p.notify("", "this pull request has left the queue ("+res.Status.String()+"): "+cmp.Or(res.Text, "its request is gone")+". "+p.planAgain())
		p.unsettled = !p.dirty()
	} else if q.Granted, q.Waits = append(q.Granted, keys...), slices.Delete(q.Waits, i, i+1); len(q.Waits) == 0 {
		p.schedule(q.Commands...)
		q.Commands, p.unsettled = nil, !p.dirty()
	}
	_, err = p.save(ctx)
	return err
}

// passOn releases the locks from the queue for which no plan was made, once nothing more will be planned.
func (p *pull) passOn(ctx context.Context) error {
	q := &p.state.Queue
	if len(q.Granted) == 0 || len(q.Waits) > 0 || len(p.state.Todo) > 0 {
		return nil
	}
	status, err := p.status(ctx)
	if err != nil {
		return err
	}
	projects := status.Decoded().Projects
	for _, key := range q.Granted {
		used := slices.ContainsFunc(projects, func(project compat.ProjectStatus) bool {
			return p.m.Store.KeyOf(p.id, project) == key && (ledger.HasPlan(project) || project.Status == compat.Applied)
		})
		if l := status.Lock(key); l != nil && !used {
			release := lockcluster.Release{Namespace: key.Namespace, Text: key.Text(), Guard: lockcluster.Guard{Token: l.Token}}
			if err := ledger.Retry(ctx, func() error { _, err := p.m.Store.Write(ctx, p.fence, release); return err }); err != nil {
				return err
			}
		}
	}
	*q = ledger.Queue{}
	_, err = p.save(ctx)
	return err
}
