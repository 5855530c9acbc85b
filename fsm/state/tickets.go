package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

const (
	// waitingBytesMax bounds what the waiting requests bring, stored values included. One request
	// may have it all, and must fit into a frame of a snapshot.
	waitingBytesMax = 128 << 20
	// endedMax and endedBytesMax bound the tickets that are kept after their end, for callers that ask later.
	endedMax      = 100_000
	endedBytesMax = 64 << 20
)

// ticket is a request for locks that waits. A stored one that has not ended stands in a queue.
type ticket struct {
	ns     string
	number uint64
	rec    *statepb.TicketRecord
	locks  []lockcluster.Acquire // in the order of the key texts
	sender *lockcluster.Origin   // nil: not known, or the request has ended
	stands bool
}

// EndedTicket says how a waiting request has ended.
type EndedTicket struct {
	Namespace string
	Number    uint64
	Result    lockcluster.Result
	Priority  lockcluster.Priority
	Waited    time.Duration // by the wall clocks of the leaders
}

// Ended returns the waiting requests that the entry has ended.
func (a *Applier) Ended() []EndedTicket { return a.ended }

func (t *ticket) name(i int) recordName { return recordName{t.ns, t.locks[i].Key.Text()} }

// ticket reads one that must be there and wait.
func (a *Applier) ticket(ns string, number uint64) *ticket {
	t := a.readTicket(ns, number)
	if t == nil || !t.stands {
		panic("queue with a ticket that does not wait")
	}
	return t
}

// readTicket returns a ticket, nil if there is none, and counts what that costs: it may have brought large values.
func (a *Applier) readTicket(ns string, number uint64) *ticket {
	t := readTicket(a.tx, ns, number)
	if t != nil {
		a.charge(1, int(sizeOf(t.rec.GetRequests()))) // at most waitingBytesMax
	}
	return t
}

// readTicket returns nil if there is no such ticket.
func readTicket(r Reader, ns string, number uint64) *ticket {
	t := &ticket{ns: ns, number: number, rec: &statepb.TicketRecord{}}
	if !get(r, ticketKey(ns, number), t.rec) {
		return nil
	}
	t.stands = len(t.rec.GetResult()) == 0
	for i, b := range t.rec.GetRequests() {
		c, err := command.DecodeCommand(b)
		if i == 0 {
			t.sender = c.Origin
		}
		acquire, ok := c.Request.(lockcluster.Acquire)
		if err != nil || !ok {
			panic(fmt.Sprintf("request of ticket %d: %v", number, err))
		}
		t.locks = append(t.locks, acquire)
	}
	return t
}

func encodeRequests(locks []lockcluster.Acquire) [][]byte {
	encoded := make([][]byte, len(locks))
	for i := range locks {
		b, err := command.EncodeCommand(lockcluster.RequestID{}, locks[i])
		if err != nil {
			panic(fmt.Sprintf("encode a waiting request: %v", err))
		}
		encoded[i] = b
	}
	return encoded
}

func sizeOf(requests [][]byte) (n uint64) {
	for _, b := range requests {
		n += uint64(len(b))
	}
	return n
}

// refuse is the answer to what the present state forbids.
func refuse(format string, args ...any) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusRefused, Text: fmt.Sprintf(format, args...)}
}

// AcquireBatch implements [command.Rules].
func (a rules) AcquireBatch(r lockcluster.AcquireBatch) lockcluster.Result {
	ns := r.Locks[0].Key.Namespace
	if r.Session != "" {
		if res, ok := a.roomInSession(ns, r.Session, len(r.Locks)); !ok {
			return res
		}
	}
	t := &ticket{ns: ns, rec: &statepb.TicketRecord{Session: []byte(r.Session), Reason: []byte(r.Reason)}}
	t.locks = slices.SortedFunc(slices.Values(r.Locks), func(l, m lockcluster.Acquire) int { return strings.Compare(l.Key.Text(), m.Key.Text()) })
	for i := range t.locks {
		if t.locks[i].Priority == 0 {
			t.locks[i].Priority = lockcluster.PriorityNormal
		}
	}
	if conflict := a.hostConflict(t); conflict != nil {
		return *conflict
	}
	holders := a.holdersFor(t, r.Wait)
	switch {
	case len(holders) == 0:
		return a.takeAll(t)
	case !r.Wait:
		return explained(lockcluster.Result{Status: lockcluster.StatusHeld, Lock: &holders[0], Token: holders[0].Token, Locks: holders})
	}
	return a.wait(t, r.Timeout, r.Heartbeat)
}

