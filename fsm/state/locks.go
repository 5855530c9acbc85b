package state

import (
	"cmp"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// terms say how a lock is taken.
type terms struct {
	renews          bool // a lease that its owner has already is renewed
	lasts           bool // a lock that its owner has already lasts as long as one that is new
	session, reason string
	ticket          uint64 // of the request if it has waited
}

func (a *Applier) acquire(r lockcluster.Acquire, of terms) lockcluster.Result {
	ns, text := r.Key.Namespace, r.Key.Text()
	held := GetLock(a.tx, ns, text)
	if held == nil {
		if by := a.blocker(&r.Key, &r.Owner, false); by != nil {
			return explained(lockcluster.Result{Status: lockcluster.StatusHeld, Lock: by})
		}
	} else if held.Kind.Blocked() || !held.Owner.Same(r.Owner) {
		return lockcluster.Result{Status: lockcluster.StatusHeld, Lock: held, Token: held.Token}
	}
	// Also where the lock is held already: a pull whose host is not known
	// equals the pulls of that number on every host.
	if other := a.otherHost(ns, r.Key.Repo, r.Owner.Host); other != "" && (held == nil || r.Owner.ID == "") {
		return hostConflict(ns, &r, other)
	}
	if held != nil {
		if of.lasts {
			a.lastAsAsked(held, r.TTL, of.session)
		}
		switch {
		case of.renews && held.Kind == lockcluster.KindLeased && r.TTL > 0:
			a.renew(held, r.TTL)
		case held.Owner.ID == "" && held.Owner.Host == "" && r.Owner.Host != "":
			a.learnHost(held, r.Owner.Host)
		}
		if of.ticket != 0 {
			a.noteLock(lockcluster.EventQueuedAcquired, held, of.ticket, of.reason)
		}
		return lockcluster.Result{Status: lockcluster.StatusAlreadyHeld, Lock: held, Token: held.Token}
	}
	lock := a.grant(r, of)
	return lockcluster.Result{Status: lockcluster.StatusGranted, Lock: lock, Token: lock.Token}
}

// lastAsAsked has a lock that its owner asks for again last as that expects: its lease does not end
// a lock that is asked for without one, and it ends with the session, or the lease, for which it was
// asked last. A lock that has no end gets none. [Applier.renew] begins the lease.
func (a *Applier) lastAsAsked(held *lockcluster.Lock, ttl time.Duration, session string) {
	ended := held.Kind == lockcluster.KindLeased && ttl == 0
	if ended {
		a.disarm(lockcluster.RecordLock, held.Key.Namespace, held.Key.Text())
		held.Kind, held.TTL, held.LeaseEpoch, held.RenewedAt = lockcluster.KindHeld, 0, 0, time.Time{}
	}
	if ended || held.Session != "" && held.Session != session {
		if session == "" && ttl > 0 && a.env.Level >= command.LevelReacquire {
			held.Kind = lockcluster.KindLeased
		}
		a.moveToSession(held, session)
	}
}

func hostConflict(ns string, r *lockcluster.Acquire, other string) lockcluster.Result {
	return lockcluster.Result{Status: lockcluster.StatusHostConflict, Text: fmt.Sprintf(
		"repository %s is locked from VCS host %s in namespace %s; %s needs a namespace of its own",
		r.Key.Repo, other, ns, r.Owner.Host)}
}

// grant stores the lock and all its index records; the key must be free.
func (a *Applier) grant(r lockcluster.Acquire, of terms) *lockcluster.Lock {
	ns, text := r.Key.Namespace, r.Key.Text()
	lock := &lockcluster.Lock{
		Key: r.Key, Kind: lockcluster.KindOf(r.Owner, r.TTL), Owner: r.Owner, User: r.User, Priority: r.Priority, Token: a.nextToken(),
		AcquiredAt: r.AcquiredAt, TTL: r.TTL, Revision: a.env.Index, Value: r.Value,
		Assignment: a.newAssignment(), Session: of.session, Reason: of.reason,
	}
	if lock.Priority == 0 {
		lock.Priority = lockcluster.PriorityNormal
	}
	if lock.AcquiredAt.IsZero() {
		lock.AcquiredAt = a.env.Now
	}
	if r.TTL > 0 {
		lock.RenewedAt = a.env.Now
		lock.LeaseEpoch = a.arm(lockcluster.RecordLock, ns, text, r.TTL)
	}
	a.addLock(lock)
	event := lockcluster.EventAcquired
	if of.ticket != 0 {
		event = lockcluster.EventQueuedAcquired
	}
	a.noteLock(event, lock, of.ticket, of.reason)
	return lock
}

// addLock stores a lock with its index records, but for its lease.
func (a *Applier) addLock(lock *lockcluster.Lock) {
	ns, text := lock.Key.Namespace, lock.Key.Text()
	a.tx.Put(lockKey(ns, text), encodeLock(lock))
	if lock.Owner.ID == "" {
		a.tx.Put(pullPrefix(ns, lock.Key.Repo, lock.Owner.Pull)+text, nil)
	}
	a.bindHost(ns, lock.Key.Repo, lock.Owner.Host, +1)
	if a.inSession(lock) {
		a.putSessionItem(ns, lock.Session, lockItem(text), 1)
	}
	a.meta.Locks++
	if kept := a.kept(ns, text); kept != nil {
		a.removeKept(kept)
	}
	a.taken(ns, text)
}

// putAgain stores a lock that was there before.
func (a *Applier) putAgain(held *lockcluster.Lock) {
	a.charge(0, len(held.Value))
	a.tx.Put(lockKey(held.Key.Namespace, held.Key.Text()), encodeLock(held))
}

// inSession reports whether a lock ends with a session. The legacy system has none, it only
// keeps their names.
func (a *Applier) inSession(l *lockcluster.Lock) bool {
	return l.Session != "" && a.env.System != lockcluster.SystemLegacy && !a.dry
}

// renew starts the lease of held anew.
func (a *Applier) renew(held *lockcluster.Lock, ttl time.Duration) {
	ns, text := held.Key.Namespace, held.Key.Text()
	held.TTL, held.RenewedAt, held.Revision = ttl, a.env.Now, a.env.Index
	held.LeaseEpoch = a.arm(lockcluster.RecordLock, ns, text, ttl)
	a.putAgain(held)
	a.noteLock(lockcluster.EventExtended, held, 0, "")
}

// Extend implements [command.Rules].
func (a rules) Extend(r lockcluster.Extend) lockcluster.Result {
	held := GetLock(a.tx, r.Namespace, r.Text)
	switch {
	case held == nil:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case held.Kind.Blocked() || !r.Guard.Matches(held):
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
	case held.Kind != lockcluster.KindLeased:
		return lockcluster.Result{Status: lockcluster.StatusInvalid, Text: "the lock has no lease: it does not expire"}
	}
	a.renew(held, cmp.Or(r.TTL, held.TTL))
	held.Value = nil // remembered for each renewal, it would cost more than it says
	return lockcluster.Result{Status: lockcluster.StatusRenewed, Lock: held, Token: held.Token}
}

// learnHost notes the VCS host of a pull lock whose owner did not name it. From
// then on the pull of that number on another host is another owner; without it
// both would be told that the lock is theirs. The repository must not be bound
// to another host.
func (a *Applier) learnHost(held *lockcluster.Lock, host string) {
	held.Owner.Host, held.Revision = host, a.env.Index
	a.putAgain(held)
	a.bindHost(held.Key.Namespace, held.Key.Repo, host, +1)
}

// otherHost returns the VCS host that repo is bound to if that is not host.
// A lock key has no host, as in Atlantis; binding the repository name to one
// host while it holds locks keeps equal names on two hosts apart.
func (a *Applier) otherHost(ns, repo, host string) string {
	var rec statepb.RepoRecord
	if host == "" || !getRepo(a.tx, ns, repo, &rec) || string(rec.GetHost()) == host {
		return ""
	}
	return string(rec.GetHost())
}

func (a *Applier) bindHost(ns, repo, host string, delta int) {
	if host == "" {
		return
	}
	var rec statepb.RepoRecord
	getRepo(a.tx, ns, repo, &rec)
	if rec.Hosted > 0 && string(rec.Host) != host || delta < 0 && rec.Hosted == 0 {
		panic("repository is bound to another host, or to none")
	}
	rec.Hosted = uint64(int64(rec.Hosted) + int64(delta))
	if rec.Hosted == 0 {
		a.tx.Delete(repoKey(ns, repo))
		return
	}
	a.tx.Put(repoKey(ns, repo), encodeRepo(host, rec.Hosted))
}

func (a rules) Release(r lockcluster.Release) lockcluster.Result {
	held := GetLock(a.tx, r.Namespace, r.Text)
	if held == nil {
		if kept := a.kept(r.Namespace, r.Text); kept != nil && r.Keep == 0 && r.Guard.Matches(kept) {
			a.endKeptFor(r.Namespace, &kept.Owner)
		}
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	if !r.Guard.Matches(held) {
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
	}
	a.release(held, lockcluster.EventReleased, "")
	res := lockcluster.Result{Status: lockcluster.StatusReleased, Lock: held, Token: held.Token}
	if r.Keep > 0 {
		return a.keep(res, r.Keep)
	}
	a.endKeptFor(r.Namespace, &held.Owner)
	return res
}

// ForceRelease implements [command.Rules].
func (a rules) ForceRelease(r lockcluster.ForceRelease) lockcluster.Result {
	held := GetLock(a.tx, r.Namespace, r.Text)
	if held == nil {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	if !r.Token.IsZero() && r.Token != held.Token {
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
	}
	a.release(held, lockcluster.EventForceReleased, fmt.Sprintf("by %s: %s", a.actor(r.Actor), r.Reason))
	return lockcluster.Result{Status: lockcluster.StatusReleased, Lock: held, Token: held.Token}
}

// release removes a lock for the reason that the event says.
func (a *Applier) release(held *lockcluster.Lock, event lockcluster.EventType, reason string) {
	a.remove(held)
	a.noteLock(event, held, 0, reason)
}

// remove deletes the lock and all its index records.
func (a *Applier) remove(held *lockcluster.Lock) {
	ns, text := held.Key.Namespace, held.Key.Text()
	a.tx.Delete(lockKey(ns, text))
	if held.Owner.ID == "" {
		a.tx.Delete(pullPrefix(ns, held.Key.Repo, held.Owner.Pull) + text)
	}
	if held.TTL > 0 {
		a.disarm(lockcluster.RecordLock, ns, text)
	}
	a.bindHost(ns, held.Key.Repo, held.Owner.Host, -1)
	if a.inSession(held) {
		a.deleteSessionItem(ns, held.Session, lockItem(text), 1)
	}
	a.uncount(&a.meta.Locks)
	a.freed(ns, text)
}

func (a rules) ReleaseByPull(r lockcluster.ReleaseByPull) lockcluster.Result {
	prefix := pullPrefix(r.Namespace, r.Repo, r.Pull)
	var texts []string
	a.tx.Scan(prefix, "", func(key string, _ []byte) bool {
		texts = append(texts, key[len(prefix):])
		return true
	})
	res := lockcluster.Result{Status: lockcluster.StatusReleased}
	for _, text := range texts {
		held := GetLock(a.tx, r.Namespace, text)
		if held == nil {
			panic("pull index without its lock")
		}
		if r.Host != "" && held.Owner.Host != "" && r.Host != held.Owner.Host ||
			a.routed != nil && !a.assignedHere(held.Assignment) || !r.MaxToken.IsZero() && r.MaxToken.Less(held.Token) {
			a.charge(1, 0) // it may be looked at as often as somebody asks
			continue
		}
		a.release(held, lockcluster.EventReleased, "")
		res.Locks = append(res.Locks, *held)
	}
	a.endKeptFor(r.Namespace, &lockcluster.Owner{Host: r.Host, Repo: r.Repo, Pull: r.Pull})
	a.cancelPull(&r)
	return res
}
