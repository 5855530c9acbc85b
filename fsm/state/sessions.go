package state

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// OpenSession implements [command.Rules].
func (a rules) OpenSession(r lockcluster.OpenSession) lockcluster.Result {
	var rec statepb.SessionRecord
	key := sessionKey(r.Namespace, r.Session)
	if !get(a.tx, key, &rec) {
		if a.waitMeta().Sessions >= lockcluster.SessionsMax {
			return refuse("this cluster has %d sessions already: close some, or wait until they expire", lockcluster.SessionsMax)
		}
		a.waitMeta().Sessions++
		rec.OpenedUnixMs = a.env.Now.UnixMilli()
	}
	rec.Name, rec.TtlNs, rec.LockDelayNs = []byte(r.Name), int64(r.TTL), int64(r.LockDelay)
	a.tx.Put(key, encode(&rec))
	a.arm(lockcluster.RecordSession, r.Namespace, r.Session, r.TTL)
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// KeepAlive implements [command.Rules].
func (a rules) KeepAlive(r lockcluster.KeepAlive) lockcluster.Result {
	if r.Ticket != 0 {
		return a.heartbeat(r.Namespace, r.Ticket)
	}
	session := GetSession(a.tx, r.Namespace, r.Session)
	if session == nil {
		return noSession(r.Session)
	}
	a.arm(lockcluster.RecordSession, r.Namespace, r.Session, session.TTL)
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

func noSession(id string) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: fmt.Sprintf("there is no session %s, or it has expired: open another", id)}
}

// CloseSession implements [command.Rules].
func (a rules) CloseSession(r lockcluster.CloseSession) lockcluster.Result {
	session := GetSession(a.tx, r.Namespace, r.Session)
	if session == nil {
		return noSession(r.Session)
	}
	return lockcluster.Result{Status: lockcluster.StatusReleased, Locks: a.endSession(session, false)}
}

// endSession ends a session with all that belongs to it, and returns its locks as they were.
func (a *Applier) endSession(s *lockcluster.Session, expired bool) []lockcluster.Lock {
	prefix := sessionItemPrefix(s.Namespace, s.ID)
	var items []string
	a.tx.Scan(prefix, "", func(key string, _ []byte) bool {
		items = append(items, key[len(prefix):])
		return true
	})
	var locks []lockcluster.Lock
	for _, item := range items {
		if item[0] == 't' {
			t := a.ticket(s.Namespace, binary.BigEndian.Uint64([]byte(item[1:])))
			a.cancel(t, lockcluster.StatusCancelled, "its session has ended")
			continue
		}
		held := GetLock(a.tx, s.Namespace, item[1:])
		if held == nil {
			panic("lock of a session is gone")
		}
		was := *held
		was.Value = nil
		locks = append(locks, was)
		switch {
		case !expired:
			a.release(held, lockcluster.EventReleased, "")
		case s.LockDelay == 0:
			a.release(held, lockcluster.EventExpired, "its session has expired")
		default:
			a.delay(held, s)
		}
	}
	a.tx.Delete(sessionKey(s.Namespace, s.ID))
	a.disarm(lockcluster.RecordSession, s.Namespace, s.ID)
	a.waitMeta().Sessions--
	if expired {
		a.note(&lockcluster.Event{Type: lockcluster.EventSessionExpired, Namespace: s.Namespace, Session: s.ID, Reason: s.Name})
	}
	return locks
}

// delay blocks a lock whose session has expired, for the lock-delay.
func (a *Applier) delay(held *lockcluster.Lock, s *lockcluster.Session) {
	ns, text := held.Key.Namespace, held.Key.Text()
	a.deleteSessionItem(ns, s.ID, lockItem(text), 1)
	held.Kind, held.Session, held.TTL = lockcluster.KindDelayed, "", s.LockDelay
	held.RenewedAt, held.Revision = a.env.Now, a.env.Index
	held.Reason = "its session has expired; it is free after the lock-delay"
	held.LeaseEpoch = a.arm(lockcluster.RecordLock, ns, text, s.LockDelay)
	a.putAgain(held)
}

// moveToSession makes a lock end with another session, or with none.
func (a *Applier) moveToSession(held *lockcluster.Lock, session string) {
	ns, text := held.Key.Namespace, held.Key.Text()
	if a.inSession(held) {
		a.deleteSessionItem(ns, held.Session, lockItem(text), 1)
	}
	held.Session, held.Revision = session, a.env.Index
	a.putAgain(held)
	if a.inSession(held) {
		a.putSessionItem(ns, session, lockItem(text), 1)
	}
}

// roomInSession returns the refusal of n more locks that would end with a session, and whether there is room.
func (a *Applier) roomInSession(ns, session string, n int) (lockcluster.Result, bool) {
	var rec statepb.SessionRecord
	if !get(a.tx, sessionKey(ns, session), &rec) {
		return noSession(session), false
	}
	if rec.GetItems()+uint64(n) > lockcluster.SessionItemsMax { // n is small
		return refuse("session %s has or waits for %d locks, at most %d are allowed: release some, or open another session", session, rec.GetItems(), lockcluster.SessionItemsMax), false
	}
	return lockcluster.Result{}, true
}

// putSessionItem notes what ends with a session: a lock, or a request that waits for n locks.
func (a *Applier) putSessionItem(ns, session, item string, n int) {
	a.tx.Put(sessionItemPrefix(ns, session)+item, nil)
	a.countSessionItem(ns, session, int64(n))
}

func (a *Applier) deleteSessionItem(ns, session, item string, n int) {
	a.tx.Delete(sessionItemPrefix(ns, session) + item)
	a.countSessionItem(ns, session, -int64(n))
}

func (a *Applier) countSessionItem(ns, session string, delta int64) {
	var rec statepb.SessionRecord
	key := sessionKey(ns, session)
	if !get(a.tx, key, &rec) {
		panic("session is gone before what belongs to it")
	}
	rec.Items = uint64(int64(rec.Items) + delta) // a count
	a.tx.Put(key, encode(&rec))
}

// GetSession returns a session, nil if there is none.
func GetSession(r Reader, ns, id string) *lockcluster.Session {
	var rec statepb.SessionRecord
	if !get(r, sessionKey(ns, id), &rec) {
		return nil
	}
	return sessionFrom(ns, id, &rec)
}

// Sessions calls yield for each session of a namespace, by id, until it returns false.
func Sessions(r Reader, ns string, yield func(*lockcluster.Session) bool) {
	table := inNamespace(tableSession, ns, "")
	r.Scan(table, "", func(key string, value []byte) bool {
		var rec statepb.SessionRecord
		decode(key, value, &rec)
		return yield(sessionFrom(ns, key[len(table):], &rec))
	})
}

func sessionFrom(ns, id string, rec *statepb.SessionRecord) *lockcluster.Session {
	return &lockcluster.Session{
		Namespace: ns, ID: id, Name: string(rec.GetName()), TTL: time.Duration(rec.GetTtlNs()), LockDelay: time.Duration(rec.GetLockDelayNs()),
		OpenedAt: millis(rec.GetOpenedUnixMs()),
	}
}
