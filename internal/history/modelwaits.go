package history

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// TicketKey is the name under which a waiting request expires.
func TicketKey(number uint64) string {
	return string(binary.BigEndian.AppendUint64(nil, number))
}

// waits is what the model knows of requests that wait, of sessions and of maintenances.
type waits struct {
	tickets      []ticket // by number, from 1
	served       map[name][]uint64
	reserved     map[name]uint64
	sessions     map[name]session
	kept         map[name]lockcluster.Lock
	maintenances []lockcluster.Maintenance
	events       []lockcluster.Event

	free     []name    // locks that became free
	taken    []name    // locks that were taken while requests waited for them
	suspects []suspect // what may have closed a cycle
}

// ticket is a request that waits or has waited.
type ticket struct {
	lockcluster.AcquireBatch
	number uint64
	ns     string
	since  time.Time
	lease  uint64
	at     int // the lock for which it waits; -1: it has ended, or goes on
	result lockcluster.Result

	heartbeat uint64 // its lease epoch; 0: it needs none
}

type session struct {
	lockcluster.Session
	lease uint64
}

// suspect is a request, or an owner if that is 0.
type suspect struct {
	number uint64
	ns     string
	owner  lockcluster.Owner
}

func newWaits() waits {
	return waits{served: map[name][]uint64{}, reserved: map[name]uint64{}, sessions: map[name]session{}, kept: map[name]lockcluster.Lock{}}
}

func (w *waits) clone() waits {
	c := *w
	c.tickets, c.maintenances, c.events = slices.Clone(w.tickets), slices.Clone(w.maintenances), slices.Clone(w.events)
	c.served, c.reserved, c.sessions = maps.Clone(w.served), maps.Clone(w.reserved), maps.Clone(w.sessions)
	c.kept = maps.Clone(w.kept)
	c.free, c.taken, c.suspects = slices.Clone(w.free), slices.Clone(w.taken), slices.Clone(w.suspects)
	return c
}

func (t *ticket) name(i int) name { return name{t.ns, t.Locks[i].Key.Text()} }

func (t *ticket) owner() lockcluster.Owner { return t.Locks[0].Owner }

func (m *Model) on(f lockcluster.Feature) bool { return m.settings[f.Setting()] == "true" }

// disabled reports whether a request needs a feature that is off.
func (m *Model) disabled(req lockcluster.Request, level int) bool {
	switch r := req.(type) {
	case lockcluster.AcquireBatch:
		ofAtlantis := level >= command.LevelReplicas && r.Wait && r.Locks[0].Owner.ID == "" && len(r.Locks[0].Value) > 0
		return r.Wait && !m.on(lockcluster.FeaturePriorities) || len(r.Locks) > 1 && !ofAtlantis && !m.on(lockcluster.FeatureBatches) ||
			r.Async && !m.on(lockcluster.FeatureAsync) || r.Session != "" && !m.on(lockcluster.FeatureTimeouts)
	case lockcluster.Extend, lockcluster.OpenSession:
		return !m.on(lockcluster.FeatureTimeouts)
	}
	return false
}

// waitRequest decides the requests of sessions, queues and maintenances.
func (m *Model) waitRequest(at Position, req lockcluster.Request) lockcluster.Result {
	switch r := req.(type) {
	case lockcluster.AcquireBatch:
		return m.acquireBatch(at, r)
	case lockcluster.CancelWait:
		return m.cancelWait(at, r)
	case lockcluster.Extend:
		return m.extend(at, r)
	case lockcluster.OpenSession:
		return m.openSession(at, r)
	case lockcluster.KeepAlive:
		if r.Ticket != 0 {
			return m.heartbeat(r)
		}
		n := name{r.Namespace, r.Session}
		s, ok := m.sessions[n]
		if !ok {
			return lockcluster.Result{Status: lockcluster.StatusNotFound}
		}
		s.lease = m.nextLease()
		m.sessions[n] = s
		m.version++
		return lockcluster.Result{Status: lockcluster.StatusApplied}
	case lockcluster.CloseSession:
		if _, ok := m.sessions[name{r.Namespace, r.Session}]; !ok {
			return lockcluster.Result{Status: lockcluster.StatusNotFound}
		}
		return lockcluster.Result{Status: lockcluster.StatusReleased, Locks: m.endSession(at, name{r.Namespace, r.Session}, false)}
	case lockcluster.ForceRelease:
		held := m.Lock(r.Namespace, r.Text)
		switch {
		case held == nil:
			return lockcluster.Result{Status: lockcluster.StatusNotFound}
		case !r.Token.IsZero() && r.Token != held.Token:
			return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
		}
		m.drop(held, lockcluster.EventForceReleased)
		return lockcluster.Result{Status: lockcluster.StatusReleased, Lock: held, Token: held.Token}
	case lockcluster.SetMaintenance:
		return m.setMaintenance(at, r)
	case lockcluster.PutUser, lockcluster.RemoveUser:
		return m.setUser(at, req)
	}
	return lockcluster.Result{Status: lockcluster.StatusInvalid}
}