// holdersFor returns the locks that keep t from having its own, without stored values.
func (a *Applier) holdersFor(t *ticket, waits bool) (holders []lockcluster.Lock) {
	for i := range t.locks {
		if held := a.holderFor(&t.locks[i], waits); held != nil {
			held.Value = nil
			holders = append(holders, *held)
		}
	}
	return holders
}

// holderFor returns the lock that keeps its key from r, nil if r can have it.
func (a *Applier) holderFor(r *lockcluster.Acquire, waits bool) *lockcluster.Lock {
	held := GetLock(a.tx, r.Key.Namespace, r.Key.Text())
	if held == nil {
		return a.blocker(&r.Key, &r.Owner, waits)
	}
	if !held.Kind.Blocked() && held.Owner.Same(r.Owner) {
		return nil
	}
	return held
}

// hostConflict returns the answer to a batch with a repository that is known from another host.
func (a *Applier) hostConflict(t *ticket) *lockcluster.Result {
	for i := range t.locks {
		l := &t.locks[i]
		other := a.otherHost(t.ns, l.Key.Repo, l.Owner.Host)
		if other == "" {
			continue
		}
		if held := GetLock(a.tx, t.ns, l.Key.Text()); held != nil && l.Owner.ID != "" && held.Owner.Same(l.Owner) {
			continue // as [Applier.acquire] does
		}
		res := hostConflict(t.ns, l, other)
		return &res
	}
	return nil
}

// takeAll grants the locks of t, which its owner can have.
func (a *Applier) takeAll(t *ticket) lockcluster.Result {
	res := lockcluster.Result{Status: lockcluster.StatusGranted, Ticket: t.number}
	for i := range t.locks {
		one := a.acquire(t.locks[i], terms{renews: true, lasts: true, session: string(t.rec.GetSession()), reason: string(t.rec.GetReason()), ticket: t.number})
		if one.Status != lockcluster.StatusGranted && one.Status != lockcluster.StatusAlreadyHeld {
			panic(fmt.Sprintf("lock %d of a batch that can have all: %s", i, one.Status))
		}
		one.Index = a.env.Index
		res.Results = append(res.Results, WithoutValues(one))
	}
	res.Lock, res.Token = res.Results[0].Lock, res.Results[0].Token
	return res
}

// wait gives t a ticket and a place in a queue. The answer is that of the ticket if it has
// ended at once.
func (a *Applier) wait(t *ticket, timeout, heartbeat time.Duration) lockcluster.Result {
	meta := a.waitMeta()
	t.rec.Requests = encodeRequests(t.locks)
	if o := a.origin; o != nil && o.Token != 0 {
		t.rec.Requests[0] = command.WithOrigin(t.rec.Requests[0], &lockcluster.Origin{User: o.User, Token: o.Token})
	}
	size := sizeOf(t.rec.Requests)
	switch {
	case meta.Waiting+uint64(len(t.locks)) > lockcluster.WaitersMax:
		return refuse("requests wait for %d locks already in this cluster: try again later", meta.Waiting)
	case meta.WaitingBytes+size > waitingBytesMax:
		return refuse("the requests that wait already bring %d MiB: try again later, or without stored values", meta.WaitingBytes>>20)
	case a.longestQueue(t) >= lockcluster.QueueLengthMax:
		return refuse("%d requests wait already for one of these locks: try again later", lockcluster.QueueLengthMax)
	}
	meta.LastTicket++
	meta.Waiting += uint64(len(t.locks))
	meta.WaitingBytes += size
	t.number, t.rec.SinceUnixMs, t.rec.TimeoutNs = meta.LastTicket, a.env.Now.UnixMilli(), int64(timeout)
	if len(t.rec.Session) > 0 {
		a.putSessionItem(t.ns, string(t.rec.Session), ticketItem(t.number), len(t.locks))
	}
	if timeout > 0 {
		a.arm(lockcluster.RecordTicket, t.ns, numberText(t.number), timeout)
	}
	if heartbeat > 0 && a.env.Level >= command.LevelReplicas {
		a.arm(lockcluster.RecordHeartbeat, t.ns, numberText(t.number), heartbeat)
	}
	a.noteTicket(lockcluster.EventQueued, t, string(t.rec.Reason))
	if len(t.locks) == 1 {
		a.join(t, 0)
	} else {
		a.advance(t)
	}
	a.later()
	a.asking = t.number
	a.handOff() // the end of a deadlock may have made its locks free
	a.asking = 0
	// Not from the state, where those that have ended after it may have left no room for it.
	if i := slices.IndexFunc(a.ended, func(e EndedTicket) bool { return e.Number == t.number }); i >= 0 {
		return a.ended[i].Result
	}
	res := lockcluster.Result{Status: lockcluster.StatusWaiting, Ticket: t.number, Locks: a.holdersFor(t, true)}
	if len(res.Locks) > 0 { // none if the owner's own batch keeps it
		res.Lock, res.Token = &res.Locks[0], res.Locks[0].Token
	}
	return res
}

