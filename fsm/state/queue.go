package state

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// This file has the queues of the locks. A queue is four lists, one for each priority, by the
// number of the ticket, which is the order in which the requests have come. Only the first of
// each list can be next: of two in one list the older one has been overtaken at least as often.

// recordName names a lock by its key text.
type recordName struct{ ns, text string }

// followUps is what [Applier.handOff] still has to do.
type followUps struct {
	free     []recordName // locks that somebody may get now
	got      []recordName // locks that others wait for, with a new holder
	suspects []suspect    // what may have closed a cycle
	search   *cycleSearch // nil: nothing is known
	left     int          // waiting requests at which [Applier.handOff] may still look in searches
	asking   uint64       // the ticket that the request in hand has made
	keeper   *ticket      // for which a lock was found to be reserved; a batch has many
}

// later makes room for follow-ups: most entries have none.
func (a *Applier) later() {
	if a.followUps == nil {
		a.followUps = &followUps{}
	}
}

// freed notes that somebody may have to get a lock now; [Applier.handOff] looks.
func (a *Applier) freed(ns, text string) {
	if a.meta.Queues > 0 {
		a.later()
		a.free = append(a.free, recordName{ns, text})
	}
}

// lookAt has the queue of a lock looked at again when another request may be first in it. A
// lock is free and has a queue only where a maintenance covers the first, and not always the
// others: "a/b" with path "c" and "a" with path "b/c" are one lock.
func (a *Applier) lookAt(name recordName) {
	if a.meta.Maintenances > 0 {
		a.freed(name.ns, name.text)
	}
}

// taken notes that a lock has a new holder although requests wait for it.
func (a *Applier) taken(ns, text string) {
	name := recordName{ns, text}
	var q statepb.QueueRecord
	if a.meta.Queues == 0 || !get(a.tx, queueKey(ns, text), &q) {
		return
	}
	if q.GetReserved() != 0 { // for a batch of the same owner
		a.changeQueue(name, func(q *statepb.QueueRecord) { q.Reserved = 0 })
	}
	if q.GetWaiting() > 0 {
		a.later()
		a.got = append(a.got, name)
	}
}

// handOff does what follows from a request: it gives the locks that are free to those who wait
// for them, then an owner's new locks to its other requests, then ends deadlocks, until nothing
// is left to do. It runs once for each command, after a transaction as a whole: between its
// requests a lock is not free for others.
func (a *Applier) handOff() {
	if a.followUps == nil {
		return
	}
	if a.left = math.MaxInt; a.env.Level >= command.LevelWork {
		a.left = a.limits.work
	}
	for {
		switch {
		case len(a.free) > 0:
			name := a.free[0]
			a.free = a.free[1:]
			a.next(name)
		case len(a.got) > 0:
			name := a.got[0]
			a.got = a.got[1:]
			a.grantToSameOwner(name)
		case len(a.suspects) > 0:
			s := a.suspects[0]
			a.suspects = a.suspects[1:]
			a.endDeadlocks(s)
		default:
			return
		}
	}
}

// next gives a free lock to the first in its queue.
func (a *Applier) next(name recordName) {
	for {
		var q statepb.QueueRecord
		if !get(a.tx, queueKey(name.ns, name.text), &q) || q.GetWaiting() == 0 || q.GetReserved() != 0 {
			return
		}
		if _, held := a.tx.Get(lockKey(name.ns, name.text)); held || a.kept(name.ns, name.text) != nil {
			return
		}
		t := a.ticket(name.ns, firstOf(a.tx, name, &q))
		if a.maintenanceOf(&t.locks[t.rec.GetAt()].Key) != nil {
			return
		}
		a.leave(t, func(q *statepb.QueueRecord) {
			q.Served = serve(q.Served, t.number)
			if len(t.locks) > 1 {
				q.Reserved = t.number
			}
		})
		a.advance(t)
	}
}

