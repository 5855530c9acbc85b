package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

func (a rules) LockCommand(r lockcluster.LockCommand) lockcluster.Result {
	if held := GetCommandLock(a.tx, r.Namespace, r.Name); held != nil {
		status := lockcluster.StatusHeld
		if bytes.Equal(held.Value, r.Value) {
			status = lockcluster.StatusAlreadyHeld
		}
		return lockcluster.Result{Status: status, CommandLock: held, Token: held.Token}
	}
	at := r.LockedAt
	if at.IsZero() {
		at = a.env.Now
	}
	token := a.nextToken()
	assigned := a.newAssignment()
	rec := &statepb.CommandLockRecord{
		LockedUnix: at.Unix(), TokenEpoch: token.Epoch, TokenCounter: token.Counter, Revision: a.env.Index, Value: r.Value,
		AssignedSystem: uint32(assigned.System), AssignedEpoch: assigned.Epoch,
	}
	a.tx.Put(commandKey(r.Namespace, r.Name), encode(rec))
	a.meta.CommandLocks++
	return lockcluster.Result{Status: lockcluster.StatusGranted, CommandLock: commandLockFrom(r.Namespace, r.Name, rec), Token: token}
}

func (a rules) UnlockCommand(r lockcluster.UnlockCommand) lockcluster.Result {
	held := GetCommandLock(a.tx, r.Namespace, r.Name)
	if held == nil {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	if r.Revision != 0 && r.Revision != held.Revision || !r.Token.IsZero() && r.Token != held.Token {
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, CommandLock: held, Token: held.Token}
	}
	a.removeCommandLock(held)
	return lockcluster.Result{Status: lockcluster.StatusReleased, CommandLock: held, Token: held.Token}
}

func (a *Applier) removeCommandLock(held *lockcluster.CommandLock) {
	a.tx.Delete(commandKey(held.Namespace, held.Name))
	a.meta.CommandLocks--
}

func (a rules) PutDocument(r lockcluster.PutDocument) lockcluster.Result {
	old := GetDocument(a.tx, r.Namespace, r.Key)
	if r.Condition == lockcluster.PutIfAbsent && old != nil || r.Condition == lockcluster.PutIfPresent && old == nil ||
		r.Revision != 0 && (old == nil || old.Revision != r.Revision) {
		return lockcluster.Result{Status: lockcluster.StatusNotStored, Document: old}
	}
	assigned := a.newAssignment()
	if old != nil {
		assigned = old.Assignment
	}
	rec := &statepb.DocumentRecord{Value: r.Value, Revision: a.env.Index, AssignedSystem: uint32(assigned.System), AssignedEpoch: assigned.Epoch}
	switch {
	case r.KeepTTL && old != nil && old.TTL > 0:
		rec.TtlNs, rec.LeaseEpoch, rec.ArmedUnixMs = int64(old.TTL), old.LeaseEpoch, old.ArmedAt.UnixMilli()
	default:
		a.setDocumentTTL(rec, r.Namespace, r.Key, r.TTL, old != nil && old.TTL > 0)
	}
	a.tx.Put(documentKey(r.Namespace, r.Key), encode(rec))
	if old == nil {
		a.meta.Documents++
	}
	return lockcluster.Result{Status: lockcluster.StatusStored, Document: old}
}

func (a *Applier) setDocumentTTL(rec *statepb.DocumentRecord, ns, key string, ttl time.Duration, had bool) {
	rec.TtlNs, rec.LeaseEpoch, rec.ArmedUnixMs = int64(ttl), 0, 0
	switch {
	case ttl > 0:
		rec.ArmedUnixMs = a.env.Now.UnixMilli()
		rec.LeaseEpoch = a.arm(lockcluster.RecordDocument, ns, key, ttl)
	case had:
		a.disarm(lockcluster.RecordDocument, ns, key)
	}
}

func (a rules) DeleteDocument(r lockcluster.DeleteDocument) lockcluster.Result {
	old := GetDocument(a.tx, r.Namespace, r.Key)
	if old == nil {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	if r.Revision != 0 && r.Revision != old.Revision {
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Document: old}
	}
	a.removeDocument(old)
	return lockcluster.Result{Status: lockcluster.StatusDeleted, Document: old}
}

