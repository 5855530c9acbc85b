package state

import (
	"encoding/binary"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// This file has the heartbeats of waiting requests, see [lockcluster.AcquireBatch.Heartbeat]. A heartbeat is a
// lease under the ticket's number, and nothing else.

// heartbeatOf returns how long a ticket may go without a heartbeat; 0 if it needs none.
func heartbeatOf(r Reader, ns string, ticket uint64) time.Duration {
	var lease statepb.LeaseRecord
	get(r, leaseKey(lockcluster.RecordHeartbeat, ns, numberText(ticket)), &lease)
	return time.Duration(lease.GetTtlNs())
}

// heartbeat renews the heartbeat of a waiting request.
func (a *Applier) heartbeat(ns string, ticket uint64) lockcluster.Result {
	ttl := heartbeatOf(a.tx, ns, ticket)
	if ttl == 0 {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	a.arm(lockcluster.RecordHeartbeat, ns, numberText(ticket), ttl)
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// expireHeartbeat cancels the waiting request whose heartbeat has expired.
func (a *Applier) expireHeartbeat(ns, key string) lockcluster.Result {
	t := a.ticket(ns, binary.BigEndian.Uint64([]byte(key)))
	a.end(t, coded(lockcluster.Result{Status: lockcluster.StatusCancelled}, lockcluster.CodeNoHeartbeat, heartbeatOf(a.tx, ns, t.number).String()))
	return lockcluster.Result{Status: lockcluster.StatusExpired, Ticket: t.number}
}
