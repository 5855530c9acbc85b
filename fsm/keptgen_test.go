package fsm_test

import (
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/history"
)

// aboutKept returns a request that takes, hands over or expires a kept lock.
func (g *gen) aboutKept(l lockcluster.Lock) lockcluster.Request {
	ns, text := l.Key.Namespace, l.Key.Text()
	again := lockcluster.Acquire{Key: l.Key, Owner: l.Owner}
	switch g.pick(5) {
	case 0:
		return again
	case 1:
		other := g.hotLock(ns)
		other.Owner, other.Priority, other.TTL = l.Owner, 0, 0
		return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{again, other}, Wait: true, Timeout: time.Minute}
	case 2:
		l.Token.Counter += uint64(g.pick(2))
		return lockcluster.Release{Namespace: ns, Text: text, Guard: lockcluster.Guard{Token: l.Token}}
	case 3:
		return lockcluster.ReleaseByPull{Namespace: ns, Repo: l.Key.Repo, Pull: l.Owner.Pull, Host: one(g, genHosts)}
	}
	return lockcluster.Expire{Namespace: ns, Kind: lockcluster.RecordKept, Key: text, LeaseEpoch: l.LeaseEpoch + uint64(g.pick(5)/4), Term: g.term}
}

// aboutHeartbeat renews or expires the heartbeat of a ticket, which may have none.
func (g *gen) aboutHeartbeat(t lockcluster.Ticket) lockcluster.Request {
	if g.chance(50) {
		return lockcluster.KeepAlive{Namespace: t.Namespace, Ticket: t.Number}
	}
	key := history.TicketKey(t.Number)
	epoch := g.model.Lease(t.Namespace, lockcluster.RecordHeartbeat, key) + uint64(g.pick(5)/4)
	return lockcluster.Expire{Namespace: t.Namespace, Kind: lockcluster.RecordHeartbeat, Key: key, LeaseEpoch: epoch, Term: g.term}
}

// checkKept compares the kept locks of a namespace with the model.
func (p *pair) checkKept(r state.Reader, ns string) error {
	var got []lockcluster.Lock
	for _, l := range leasesOf(r) {
		if l.Namespace == ns && l.Kind == lockcluster.RecordKept {
			got = append(got, *state.GetKept(r, ns, l.Key))
		}
	}
	if diff := history.Diff(p.model.Kept(ns), got); diff != "" {
		return fmt.Errorf("kept locks: %s", diff)
	}
	return nil
}
