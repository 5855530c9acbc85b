// Package leases ends leases when their time has run out, on the process's monotonic clock.
package leases

import (
	"container/heap"
	"context"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Expiry ends leases, on the node that leads. Every node counts each TTL on its own
// monotonic clock, from the moment it applied the lease, so a new leader continues the
// count. A lease is never shorter than asked, whatever the wall clocks show. It is longer
// by the time without a leader, and a node that restarts counts it in full.
// Its requests carry the lease's epoch and the
// term, so that the state ignores them when the lease was renewed meanwhile, or
// when another node leads. It is safe for concurrent use. Use [New].
type Expiry struct {
	end    func(context.Context, lockcluster.Expire) (ignored bool)
	leases func(yield func(state.Lease) bool)

	mu     sync.Mutex // guards what follows
	active bool
	clock  clock
	// unsure: the leader may have extended any session, not only those that were logged.
	unsure bool
	timers map[leaseID]*leaseTimer
	queue  leaseQueue
	wake   chan struct{}
}

type leaseID struct {
	namespace string
	kind      lockcluster.RecordKind
	key       string
}

type leaseTimer struct {
	id       leaseID
	epoch    uint64
	ttl      time.Duration
	deadline time.Time
	ending   bool // its end was asked for: only the state knows whether it goes on
	logged   bool // set by an entry of the present term
	pos      int  // in the queue
}

// retryPause is the pause after which the end of a lease that was not decided is
// asked for again.
const retryPause = 200 * time.Millisecond

// expireTogether bounds how many leases are ended at a time.
const expireTogether = 512

// New returns an Expiry that ends no lease before [Expiry.Run]. end has a request decided, and
// reports whether the state has ignored it; leases yields every lease of the present state.
func New(end func(context.Context, lockcluster.Expire) (ignored bool), leases func(func(state.Lease) bool)) *Expiry {
	return &Expiry{end: end, leases: leases, timers: map[leaseID]*leaseTimer{}, wake: make(chan struct{}, 1)}
}

// Changed notes the leases that an applied entry has changed. It never blocks.
func (e *Expiry) Changed(changes []state.LeaseChange) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := e.clock.now()
	for _, c := range changes {
		if c.Armed {
			e.armLocked(c.Lease, now).logged = true
		} else {
			e.disarmLocked(leaseID{c.Namespace, c.Kind, c.Key})
		}
	}
	e.kick()
}

func (e *Expiry) kick() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

func (e *Expiry) armLocked(l state.Lease, now time.Time) *leaseTimer {
	id := leaseID{l.Namespace, l.Kind, l.Key}
	deadline := now.Add(l.TTL)
	t, ok := e.timers[id]
	switch {
	case !ok:
		t = &leaseTimer{id: id, epoch: l.Epoch, ttl: l.TTL, deadline: deadline}
		e.timers[id] = t
		heap.Push(&e.queue, t)
	case l.Epoch >= t.epoch: // the same epoch: it is counted in full again
		t.epoch, t.ttl, t.deadline, t.ending = l.Epoch, l.TTL, deadline, false
		heap.Fix(&e.queue, t.pos)
	}
	return t
}

func (e *Expiry) disarmLocked(id leaseID) {
	if t, ok := e.timers[id]; ok {
		heap.Remove(&e.queue, t.pos)
		delete(e.timers, id)
	}
}

// Extend counts a session in full from now on, without a change of the state. It reports false if
// the log must decide: this node does not lead, there is no such session, its end is being decided, or no
// entry of this term has renewed it, which [Expiry.BeginTerm] relies on. The caller has made sure, since the
// request to extend it came, that the node leads: a later leader counts the session in full from a later moment.
func (e *Expiry) Extend(namespace string, kind lockcluster.RecordKind, key string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	t, ok := e.timers[leaseID{namespace, kind, key}]
	if !ok || !e.active || t.ending || !t.logged || kind != lockcluster.RecordSession {
		return false
	}
	t.deadline = e.clock.now().Add(t.ttl)
	heap.Fix(&e.queue, t.pos)
	return true
}