func (a *Applier) longestQueue(t *ticket) (n uint64) {
	for i := range t.locks {
		var q statepb.QueueRecord
		get(a.tx, queueKey(t.ns, t.name(i).text), &q)
		n = max(n, q.GetWaiting())
	}
	return n
}

// grantTicket grants the locks of t, which stands in no queue. Its owner can have them all.
func (a *Applier) grantTicket(t *ticket) {
	if t.sender != nil {
		if why := denied(senderOf(a.tx, t.sender.User), t.sender, t.locks[0]); why != "" {
			a.end(t, lockcluster.Result{Status: lockcluster.StatusCancelled, Text: why})
			return
		}
	}
	if conflict := a.hostConflict(t); conflict != nil {
		a.end(t, *conflict)
		return
	}
	if len(t.locks) > 1 {
		for i := range t.locks {
			a.changeQueue(t.name(i), func(q *statepb.QueueRecord) {
				if q.Reserved == t.number {
					q.Reserved = 0
				}
			})
		}
	}
	a.end(t, a.takeAll(t))
}

// waitsOf returns the waiting requests of an owner, the oldest first.
func (a *Applier) waitsOf(ns string, owner *lockcluster.Owner) []wait {
	return a.waitsUnder(ownerPrefix(ns, owner), ns, owner)
}

// waitsFor returns those that wait for one lock.
func (a *Applier) waitsFor(name recordName, owner *lockcluster.Owner) []wait {
	return a.waitsUnder(ownerPrefix(name.ns, owner)+sized(name.text), name.ns, owner)
}

func (a *Applier) waitsUnder(prefix, ns string, owner *lockcluster.Owner) (waits []wait) {
	skip := len(ownerPrefix(ns, owner))
	a.tx.Scan(prefix, "", func(key string, host []byte) bool {
		a.charge(1, 0)
		if owner.ID != "" || string(host) == owner.Host || len(host) == 0 || owner.Host == "" { // as [lockcluster.Owner.Same]
			text, number := splitSized(key[skip:])
			waits = append(waits, wait{binary.BigEndian.Uint64([]byte(number)), text})
		}
		return true
	})
	slices.SortFunc(waits, func(v, w wait) int { return cmp.Compare(v.number, w.number) })
	return waits
}

// end ends a waiting request with res, and keeps that for a while.
func (a *Applier) end(t *ticket, res lockcluster.Result) {
	if t.stands {
		a.leave(t, nil)
		a.lookAt(t.name(int(t.rec.GetAt())))
	}
	a.unreserve(t, 0)
	if len(t.rec.Session) > 0 {
		a.deleteSessionItem(t.ns, string(t.rec.Session), ticketItem(t.number), len(t.locks))
	}
	if t.rec.GetTimeoutNs() > 0 {
		a.disarm(lockcluster.RecordTicket, t.ns, numberText(t.number))
	}
	if heartbeatOf(a.tx, t.ns, t.number) > 0 {
		a.disarm(lockcluster.RecordHeartbeat, t.ns, numberText(t.number))
	}
	meta := a.waitMeta()
	meta.Waiting -= uint64(len(t.locks))
	meta.WaitingBytes -= sizeOf(t.rec.Requests)
	for i := range t.locks {
		t.locks[i].Value = nil
	}
	res.Index, res.Ticket = a.env.Index, t.number
	encoded, err := command.AppendResult(nil, &res)
	if err != nil {
		panic(fmt.Sprintf("encode the end of a ticket: %v", err))
	}
	t.rec.Requests, t.rec.Result = encodeRequests(t.locks), encoded
	rec := encode(t.rec)
	a.tx.Put(ticketKey(t.ns, t.number), rec)
	meta.EndedOrder++
	meta.Ended++
	meta.EndedBytes += uint64(len(rec))
	a.tx.Put(endedKey(meta.EndedOrder), []byte(ticketKey(t.ns, t.number)))
	a.ended = append(a.ended, EndedTicket{t.ns, t.number, res, t.locks[0].Priority, a.env.Now.Sub(millis(t.rec.GetSinceUnixMs()))})
	if res.Status != lockcluster.StatusGranted {
		a.noteTicket(endEvent(res.Status), t, cmp.Or(string(res.Code), res.Text)) // events are state, and the text of a code is not
	}
	for meta.Ended > endedMax || meta.EndedBytes > endedBytesMax && meta.Ended > 1 {
		order, key := a.oldest(tableEnded)
		old, _ := a.tx.Get(string(key))
		meta.EndedBytes -= uint64(len(old))
		a.tx.Delete(order)
		a.tx.Delete(string(key))
		meta.Ended--
	}
}

