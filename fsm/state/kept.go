package state

import (
	"strconv"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// This file has the locks that are kept for their previous holders, see [lockcluster.Release.Keep].

// GetKept returns the reservation of a free lock for its previous holder, nil if there is none.
// It has the token of the grant that was released.
func GetKept(r Reader, ns, text string) *lockcluster.Lock {
	var rec statepb.LockRecord
	if !get(r, keptKey(ns, text), &rec) {
		return nil
	}
	return lockFrom(ns, text, &rec)
}

// FirstKept returns one of the locks that are kept for an owner, nil if there is none.
func FirstKept(r Reader, ns string, owner *lockcluster.Owner) *lockcluster.Lock {
	for _, text := range textsUnder(r, ownerKeptPrefix(ns, owner)) {
		if kept := GetKept(r, ns, text); kept.Owner.Same(*owner) {
			return kept
		}
	}
	return nil
}

// textsUnder returns what follows prefix in each key that begins with it.
func textsUnder(r Reader, prefix string) (texts []string) {
	r.Scan(prefix, "", func(key string, _ []byte) bool {
		texts = append(texts, key[len(prefix):])
		return true
	})
	return texts
}

// kept is [GetKept] without a lookup where nothing is kept.
func (a *Applier) kept(ns, text string) *lockcluster.Lock {
	if a.meta.Kept == 0 {
		return nil
	}
	return GetKept(a.tx, ns, text)
}

// keep keeps the lock that res has released for its owner, and returns the answer.
func (a *Applier) keep(res lockcluster.Result, ttl time.Duration) lockcluster.Result {
	was := res.Lock
	ns, text := was.Key.Namespace, was.Key.Text()
	if a.env.Level < command.LevelReplicas || was.Kind.Blocked() || expires(a.stored, ns) != expiresAll {
		return res
	}
	if a.meta.Kept >= lockcluster.KeptMax {
		return coded(res, lockcluster.CodeKeptLimit, strconv.Itoa(lockcluster.KeptMax))
	}
	a.tx.Put(keptKey(ns, text), encodeLock(&lockcluster.Lock{
		Key: was.Key, Kind: lockcluster.KindReserved, Owner: was.Owner, User: was.User, Priority: was.Priority, Token: was.Token,
		AcquiredAt: a.env.Now, RenewedAt: a.env.Now, TTL: ttl, LeaseEpoch: a.arm(lockcluster.RecordKept, ns, text, ttl), Revision: a.env.Index,
	}))
	a.tx.Put(ownerKeptPrefix(ns, &was.Owner)+text, nil)
	a.meta.Kept++
	return res
}

// removeKept deletes a reservation with its index record and its lease.
func (a *Applier) removeKept(kept *lockcluster.Lock) {
	ns, text := kept.Key.Namespace, kept.Key.Text()
	a.tx.Delete(keptKey(ns, text))
	a.tx.Delete(ownerKeptPrefix(ns, &kept.Owner) + text)
	a.disarm(lockcluster.RecordKept, ns, text)
	a.uncount(&a.meta.Kept)
}

// endKept hands a kept lock to its queue.
func (a *Applier) endKept(kept *lockcluster.Lock) {
	a.removeKept(kept)
	a.freed(kept.Key.Namespace, kept.Key.Text())
}

// endKeptFor hands over all locks that are kept for an owner.
func (a *Applier) endKeptFor(ns string, owner *lockcluster.Owner) {
	if a.meta.Kept == 0 {
		return
	}
	for _, text := range textsUnder(a.tx, ownerKeptPrefix(ns, owner)) {
		a.charge(1, 0)
		if kept := GetKept(a.tx, ns, text); kept.Owner.Same(*owner) {
			a.endKept(kept)
		}
	}
}

// endAllKept ends the reservations of a namespace in which a legacy system begins to decide.
func (a *Applier) endAllKept(ns string) {
	for _, text := range textsUnder(a.tx, keptKey(ns, "")) {
		a.removeKept(GetKept(a.tx, ns, text))
	}
}

// explained returns a refusal with its code, if the lock in the way is a kept one.
func explained(res lockcluster.Result) lockcluster.Result {
	if by := res.Lock; by.Kind == lockcluster.KindReserved && by.TTL > 0 {
		return coded(res, lockcluster.CodeKept, by.Key.Text(), by.TTL.String())
	}
	return res
}

// keptLocks checks the kept locks against their index, their leases and their counter.
func (c *checker) keptLocks() {
	n := c.each(tableKept, func(ns, text string, _ []byte) {
		kept := GetKept(c.r, ns, text)
		_, held := c.r.Get(lockKey(ns, text))
		if _, indexed := c.r.Get(ownerKeptPrefix(ns, &kept.Owner) + text); held || !indexed || kept.TTL <= 0 {
			c.fail("kept lock %q is held, has no TTL or is not in the index of its owner", text)
		}
		c.lease(lockcluster.RecordKept, ns, text, int64(kept.TTL), kept.LeaseEpoch)
	})
	if indexed := c.each(tableOwnerKept, func(string, string, []byte) {}); n != indexed || n != c.meta.GetKept() {
		c.fail("%d locks are kept, %d are in the index of owners, and the counter says %d", n, indexed, c.meta.GetKept())
	}
}