// BeginTerm is called for the first entry of a term, with its level, before [Expiry.Changed]. It counts in full the
// sessions that the previous leader may have extended outside the log; all other leases keep their elapsed time.
func (e *Expiry) BeginTerm(level int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := e.clock.now()
	for _, t := range e.queue {
		if t.id.kind == lockcluster.RecordSession && (t.logged || e.unsure) {
			t.deadline = now.Add(t.ttl)
		}
		t.logged = false
	}
	heap.Init(&e.queue)
	e.unsure = level < command.LevelReplicas // a leader of an earlier version logs no first keep-alive
}

// Pause stops or resumes the count. It stops while no leader is known, because no holder can renew then.
func (e *Expiry) Pause(paused bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.clock.pause(paused)
}

// Rescan counts all leases anew, after the state was replaced.
func (e *Expiry) Rescan() {
	e.mu.Lock()
	e.timers, e.queue, e.unsure = map[leaseID]*leaseTimer{}, nil, true
	e.mu.Unlock()
	e.armAll()
}

// armAll counts in full every lease of the present state that has no timer yet.
func (e *Expiry) armAll() {
	e.leases(func(l state.Lease) bool {
		e.mu.Lock()
		defer e.mu.Unlock()
		if t, ok := e.timers[leaseID{l.Namespace, l.Kind, l.Key}]; !ok || t.epoch < l.Epoch {
			e.armLocked(l, e.clock.now())
		}
		return true
	})
	e.kick()
}

// Run ends leases until ctx ends. The state holds at least all that was
// committed before term.
func (e *Expiry) Run(ctx context.Context, term uint64) {
	e.mu.Lock()
	e.active = true
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		e.active = false
		e.mu.Unlock()
	}()
	e.armAll()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-e.wake:
		case <-ctx.Done():
			return
		}
		due, next := e.due()
		if len(due) > 0 {
			e.expire(ctx, term, due)
			next = 0 // look again
		}
		timer.Reset(next)
	}
}

// Leads reports whether the node ends leases now: it leads, and has applied all that was
// committed before its term.
func (e *Expiry) Leads() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.active
}

// due returns the leases that have run out, and how long until the next does.
// A lease that is handed out is looked at again after retryPause, unless its
// end was applied by then.
func (e *Expiry) due() (due []leaseTimer, next time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := e.clock.now()
	for len(e.queue) > 0 && len(due) < expireTogether {
		t := e.queue[0]
		if wait := t.deadline.Sub(now); wait > 0 {
			return due, wait
		}
		t.deadline, t.ending = now.Add(retryPause), true
		due = append(due, *t)
		heap.Fix(&e.queue, 0)
	}
	return due, time.Hour
}

func (e *Expiry) expire(ctx context.Context, term uint64, due []leaseTimer) {
	var wg sync.WaitGroup
	for _, t := range due {
		wg.Go(func() {
			if e.end(ctx, lockcluster.Expire{
				Namespace: t.id.namespace, Kind: t.id.kind, Key: t.id.key, LeaseEpoch: t.epoch, Term: term,
			}) {
				e.forget(t)
			}
		})
	}
	wg.Wait()
}

// forget drops a timer whose lease is gone: it may have ended between the
// picture that armAll reads and its timer. It also drops one whose lease may
// not end now, because another system decides about it; the state arms that
// lease again when this changes, and a timer that was armed since stays.
func (e *Expiry) forget(due leaseTimer) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if t, ok := e.timers[due.id]; ok && t.epoch == due.epoch && t.deadline.Equal(due.deadline) {
		e.disarmLocked(due.id)
	}
}

// leaseQueue is a heap by deadline.
type leaseQueue []*leaseTimer

func (q leaseQueue) Len() int           { return len(q) }
func (q leaseQueue) Less(i, j int) bool { return q[i].deadline.Before(q[j].deadline) }

func (q leaseQueue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].pos, q[j].pos = i, j
}

// Push implements [heap.Interface].
func (q *leaseQueue) Push(x any) {
	t := x.(*leaseTimer)
	t.pos = len(*q)
	*q = append(*q, t)
}

// Pop implements [heap.Interface].
func (q *leaseQueue) Pop() any {
	last := len(*q) - 1
	t := (*q)[last]
	(*q)[last] = nil
	*q = (*q)[:last]
	return t
}