// endEvent returns the event of a waiting request that did not get its locks.
func endEvent(s lockcluster.Status) lockcluster.EventType {
	switch s {
	case lockcluster.StatusTimedOut:
		return lockcluster.EventQueueTimeout
	case lockcluster.StatusDeadlock:
		return lockcluster.EventDeadlock
	}
	return lockcluster.EventQueueCancelled
}

// result returns how t has ended.
func (t *ticket) result() lockcluster.Result {
	res, err := command.DecodeResult(t.rec.GetResult())
	if err != nil {
		panic(fmt.Sprintf("end of ticket %d: %v", t.number, err))
	}
	return res
}

// cancel ends a waiting request without its locks.
func (a *Applier) cancel(t *ticket, status lockcluster.Status, why string) lockcluster.Result {
	a.end(t, lockcluster.Result{Status: status, Text: why})
	return lockcluster.Result{Status: status, Text: why, Ticket: t.number}
}

// CancelWait implements [command.Rules].
func (a rules) CancelWait(r lockcluster.CancelWait) lockcluster.Result {
	t := a.readTicket(r.Namespace, r.Ticket)
	switch {
	case t == nil:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case r.Owner != nil && !r.Owner.Same(t.locks[0].Owner):
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Text: "the ticket is another owner's"}
	case t.stands:
		return a.cancel(t, lockcluster.StatusCancelled, "it was given up")
	case a.env.Level >= command.LevelReacquire:
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: "the request does not wait any more"}
	}
	res := lockcluster.Result{Status: lockcluster.StatusReleased}
	for _, one := range t.result().Results {
		if one.Status != lockcluster.StatusGranted {
			continue // its owner had it before
		}
		if held := GetLock(a.tx, r.Namespace, one.Lock.Key.Text()); held != nil && held.Token == one.Token {
			a.release(held, lockcluster.EventReleased, "")
			held.Value = nil
			res.Locks = append(res.Locks, *held)
		}
	}
	if len(res.Locks) == 0 {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	return res
}

// cancelAll ends every waiting request of a namespace.
func (a *Applier) cancelAll(ns, why string) {
	for _, s := range waitsIn(a.tx, inNamespace(tableOwnerTicket, ns, "")) {
		a.cancel(a.ticket(s.ns, s.ticket), lockcluster.StatusCancelled, why)
	}
}

// cancelDenied ends the waiting requests that a user may not make any more.
func (a *Applier) cancelDenied(user string) {
	if a.meta.Queues == 0 {
		return
	}
	sender := senderOf(a.tx, user)
	for _, s := range waitsIn(a.tx, string(rune(tableOwnerTicket))) {
		t := a.ticket(s.ns, s.ticket)
		if t.sender == nil || t.sender.User != user {
			continue
		}
		if why := denied(sender, t.sender, t.locks[0]); why != "" {
			a.cancel(t, lockcluster.StatusCancelled, why)
		}
	}
}

// suspectAll has every waiting request looked at.
func (a *Applier) suspectAll() {
	for _, s := range waitsIn(a.tx, string(rune(tableOwnerTicket))) {
		a.suspect(s)
	}
}

// waitsIn returns the waiting requests under a prefix of [tableOwnerTicket], the oldest first.
func waitsIn(r Reader, prefix string) (all []suspect) {
	r.Scan(prefix, "", func(key string, _ []byte) bool {
		ns, _, _ := strings.Cut(key[1:], "\x00")
		all = append(all, suspect{ns: ns, ticket: binary.BigEndian.Uint64([]byte(key[len(key)-8:]))})
		return true
	})
	slices.SortFunc(all, func(s, t suspect) int { return cmp.Compare(s.ticket, t.ticket) })
	return all
}

