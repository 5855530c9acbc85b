package history

import (
	"bytes"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// manner says how a lock is taken.
type manner struct {
	renews          bool // a lease that the owner has already
	lasts           bool // a lock that the owner has already lasts as long as a new one
	session, reason string
	ticket          uint64
}

func (m *Model) acquire(at Position, r lockcluster.Acquire, how manner) lockcluster.Result {
	n := name{r.Key.Namespace, r.Key.Text()}
	held, isHeld := m.locks[n]
	if !isHeld {
		if by := m.keptFrom(r.Key, r.Owner, false); by != nil {
			return explained(lockcluster.Result{Status: lockcluster.StatusHeld, Lock: by})
		}
	}
	switch {
	case isHeld && (held.Kind == lockcluster.KindDelayed || !held.Owner.Same(r.Owner)):
		return lockcluster.Result{Status: lockcluster.StatusHeld, Lock: &held, Token: held.Token}
	case m.boundElsewhere(r) && (!isHeld || r.Owner.ID == ""):
		return lockcluster.Result{Status: lockcluster.StatusHostConflict}
	case isHeld:
		ended := how.lasts && held.Kind == lockcluster.KindLeased && r.TTL == 0
		if ended { // who asks for a lock without a lease has it longer than the lease
			held.Kind, held.TTL, held.LeaseEpoch, held.RenewedAt = lockcluster.KindHeld, 0, 0, time.Time{}
		}
		if ended || how.lasts && held.Session != "" && held.Session != how.session {
			if how.session == "" && r.TTL > 0 && at.Level >= command.LevelReacquire {
				held.Kind = lockcluster.KindLeased // renewed below
			}
			held.Session, held.Revision = how.session, at.Index
			m.setLock(n, &held)
		}
		switch {
		case how.renews && held.Kind == lockcluster.KindLeased && r.TTL > 0:
			m.renew(at, &held, r.TTL)
		case held.Kind == lockcluster.KindPull && held.Owner.Host == "" && r.Owner.Host != "":
			held.Owner.Host, held.Revision = r.Owner.Host, at.Index
			m.setLock(n, &held)
		}
		if how.ticket != 0 {
			m.lockEvent(lockcluster.EventQueuedAcquired, &held, how.ticket)
		}
		return lockcluster.Result{Status: lockcluster.StatusAlreadyHeld, Lock: &held, Token: held.Token}
	}
	lock := lockcluster.Lock{
		Key: r.Key, Kind: lockcluster.KindHeld, Owner: r.Owner, User: r.User, Priority: r.Priority,
		AcquiredAt: r.AcquiredAt, TTL: r.TTL, Revision: at.Index, Value: r.Value, Assignment: m.newAssignment(),
		Session: how.session, Reason: how.reason,
	}
	if lock.Priority == 0 {
		lock.Priority = lockcluster.PriorityNormal
	}
	if r.Owner.ID == "" {
		lock.Kind = lockcluster.KindPull
	}
	if lock.AcquiredAt.IsZero() {
		lock.AcquiredAt = at.Time
	}
	if r.TTL > 0 {
		lock.Kind, lock.RenewedAt, lock.LeaseEpoch = lockcluster.KindLeased, at.Time, m.nextLease()
	}
	lock.Token = m.nextToken()
	m.setLock(n, &lock)
	event := lockcluster.EventAcquired
	if how.ticket != 0 {
		event = lockcluster.EventQueuedAcquired
	}
	m.lockEvent(event, &lock, how.ticket)
	return lockcluster.Result{Status: lockcluster.StatusGranted, Lock: &lock, Token: lock.Token}
}

func (m *Model) renew(at Position, l *lockcluster.Lock, ttl time.Duration) {
	l.TTL, l.RenewedAt, l.Revision, l.LeaseEpoch = ttl, at.Time, at.Index, m.nextLease()
	m.setLock(name{l.Key.Namespace, l.Key.Text()}, l)
	m.lockEvent(lockcluster.EventExtended, l, 0)
}

// boundElsewhere reports whether the repository has locks from another host.
func (m *Model) boundElsewhere(r lockcluster.Acquire) bool {
	p := m.repos[name{r.Key.Namespace, r.Key.Repo}]
	return p != nil && r.Owner.Host != "" && len(p.hosts) > 0 && p.hosts[r.Owner.Host] == 0
}

func (m *Model) release(at Position, r lockcluster.Release) lockcluster.Result {
	held := m.Lock(r.Namespace, r.Text)
	switch {
	case held == nil:
		if kept, ok := m.kept[name{r.Namespace, r.Text}]; ok && r.Keep == 0 && matches(r.Guard, &kept) {
			m.endKeptFor(r.Namespace, kept.Owner)
		}
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case !matches(r.Guard, held):
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
	}
	m.drop(held, lockcluster.EventReleased)
	if r.Keep > 0 {
		m.keep(at, held, r.Keep)
	} else {
		m.endKeptFor(r.Namespace, held.Owner)
	}
	return lockcluster.Result{Status: lockcluster.StatusReleased, Lock: held, Token: held.Token}
}

func matches(g lockcluster.Guard, held *lockcluster.Lock) bool {
	return (g.Owner == nil || g.Owner.Same(held.Owner)) &&
		(g.Pull == 0 || held.Owner.ID == "" && held.Owner.Pull == g.Pull) &&
		(g.Token.IsZero() || g.Token == held.Token) &&
		(g.Revision == 0 || g.Revision == held.Revision)
}

func (m *Model) releaseByPull(at Position, r lockcluster.ReleaseByPull) lockcluster.Result {
	res := lockcluster.Result{Status: lockcluster.StatusReleased}
	for _, l := range m.ListRepo(r.Namespace, r.Repo) {
		o := l.Owner
		if l.Kind != lockcluster.KindPull || o.Pull != r.Pull || r.Host != "" && o.Host != "" && o.Host != r.Host || m.elsewhere(&l) ||
			r.MaxToken != (lockcluster.Token{}) && r.MaxToken.Less(l.Token) {
			continue
		}
		m.drop(&l, lockcluster.EventReleased)
		res.Locks = append(res.Locks, l)
	}
	owner := lockcluster.Owner{Host: r.Host, Repo: r.Repo, Pull: r.Pull}
	m.endKeptFor(r.Namespace, owner)
	if m.routed == nil {
		m.cancelWhere(at, func(t *ticket) bool { return t.ns == r.Namespace && t.owner().Same(owner) })
	}
	return res
}

func (m *Model) lockCommand(at Position, r lockcluster.LockCommand) lockcluster.Result {
	n := name{r.Namespace, r.Name}
	if held, ok := m.commands[n]; ok {
		status := lockcluster.StatusHeld
		if bytes.Equal(held.Value, r.Value) {
			status = lockcluster.StatusAlreadyHeld
		}
		return lockcluster.Result{Status: status, CommandLock: &held, Token: held.Token}
	}
	when := r.LockedAt
	if when.IsZero() {
		when = at.Time
	}
	c := lockcluster.CommandLock{
		Namespace: r.Namespace, Name: r.Name, LockedAt: when.Truncate(time.Second).UTC(),
		Token: m.nextToken(), Revision: at.Index, Value: r.Value, Assignment: m.newAssignment(),
	}
	m.setCommand(n, &c)
	return lockcluster.Result{Status: lockcluster.StatusGranted, CommandLock: &c, Token: c.Token}
}

func (m *Model) unlockCommand(r lockcluster.UnlockCommand) lockcluster.Result {
	n := name{r.Namespace, r.Name}
	held, ok := m.commands[n]
	switch {
	case !ok:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case r.Revision != 0 && r.Revision != held.Revision, !r.Token.IsZero() && r.Token != held.Token:
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, CommandLock: &held, Token: held.Token}
	}
	m.setCommand(n, nil)
	return lockcluster.Result{Status: lockcluster.StatusReleased, CommandLock: &held, Token: held.Token}
}