// grantToSameOwner gives a lock that an owner has got to its other requests that wait for it.
func (a *Applier) grantToSameOwner(name recordName) {
	held := GetLock(a.tx, name.ns, name.text)
	if held == nil || held.Kind.Blocked() {
		return
	}
	for _, w := range a.waitsFor(name, &held.Owner) {
		// A lock of an unknown VCS host learns it from the first of these requests that names one.
		if t := a.ticket(name.ns, w.number); GetLock(a.tx, name.ns, name.text).Owner.Same(t.locks[0].Owner) {
			a.leave(t, nil)
			a.advance(t)
		}
	}
	a.suspect(suspect{ns: name.ns, owner: &held.Owner})
}

// servedMax is how many overtakes bring a request from the lowest to the highest priority: nothing
// depends on more of them.
const servedMax = int(lockcluster.PriorityCritical-lockcluster.PriorityLow) * lockcluster.OvertakesMax

// serve adds a ticket to the greatest ones that were served.
func serve(served []uint64, ticket uint64) []uint64 {
	at, _ := slices.BinarySearchFunc(served, ticket, func(s, ticket uint64) int {
		if s > ticket {
			return -1
		}
		return 1
	})
	served = slices.Insert(served, at, ticket)
	return served[:min(len(served), servedMax)]
}

// levelOf returns the priority as which a request counts in queue q. Every later one that was
// served has overtaken it, and [lockcluster.OvertakesMax] of them raise it by one priority.
func levelOf(q *statepb.QueueRecord, p lockcluster.Priority, ticket uint64) uint64 {
	overtakes := 0
	for _, served := range q.GetServed() {
		if served > ticket {
			overtakes++
		}
	}
	return min(uint64(lockcluster.PriorityCritical), uint64(p)+uint64(overtakes/lockcluster.OvertakesMax))
}

// firstOf returns the ticket that is next.
func firstOf(r Reader, name recordName, q *statepb.QueueRecord) uint64 {
	var first place
	for p := lockcluster.PriorityCritical; p >= lockcluster.PriorityLow; p-- {
		r.Scan(waiterPrefix(name)+string(rune(p)), "", func(key string, _ []byte) bool {
			if other := placeFrom(key, p, q); first.number == 0 || other.before(first) {
				first = other
			}
			return false
		})
	}
	if first.number == 0 {
		panic("queue without its waiters")
	}
	return first.number
}

// place is a request in a queue, with the priority as which it counts now.
type place struct{ number, level uint64 }

func (p place) before(other place) bool {
	return p.level > other.level || p.level == other.level && p.number < other.number
}

func placeFrom(key string, p lockcluster.Priority, q *statepb.QueueRecord) place {
	number := binary.BigEndian.Uint64([]byte(key[len(key)-8:]))
	return place{number, levelOf(q, p, number)}
}

// changeQueue has f change the queue of a lock, and makes or removes its record as needed.
func (a *Applier) changeQueue(name recordName, f func(q *statepb.QueueRecord)) {
	var q statepb.QueueRecord
	key := queueKey(name.ns, name.text)
	had := get(a.tx, key, &q)
	f(&q)
	switch {
	case q.Waiting > 0 || q.Reserved != 0:
		a.tx.Put(key, encode(&q))
		if !had {
			a.meta.Queues++
		}
	case had:
		a.tx.Delete(key)
		a.meta.Queues--
	}
}

// join puts t into the queue of its lock number i.
func (a *Applier) join(t *ticket, i int) {
	name := t.name(i)
	a.tx.Put(waiterKey(name, t.locks[i].Priority, t.number), nil)
	a.changeQueue(name, func(q *statepb.QueueRecord) { q.Waiting++ })
	t.rec.At, t.stands = uint32(i), true // at most lockcluster.BatchSizeMax
	a.tx.Put(ticketKey(t.ns, t.number), encode(t.rec))
	a.tx.Put(ownerTicketKey(t.ns, &t.locks[0].Owner, name.text, t.number), []byte(t.locks[0].Owner.Host))
	a.suspect(suspect{ns: t.ns, ticket: t.number})
	a.lookAt(name)
}

// leave takes t out of the queue in which it stands; change, if not nil, changes the queue besides.
func (a *Applier) leave(t *ticket, change func(q *statepb.QueueRecord)) {
	i := int(t.rec.GetAt())
	a.tx.Delete(waiterKey(t.name(i), t.locks[i].Priority, t.number))
	a.tx.Delete(ownerTicketKey(t.ns, &t.locks[0].Owner, t.name(i).text, t.number))
	a.changeQueue(t.name(i), func(q *statepb.QueueRecord) {
		if q.Waiting--; change != nil {
			change(q)
		}
	})
	t.stands = false
}

