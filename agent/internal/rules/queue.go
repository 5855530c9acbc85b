package rules

import (
	"cmp"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// WaitFor returns the position of the wait that includes a lock, or -1.
func WaitFor(waits []ledger.Wait, key lockcluster.Key) int {
	return slices.IndexFunc(waits, func(w ledger.Wait) bool { return slices.Contains(w.Keys, key) })
}

func anyWait(ledger.Wait) bool { return true }

// apply adds the refused lock, and the plan that asked for it, to the state.
func (b Blocked) apply(p *Pull) {
	q := &p.State.Queue
	q.Record, p.flight.blocked = b.Record, append(p.flight.blocked, b.Key)
	if WaitFor(q.Waits, b.Key) < 0 {
		q.Waits = append(q.Waits, ledger.Wait{Keys: []lockcluster.Key{b.Key}, Ticket: b.Ticket})
	}
	if writer := p.flight.writer(); writer != nil && isPlan(writer.Command) {
		cmd := writer.Command
		cmd.Why, cmd.Tries = textTurn, 0
		q.Commands = schedule(q.Commands, cmd)
	}
	p.save()
}

// reviewWaits follows a stored plan. Waiting requests that it did not repeat are obsolete. With automerge, Atlantis has
// discarded the plans that succeeded and released their locks; the pull request then waits for all of them together.
func (p *Pull) reviewWaits(cmd ledger.Command, s Stored) {
	blocked := p.flight.blocked
	p.flight.blocked = nil
	p.dropWaits(func(w ledger.Wait) bool {
		return !slices.ContainsFunc(w.Keys, func(k lockcluster.Key) bool {
			return slices.Contains(blocked, k) || !cmd.Selects(k.Path, k.Workspace, k.Project)
		})
	})
	needed := slices.Clone(blocked)
	for _, project := range s.Projects {
		if key := p.KeyOf(project); ledger.HasPlan(project) && slices.Contains(s.Released, key.Text()) {
			needed = append(needed, key)
		}
	}
	covers := func(w ledger.Wait) bool {
		return !slices.ContainsFunc(needed, func(k lockcluster.Key) bool { return !slices.Contains(w.Keys, k) })
	}
	q := &p.State.Queue
	if len(blocked) == 0 || len(needed) == len(blocked) || len(needed) > lockcluster.BatchSizeMax || slices.ContainsFunc(q.Waits, covers) {
		return
	}
	slices.SortFunc(needed, func(a, b lockcluster.Key) int { return cmp.Compare(a.Text(), b.Text()) })
	commands := q.Commands
	p.dropWaits(anyWait)
	q.Waits, q.Commands = []ledger.Wait{{Keys: slices.Compact(needed)}}, commands
}

// dropWaits gives up waiting requests. Their locks may have been granted meanwhile.
func (p *Pull) dropWaits(obsolete func(ledger.Wait) bool) {
	q := &p.State.Queue
	for _, w := range q.Waits {
		if obsolete(w) {
			p.leave(w)
			q.Granted = append(q.Granted, w.Keys...)
		}
	}
	q.Waits = slices.DeleteFunc(q.Waits, obsolete)
	if len(q.Waits) == 0 {
		q.Commands = nil
	}
}

// leave cancels a ticket. It precedes the save that forgets it.
func (p *Pull) leave(w ledger.Wait) {
	if w.Ticket != 0 && !p.hasEnded(w) {
		p.do(Leave{w.Ticket})
	}
	delete(p.outcomes, w.Keys[0])
}

// setPriority changes one of the state's priorities. A waiting request goes to the end of its new priority.
func (p *Pull) setPriority(field *lockcluster.Priority, to lockcluster.Priority) {
	before := p.State.Priority()
	*field = to
	for i, w := range p.State.Queue.Waits {
		if p.State.Priority() != before && !p.hasEnded(w) {
			p.leave(w)
			p.State.Queue.Waits[i].Ticket = 0
		}
	}
}

func (p *Pull) hasEnded(w ledger.Wait) bool {
	_, ended := p.outcomes[w.Keys[0]]
	return ended
}

// tendQueue queues what is not queued yet. A wait that has ended is left to a running plan, which may use its lock.
func (p *Pull) tendQueue() {
	waits := p.State.Queue.Waits
	if i := slices.IndexFunc(waits, func(w ledger.Wait) bool { return w.Ticket == 0 && !p.hasEnded(w) }); i >= 0 {
		p.do(Join{i})
	} else if p.free() && slices.ContainsFunc(waits, p.hasEnded) {
		p.do(ReadStatus{})
	}
}

func (j Joined) apply(p *Pull) {
	w := &p.State.Queue.Waits[j.Wait]
	if j.Result.Status != lockcluster.StatusWaiting {
		p.outcomes[w.Keys[0]] = j.Result
		return
	}
	w.Ticket = j.Result.Ticket
	p.save()
}

func (e WaitEnded) apply(p *Pull) {
	for _, w := range p.State.Queue.Waits {
		if w.Ticket == e.Ticket {
			p.outcomes[w.Keys[0]] = e.Result
		}
	}
}

// endWaits schedules the refused plans once the pull request holds all locks it waited for. If a request has ended
// without its locks, the pull request leaves all queues.
func (p *Pull) endWaits(s Status) {
	q := &p.State.Queue
	for _, w := range slices.Clone(q.Waits) {
		res, ended := p.outcomes[w.Keys[0]]
		switch {
		case !ended:
		case slices.ContainsFunc(w.Keys, func(k lockcluster.Key) bool { return s.Lock(k) == nil }):
			p.dropWaits(anyWait)
			p.notify("this pull request has left the queue (" + res.Status.String() + "): " + forge.Literal(cmp.Or(res.Text, "its request is gone")) + ". " + p.planAgain())
		default:
			if len(q.Waits) == 1 {
				p.State.Todo = schedule(p.State.Todo, q.Commands...)
				p.announcePlan("this pull request's turn in the queue has come")
			}
			p.dropWaits(func(other ledger.Wait) bool { return other.Keys[0] == w.Keys[0] })
		}
	}
}

// passOn releases the locks from the queue for which no plan was made, once nothing more will be planned.
func (p *Pull) passOn(s Status) {
	q := &p.State.Queue
	if len(q.Waits) > 0 || len(p.State.Todo) > 0 {
		return
	}
	for _, key := range q.Granted {
		used := slices.ContainsFunc(s.Projects, func(project compat.ProjectStatus) bool {
			return p.KeyOf(project) == key && (ledger.HasPlan(project) || project.Status == compat.Applied)
		})
		if l := s.Lock(key); l != nil && !used {
			p.do(Release{*l})
		}
	}
	*q = ledger.Queue{}
}