// drop removes a lock for the reason that the event says.
func (m *Model) drop(l *lockcluster.Lock, event lockcluster.EventType) {
	m.setLock(name{l.Key.Namespace, l.Key.Text()}, nil)
	m.lockEvent(event, l, 0)
}

func (m *Model) event(e lockcluster.Event) {
	if m.on(lockcluster.FeatureEvents) {
		m.events = append(m.events, e)
	}
}

func (m *Model) lockEvent(what lockcluster.EventType, l *lockcluster.Lock, ticket uint64) {
	m.event(lockcluster.Event{
		Type: what, Namespace: l.Key.Namespace, Text: l.Key.Text(), Owner: l.Owner, User: l.User, Token: l.Token, Session: l.Session, Ticket: ticket,
	})
}

func (m *Model) ticketEvents(what lockcluster.EventType, t *ticket) {
	for i, l := range t.Locks {
		m.event(lockcluster.Event{Type: what, Namespace: t.ns, Text: t.name(i).key, Owner: l.Owner, User: l.User, Ticket: t.number, Session: t.Session})
	}
}

// keptFrom returns what keeps an owner from a lock that nobody holds.
func (m *Model) keptFrom(key lockcluster.Key, owner lockcluster.Owner, waits bool) *lockcluster.Lock {
	n := name{key.Namespace, key.Text()}
	kept, isKept := m.kept[n]
	if isKept && kept.Owner.Same(owner) {
		return nil
	}
	var by *lockcluster.Maintenance
	for i, c := range m.maintenances { // the one that says most about the lock
		if covers(c, key) && (by == nil || c.Repo != "" && (by.Repo == "" || c.Workspace != "") || by.Repo == "" && c.Workspace != "") {
			by = &m.maintenances[i]
		}
	}
	if by != nil {
		return &lockcluster.Lock{
			Key: key, Kind: lockcluster.KindMaintenance, Owner: lockcluster.Owner{ID: "maintenance"}, User: by.Actor, AcquiredAt: by.Since,
			Reason: by.Reason, Priority: lockcluster.PriorityCritical,
		}
	}
	if isKept && (waits || len(m.queue(n)) > 0) {
		return &kept
	}
	number := m.reserved[n]
	if number == 0 || m.tickets[number-1].owner().Same(owner) {
		return nil
	}
	t := &m.tickets[number-1]
	return &lockcluster.Lock{
		Key: key, Kind: lockcluster.KindReserved, Owner: t.owner(), User: t.Locks[0].User, Priority: t.Locks[0].Priority, AcquiredAt: t.since,
		Session: t.Session, Reason: t.Reason,
	}
}

func covers(c lockcluster.Maintenance, key lockcluster.Key) bool {
	return c.Namespace == key.Namespace && (c.Repo == "" || c.Repo == key.Repo) && (c.Workspace == "" || c.Workspace == key.Workspace)
}

func (m *Model) underMaintenance(key lockcluster.Key) bool {
	return slices.ContainsFunc(m.maintenances, func(c lockcluster.Maintenance) bool { return covers(c, key) })
}