// advance reserves the locks of a batch one after the other, in the order of their texts, until
// it has all of them or must wait for one. Since all batches keep that order, none waits for a
// lock that is reserved for another that waits for it in turn (Havender, "Avoiding deadlock in
// multitasking systems", IBM Systems Journal 7(2), 1968).
func (a *Applier) advance(t *ticket) {
	if len(t.locks) > 1 {
		for i := range t.locks {
			if !a.reserve(t, i) {
				a.unreserve(t, i) // something has changed for a lock that it had before
				a.join(t, i)
				return
			}
		}
	}
	a.grantTicket(t)
}

// reserve keeps lock number i for t. It reports whether t can have that lock.
func (a *Applier) reserve(t *ticket, i int) bool {
	name := t.name(i)
	if held := GetLock(a.tx, name.ns, name.text); held != nil {
		return !held.Kind.Blocked() && held.Owner.Same(t.locks[i].Owner)
	}
	if kept := a.kept(name.ns, name.text); kept != nil {
		return kept.Owner.Same(t.locks[i].Owner)
	}
	if a.maintenanceOf(&t.locks[i].Key) != nil {
		return false
	}
	var q statepb.QueueRecord
	get(a.tx, queueKey(name.ns, name.text), &q)
	if q.GetReserved() == t.number {
		return true
	}
	if q.GetReserved() != 0 || q.GetWaiting() > 0 {
		return false
	}
	a.changeQueue(name, func(q *statepb.QueueRecord) { q.Reserved = t.number })
	return true
}

// unreserve gives up what is reserved for t, from lock number i on.
func (a *Applier) unreserve(t *ticket, i int) {
	if len(t.locks) == 1 {
		return
	}
	for ; i < len(t.locks); i++ {
		name := t.name(i)
		var q statepb.QueueRecord
		if get(a.tx, queueKey(name.ns, name.text), &q) && q.GetReserved() == t.number {
			a.changeQueue(name, func(q *statepb.QueueRecord) { q.Reserved = 0 })
			a.freed(name.ns, name.text)
		}
	}
}

// blocker returns what keeps owner from taking a lock that nobody holds, as a lock; nil if
// nothing does. What is reserved for an owner is not kept from it. waits: the request would join the queue.
func (a *Applier) blocker(key *lockcluster.Key, owner *lockcluster.Owner, waits bool) *lockcluster.Lock {
	var kept *lockcluster.Lock
	if a.meta.Kept > 0 {
		if kept = GetKept(a.tx, key.Namespace, key.Text()); kept != nil && kept.Owner.Same(*owner) {
			return nil
		}
	}
	if m := a.maintenanceOf(key); m != nil {
		return &lockcluster.Lock{
			Key: *key, Kind: lockcluster.KindMaintenance, Owner: lockcluster.Owner{ID: "maintenance"}, User: m.Actor, AcquiredAt: m.Since,
			Reason: m.Reason, Priority: lockcluster.PriorityCritical,
		}
	}
	if kept != nil {
		if _, queued := a.tx.Get(queueKey(key.Namespace, key.Text())); queued || waits {
			return kept
		}
	}
	if a.meta.Queues == 0 {
		return nil
	}
	var q statepb.QueueRecord
	if !get(a.tx, queueKey(key.Namespace, key.Text()), &q) || q.GetReserved() == 0 {
		return nil
	}
	if a.later(); a.keeper == nil || a.keeper.number != q.GetReserved() {
		a.keeper = a.ticket(key.Namespace, q.GetReserved())
	}
	t := a.keeper
	if t.locks[0].Owner.Same(*owner) {
		return nil
	}
	return &lockcluster.Lock{
		Key: *key, Kind: lockcluster.KindReserved, Owner: t.locks[0].Owner, User: t.locks[0].User, Priority: t.locks[0].Priority,
		AcquiredAt: millis(t.rec.GetSinceUnixMs()), Session: string(t.rec.GetSession()), Reason: string(t.rec.GetReason()),
	}
}