func (m *Model) putDocument(at Position, r lockcluster.PutDocument) lockcluster.Result {
	n := name{r.Namespace, r.Key}
	old := m.Document(r.Namespace, r.Key)
	if r.Condition == lockcluster.PutIfAbsent && old != nil || r.Condition == lockcluster.PutIfPresent && old == nil ||
		r.Revision != 0 && m.Revision(r.Namespace, lockcluster.RecordDocument, r.Key) != r.Revision {
		return lockcluster.Result{Status: lockcluster.StatusNotStored, Document: old}
	}
	d := lockcluster.Document{Namespace: r.Namespace, Key: r.Key, Value: r.Value, Revision: at.Index, Assignment: m.newAssignment()}
	if old != nil {
		d.Assignment = old.Assignment
	}
	switch {
	case r.KeepTTL && old != nil:
		d.TTL, d.LeaseEpoch, d.ArmedAt = old.TTL, old.LeaseEpoch, old.ArmedAt
	case r.TTL > 0:
		d.TTL, d.LeaseEpoch, d.ArmedAt = r.TTL, m.nextLease(), at.Time
	}
	m.setDocument(n, &d)
	return lockcluster.Result{Status: lockcluster.StatusStored, Document: old}
}

func (m *Model) deleteDocument(r lockcluster.DeleteDocument) lockcluster.Result {
	old := m.Document(r.Namespace, r.Key)
	switch {
	case old == nil:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case r.Revision != 0 && r.Revision != old.Revision:
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Document: old}
	}
	m.setDocument(name{r.Namespace, r.Key}, nil)
	return lockcluster.Result{Status: lockcluster.StatusDeleted, Document: old}
}

func (m *Model) setTTL(at Position, r lockcluster.SetTTL) lockcluster.Result {
	old := m.Document(r.Namespace, r.Key)
	if old == nil {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	d := *old
	d.TTL, d.LeaseEpoch, d.ArmedAt, d.Revision = r.TTL, 0, time.Time{}, at.Index
	if r.TTL > 0 {
		d.LeaseEpoch, d.ArmedAt = m.nextLease(), at.Time
	}
	m.setDocument(name{r.Namespace, r.Key}, &d)
	if at.Level >= command.LevelWork {
		old.Value = nil
	}
	return lockcluster.Result{Status: lockcluster.StatusStored, Document: old}
}

func (m *Model) expire(at Position, r lockcluster.Expire) lockcluster.Result {
	n := name{r.Namespace, r.Key}
	if r.Kind >= lockcluster.RecordSession {
		if res, ok := m.expireWait(at, r); ok {
			return res
		}
	}
	if r.Term == at.Term && r.Kind == lockcluster.RecordLock {
		if l, ok := m.locks[n]; ok && l.TTL > 0 && l.LeaseEpoch == r.LeaseEpoch && m.MayExpire(n.ns, l.Assignment) {
			m.drop(&l, lockcluster.EventExpired)
			return lockcluster.Result{Status: lockcluster.StatusExpired, Lock: &l, Token: l.Token}
		}
	}
	if r.Term == at.Term && r.Kind == lockcluster.RecordDocument {
		if d, ok := m.documents[n]; ok && d.TTL > 0 && d.LeaseEpoch == r.LeaseEpoch && m.MayExpire(n.ns, d.Assignment) {
			m.setDocument(n, nil)
			return lockcluster.Result{Status: lockcluster.StatusExpired, Document: &d}
		}
	}
	return lockcluster.Result{Status: lockcluster.StatusIgnored}
}