func (a *Applier) removeDocument(d *lockcluster.Document) {
	a.tx.Delete(documentKey(d.Namespace, d.Key))
	if d.TTL > 0 {
		a.disarm(lockcluster.RecordDocument, d.Namespace, d.Key)
	}
	a.uncount(&a.meta.Documents)
}

// uncount takes a record that was removed from a counter.
func (a *Applier) uncount(n *uint64) {
	switch {
	case *n > 0:
		*n--
	case !a.dry:
		panic("more records removed than stored")
	}
}

func (a rules) SetTTL(r lockcluster.SetTTL) lockcluster.Result {
	old := GetDocument(a.tx, r.Namespace, r.Key)
	if old == nil {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	rec := documentRecord(old)
	a.setDocumentTTL(rec, r.Namespace, r.Key, r.TTL, old.TTL > 0)
	rec.Revision = a.env.Index
	a.charge(0, len(rec.Value))
	a.tx.Put(documentKey(r.Namespace, r.Key), encode(rec))
	if a.env.Level >= command.LevelWork {
		old.Value = nil // remembered for each change, it would cost more than it says
	}
	return lockcluster.Result{Status: lockcluster.StatusStored, Document: old}
}

// expire ends a lease only if it is still the one the leader's timer was set
// for, and the leader is still the one that set it (etcd issue 15247 is what
// happens otherwise).
func (a rules) Expire(r lockcluster.Expire) lockcluster.Result {
	ignored := lockcluster.Result{Status: lockcluster.StatusIgnored}
	var lease statepb.LeaseRecord
	if r.Term != a.env.Term || !get(a.tx, leaseKey(r.Kind, r.Namespace, r.Key), &lease) || lease.GetLeaseEpoch() != r.LeaseEpoch {
		return ignored
	}
	switch r.Kind {
	case lockcluster.RecordSession, lockcluster.RecordTicket, lockcluster.RecordKept, lockcluster.RecordHeartbeat:
		if expires(a.stored, r.Namespace) != expiresAll {
			return ignored
		}
		if r.Kind == lockcluster.RecordKept {
			a.endKept(GetKept(a.tx, r.Namespace, r.Key))
			return lockcluster.Result{Status: lockcluster.StatusExpired}
		}
		if r.Kind == lockcluster.RecordHeartbeat {
			return a.expireHeartbeat(r.Namespace, r.Key)
		}
		if r.Kind == lockcluster.RecordTicket {
			t := a.ticket(r.Namespace, binary.BigEndian.Uint64([]byte(r.Key)))
			a.cancel(t, lockcluster.StatusTimedOut, fmt.Sprintf("it has waited for %v, which is its time limit", time.Duration(t.rec.GetTimeoutNs())))
			return lockcluster.Result{Status: lockcluster.StatusExpired, Ticket: t.number}
		}
		return lockcluster.Result{Status: lockcluster.StatusExpired, Locks: a.endSession(GetSession(a.tx, r.Namespace, r.Key), true)}
	case lockcluster.RecordLock:
		held := GetLock(a.tx, r.Namespace, r.Key)
		if held == nil || held.LeaseEpoch != r.LeaseEpoch {
			panic("lease without its lock")
		}
		if !a.mayExpire(r.Namespace, held.Assignment) {
			return ignored
		}
		a.release(held, lockcluster.EventExpired, "")
		return lockcluster.Result{Status: lockcluster.StatusExpired, Lock: held, Token: held.Token}
	}
	doc := GetDocument(a.tx, r.Namespace, r.Key)
	if doc == nil || doc.LeaseEpoch != r.LeaseEpoch {
		panic("lease without its document")
	}
	if !a.mayExpire(r.Namespace, doc.Assignment) {
		return ignored
	}
	a.removeDocument(doc)
	return lockcluster.Result{Status: lockcluster.StatusExpired, Document: doc}
}