// cancelPull ends the waiting requests of a pull request that is closed.
func (a *Applier) cancelPull(r *lockcluster.ReleaseByPull) {
	if a.meta.Queues == 0 || a.routed != nil {
		return
	}
	owner := lockcluster.Owner{Host: r.Host, Repo: r.Repo, Pull: r.Pull}
	for _, w := range a.waitsOf(r.Namespace, &owner) {
		a.cancel(a.ticket(r.Namespace, w.number), lockcluster.StatusCancelled, "the pull request was unlocked")
	}
}

// GetTicket returns a request that waits, or has waited; nil if it is not known any more. Its
// Position is not filled, see [Queue].
func GetTicket(r Reader, ns string, number uint64) *lockcluster.Ticket {
	t := readTicket(r, ns, number)
	if t == nil {
		return nil
	}
	return t.view()
}

func (t *ticket) view() *lockcluster.Ticket {
	first := &t.locks[0]
	out := &lockcluster.Ticket{
		Number: t.number, Namespace: t.ns, Owner: first.Owner, User: first.User, Priority: first.Priority, Session: string(t.rec.GetSession()),
		Reason: string(t.rec.GetReason()), Since: millis(t.rec.GetSinceUnixMs()),
	}
	for i := range t.locks {
		out.Keys = append(out.Keys, t.locks[i].Key)
	}
	if t.stands {
		out.WaitsFor = t.name(int(t.rec.GetAt())).text
	} else {
		out.Result = t.result()
	}
	return out
}

// Queue returns the requests that wait for a lock, in the order in which they would get it as
// things are now, at most limit (0: all). The first is the ticket for which the lock is reserved, if it is.
func Queue(r Reader, ns, text string, limit int) []lockcluster.Ticket {
	name := recordName{ns, text}
	var q statepb.QueueRecord
	if !get(r, queueKey(ns, text), &q) {
		return nil
	}
	var places []place
	if q.GetReserved() != 0 {
		places = append(places, place{number: q.GetReserved(), level: uint64(lockcluster.PriorityCritical) + 1})
	}
	for p := lockcluster.PriorityCritical; p >= lockcluster.PriorityLow; p-- {
		r.Scan(waiterPrefix(name)+string(rune(p)), "", func(key string, _ []byte) bool {
			places = append(places, placeFrom(key, p, &q))
			return true
		})
	}
	slices.SortFunc(places, func(a, b place) int {
		return cmp.Or(cmp.Compare(b.level, a.level), cmp.Compare(a.number, b.number))
	})
	if limit > 0 && len(places) > limit {
		places = places[:limit]
	}
	queue := make([]lockcluster.Ticket, 0, len(places))
	for i, p := range places {
		t := readTicket(r, ns, p.number).view()
		t.Position = i + 1
		queue = append(queue, *t)
	}
	return queue
}

// Position returns the place of a ticket in the queue in which it stands, from 1; 0 if it stands in none.
func Position(r Reader, ns string, ticket uint64) int {
	t := readTicket(r, ns, ticket)
	if t == nil || !t.stands {
		return 0
	}
	name := t.name(int(t.rec.GetAt()))
	var q statepb.QueueRecord
	get(r, queueKey(name.ns, name.text), &q)
	own := place{ticket, levelOf(&q, t.locks[0].Priority, ticket)}
	position := 1
	if q.GetReserved() != 0 {
		position++
	}
	for p := lockcluster.PriorityCritical; p >= lockcluster.PriorityLow; p-- {
		r.Scan(waiterPrefix(name)+string(rune(p)), "", func(key string, _ []byte) bool {
			before := placeFrom(key, p, &q).before(own)
			if before {
				position++
			}
			return before // those that come later in this list come after it, too
		})
	}
	return position
}

// Queues calls yield for each lock of a namespace for which requests wait or that is reserved,
// by key text beginning with from, with the number of those that wait, until it returns false.
func Queues(r Reader, ns, from string, yield func(text string, waiting int) bool) {
	table := inNamespace(tableQueue, ns, "")
	r.Scan(table, table+from, func(key string, value []byte) bool {
		var q statepb.QueueRecord
		decode(key, value, &q)
		return yield(key[len(table):], int(q.GetWaiting())) // at most lockcluster.QueueLengthMax
	})
}