func (m *Model) acquireBatch(at Position, r lockcluster.AcquireBatch) lockcluster.Result {
	ns := r.Locks[0].Key.Namespace
	if _, ok := m.sessions[name{ns, r.Session}]; r.Session != "" && !ok {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	t := ticket{AcquireBatch: r, ns: ns, since: at.Time, at: -1}
	t.Locks = slices.Clone(r.Locks)
	slices.SortFunc(t.Locks, func(l, k lockcluster.Acquire) int { return cmp.Compare(l.Key.Text(), k.Key.Text()) })
	for i := range t.Locks {
		t.Locks[i].Priority = cmp.Or(t.Locks[i].Priority, lockcluster.PriorityNormal)
	}
	holders := m.holders(&t)
	switch {
	case m.batchElsewhere(&t):
		return lockcluster.Result{Status: lockcluster.StatusHostConflict}
	case len(holders) == 0:
		return m.takeAll(at, &t)
	case !r.Wait:
		return explained(lockcluster.Result{Status: lockcluster.StatusHeld, Lock: &holders[0], Token: holders[0].Token, Locks: holders})
	}
	m.version++
	t.number = uint64(len(m.tickets)) + 1
	if r.Timeout > 0 {
		t.lease = m.nextLease()
	}
	if r.Heartbeat > 0 && at.Level >= command.LevelReplicas {
		t.heartbeat = m.nextLease()
	}
	m.tickets = append(m.tickets, t)
	m.ticketEvents(lockcluster.EventQueued, &t)
	m.goOn(at, t.number)
	m.propagate(at)
	if now := m.tickets[t.number-1]; now.at < 0 {
		return now.result
	}
	res := lockcluster.Result{Status: lockcluster.StatusWaiting, Ticket: t.number, Locks: m.holders(&t)}
	if len(res.Locks) > 0 {
		res.Lock, res.Token = &res.Locks[0], res.Locks[0].Token
	}
	return res
}

// holders returns who has the locks of t that its owner cannot have now.
func (m *Model) holders(t *ticket) (holders []lockcluster.Lock) {
	for i, l := range t.Locks {
		held, ok := m.locks[t.name(i)]
		by := &held
		if !ok {
			by = m.keptFrom(l.Key, l.Owner, t.Wait)
		} else if held.Kind != lockcluster.KindDelayed && held.Owner.Same(l.Owner) {
			by = nil
		}
		if by != nil {
			by.Value = nil
			holders = append(holders, *by)
		}
	}
	return holders
}

// batchElsewhere reports whether a repository of the batch is known from another host.
func (m *Model) batchElsewhere(t *ticket) bool {
	for i, l := range t.Locks {
		held, ok := m.locks[t.name(i)]
		if m.boundElsewhere(l) && !(ok && l.Owner.ID != "" && held.Owner.ID == l.Owner.ID) {
			return true
		}
	}
	return false
}

func (m *Model) takeAll(at Position, t *ticket) lockcluster.Result {
	res := lockcluster.Result{Status: lockcluster.StatusGranted, Ticket: t.number}
	for _, l := range t.Locks {
		one := bare(m.acquire(at, l, manner{renews: true, lasts: true, session: t.Session, reason: t.Reason, ticket: t.number}))
		one.Index = at.Index
		res.Results = append(res.Results, one)
	}
	res.Lock, res.Token = res.Results[0].Lock, res.Results[0].Token
	return res
}

// goOn reserves the locks of a request in their order, until it must wait for one or has all.
func (m *Model) goOn(at Position, number uint64) {
	t := &m.tickets[number-1]
	for i, l := range t.Locks {
		n := t.name(i)
		held, isHeld := m.locks[n]
		kept, isKept := m.kept[n]
		switch {
		case isHeld && held.Kind != lockcluster.KindDelayed && held.Owner.Same(l.Owner), isKept && kept.Owner.Same(l.Owner):
			continue
		case !isHeld && !isKept && !m.underMaintenance(l.Key) && (m.reserved[n] == number || m.reserved[n] == 0 && len(m.queue(n)) == 0):
			m.reserved[n] = number
			continue
		}
		for k := i; k < len(t.Locks); k++ {
			m.unreserve(t.name(k), number)
		}
		t.at = i
		m.lookAt(n)
		m.suspects = append(m.suspects, suspect{number: number, ns: t.ns})
		return
	}
	if m.batchElsewhere(t) {
		m.end(at, number, lockcluster.Result{Status: lockcluster.StatusHostConflict})
		return
	}
	for i := range t.Locks {
		if m.reserved[t.name(i)] == number {
			delete(m.reserved, t.name(i))
		}
	}
	m.end(at, number, m.takeAll(at, t))
}

// lookAt has the queue of a lock looked at again: another request may be first in it, and alone not
// under a maintenance. Without one nobody waits for a free lock, and the order of the hand-offs stays.
func (m *Model) lookAt(n name) {
	if len(m.maintenances) > 0 {
		m.free = append(m.free, n)
	}
}

func (m *Model) unreserve(n name, number uint64) {
	if m.reserved[n] == number {
		delete(m.reserved, n)
		m.forget(n)
		m.free = append(m.free, n)
	}
}

// forget drops what was served from a queue that is no more.
func (m *Model) forget(n name) {
	if m.reserved[n] == 0 && len(m.queue(n)) == 0 {
		delete(m.served, n)
	}
}

// queue returns the numbers of the requests that wait for a lock, the next one first.
func (m *Model) queue(n name) (numbers []uint64) {
	for _, t := range m.tickets {
		if t.at >= 0 && t.name(t.at) == n {
			numbers = append(numbers, t.number)
		}
	}
	slices.SortStableFunc(numbers, func(a, b uint64) int { return cmp.Compare(m.countsAs(n, b), m.countsAs(n, a)) })
	return numbers
}

// countsAs returns a waiter's priority, raised by one each time it was overtaken often enough.
func (m *Model) countsAs(n name, number uint64) int {
	overtaken := 0
	for _, s := range m.served[n] {
		if s > number {
			overtaken++
		}
	}
	return min(int(m.tickets[number-1].Locks[0].Priority)+overtaken/lockcluster.OvertakesMax, int(lockcluster.PriorityCritical))
}

// propagate does what follows from a request, until nothing is left to do.
func (m *Model) propagate(at Position) {
	for {
		switch {
		case len(m.free) > 0:
			n := m.free[0]
			m.free = m.free[1:]
			m.handOn(at, n)
		case len(m.taken) > 0:
			n := m.taken[0]
			m.taken = m.taken[1:]
			held, ok := m.locks[n]
			if !ok || held.Kind == lockcluster.KindDelayed {
				continue
			}
			for _, t := range slices.Clone(m.tickets) {
				if t.at >= 0 && t.name(t.at) == n && t.owner().Same(held.Owner) && t.owner().Same(m.locks[n].Owner) {
					m.tickets[t.number-1].at = -1
					m.forget(n)
					m.goOn(at, t.number)
				}
			}
			m.suspects = append(m.suspects, suspect{ns: n.ns, owner: held.Owner})
		case len(m.suspects) > 0:
			s := m.suspects[0]
			m.suspects = m.suspects[1:]
			if m.on(lockcluster.FeatureDeadlocks) {
				m.endCycles(at, s)
			}
		default:
			return
		}
	}
}

// handOn gives a free lock to the next in its queue.
func (m *Model) handOn(at Position, n name) {
	for {
		queue := m.queue(n)
		_, kept := m.kept[n]
		if _, held := m.locks[n]; held || kept || m.reserved[n] != 0 || len(queue) == 0 {
			return
		}
		t := &m.tickets[queue[0]-1]
		if m.underMaintenance(t.Locks[t.at].Key) {
			return
		}
		t.at = -1
		m.served[n] = append(slices.Clone(m.served[n]), t.number)
		m.reserved[n] = t.number
		m.goOn(at, t.number)
		m.forget(n)
	}
}

// end ends a waiting request.
func (m *Model) end(at Position, number uint64, res lockcluster.Result) {
	t := &m.tickets[number-1]
	if t.at >= 0 {
		n := t.name(t.at)
		t.at = -1
		m.forget(n)
		m.lookAt(n)
	}
	for i := range t.Locks {
		m.unreserve(t.name(i), number)
	}
	m.version++
	t.lease, t.heartbeat, t.result = 0, 0, res
	t.result.Index, t.result.Ticket = at.Index, number
	switch res.Status {
	case lockcluster.StatusGranted:
	case lockcluster.StatusTimedOut:
		m.ticketEvents(lockcluster.EventQueueTimeout, t)
	case lockcluster.StatusDeadlock:
		m.ticketEvents(lockcluster.EventDeadlock, t)
	default:
		m.ticketEvents(lockcluster.EventQueueCancelled, t)
	}
}

// cancelWhere cancels the waiting requests for which f is true, the oldest first.
func (m *Model) cancelWhere(at Position, f func(*ticket) bool) {
	for i := range m.tickets {
		if m.tickets[i].at >= 0 && f(&m.tickets[i]) {
			m.end(at, m.tickets[i].number, lockcluster.Result{Status: lockcluster.StatusCancelled})
		}
	}
}

// endCycles cancels requests until s leads to no cycle of requests that wait for each other.
func (m *Model) endCycles(at Position, s suspect) {
	for {
		var cycle []uint64
		var harmless []uint64
		if s.number != 0 {
			if m.tickets[s.number-1].at >= 0 {
				cycle = m.cycleFrom(nil, s.number, &harmless)
			}
		} else {
			for _, number := range m.waitsOf(s.ns, s.owner) {
				if cycle == nil {
					cycle = m.cycleFrom(nil, number, &harmless)
				}
			}
		}
		if cycle == nil {
			return
		}
		priority := func(number uint64) lockcluster.Priority { return m.tickets[number-1].Locks[0].Priority }
		victim := slices.Max(cycle)
		switch lockcluster.DeadlockPolicy(m.settings[lockcluster.DeadlockPolicySetting]) {
		case lockcluster.DeadlockOldest:
			victim = slices.Min(cycle)
		case lockcluster.DeadlockLowestPriority:
			victim = slices.MaxFunc(cycle, func(a, b uint64) int { return cmp.Or(cmp.Compare(priority(b), priority(a)), cmp.Compare(a, b)) })
		}
		m.end(at, victim, lockcluster.Result{Status: lockcluster.StatusDeadlock})
	}
}

// waitsOf returns the waiting requests of an owner, the oldest first.
func (m *Model) waitsOf(ns string, owner lockcluster.Owner) (numbers []uint64) {
	for _, t := range m.tickets {
		if t.at >= 0 && t.ns == ns && t.owner().Same(owner) {
			numbers = append(numbers, t.number)
		}
	}
	return numbers
}

// cycleFrom returns the first cycle that is found by going from each request to the oldest one
// that must end before it, then to the next.
func (m *Model) cycleFrom(path []uint64, number uint64, harmless *[]uint64) []uint64 {
	if i := slices.Index(path, number); i >= 0 {
		return path[i:]
	}
	if slices.Contains(*harmless, number) {
		return nil
	}
	t := m.tickets[number-1]
	n := t.name(t.at)
	var blockers []uint64
	if held, ok := m.locks[n]; ok && held.Kind != lockcluster.KindDelayed {
		blockers = m.waitsOf(n.ns, held.Owner)
	} else if !ok && m.reserved[n] != 0 {
		blockers = []uint64{m.reserved[n]}
	}
	for _, next := range blockers {
		if cycle := m.cycleFrom(append(slices.Clone(path), number), next, harmless); cycle != nil {
			return cycle
		}
	}
	*harmless = append(*harmless, number)
	return nil
}

func (m *Model) cancelWait(at Position, r lockcluster.CancelWait) lockcluster.Result {
	if r.Ticket > uint64(len(m.tickets)) || m.tickets[r.Ticket-1].ns != r.Namespace {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	t := &m.tickets[r.Ticket-1]
	switch {
	case r.Owner != nil && !r.Owner.Same(t.owner()):
		return lockcluster.Result{Status: lockcluster.StatusNotHolder}
	case t.at >= 0:
		m.end(at, t.number, lockcluster.Result{Status: lockcluster.StatusCancelled})
		return lockcluster.Result{Status: lockcluster.StatusCancelled, Ticket: t.number}
	case at.Level >= command.LevelReacquire:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	res := lockcluster.Result{Status: lockcluster.StatusReleased}
	for _, one := range t.result.Results {
		if one.Status != lockcluster.StatusGranted {
			continue
		}
		if held := m.Lock(t.ns, one.Lock.Key.Text()); held != nil && held.Token == one.Token {
			m.drop(held, lockcluster.EventReleased)
			held.Value = nil
			res.Locks = append(res.Locks, *held)
		}
	}
	if len(res.Locks) == 0 {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	return res
}
