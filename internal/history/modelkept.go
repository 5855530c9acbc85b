package history

import (
	"maps"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// This file has the locks that are kept for their previous holders.

// Kept returns the kept locks of a namespace by key text.
func (m *Model) Kept(ns string) (all []lockcluster.Lock) {
	for _, text := range keysOf(m.kept, ns, "") {
		all = append(all, m.kept[name{ns, text}])
	}
	return all
}

// decidesAlone reports whether the enhanced system decides about all of ns, with an open gate.
func (m *Model) decidesAlone(ns string) bool {
	return m.MayExpire(ns, lockcluster.Assignment{}) && (m.Migration().Mode != lockcluster.ModeGradual || ns != m.migration.Namespace)
}

func (m *Model) keep(at Position, was *lockcluster.Lock, ttl time.Duration) {
	if at.Level < command.LevelReplicas || was.Kind == lockcluster.KindDelayed || !m.decidesAlone(was.Key.Namespace) {
		return
	}
	m.kept[name{was.Key.Namespace, was.Key.Text()}] = lockcluster.Lock{
		Key: was.Key, Kind: lockcluster.KindReserved, Owner: was.Owner, User: was.User, Priority: was.Priority, Token: was.Token,
		AcquiredAt: at.Time, RenewedAt: at.Time, TTL: ttl, LeaseEpoch: m.nextLease(), Revision: at.Index,
	}
}

func (m *Model) endKept(n name) {
	delete(m.kept, n)
	m.free = append(m.free, n)
	m.version++
}

func (m *Model) endKeptFor(ns string, owner lockcluster.Owner) {
	for _, l := range m.Kept(ns) {
		if l.Owner.Same(owner) {
			m.endKept(name{ns, l.Key.Text()})
		}
	}
}

func (m *Model) endAllKept(ns string) {
	maps.DeleteFunc(m.kept, func(n name, _ lockcluster.Lock) bool { return n.ns == ns })
}

// explained adds the code to a refusal because of a kept lock.
func explained(res lockcluster.Result) lockcluster.Result {
	if by := res.Lock; by.Kind == lockcluster.KindReserved && by.TTL > 0 {
		res.Code, res.Args = lockcluster.CodeKept, []string{by.Key.Text(), by.TTL.String()}
	}
	return res
}
