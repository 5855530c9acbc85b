package history

import (
	"cmp"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// This file has what ends by itself or by an operator: leases, sessions, and maintenances.

func (m *Model) extend(at Position, r lockcluster.Extend) lockcluster.Result {
	held := m.Lock(r.Namespace, r.Text)
	switch {
	case held == nil:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case held.Kind == lockcluster.KindDelayed || !matches(r.Guard, held):
		return lockcluster.Result{Status: lockcluster.StatusNotHolder, Lock: held, Token: held.Token}
	case held.TTL == 0:
		return lockcluster.Result{Status: lockcluster.StatusInvalid}
	}
	m.renew(at, held, cmp.Or(r.TTL, held.TTL))
	held.Value = nil
	return lockcluster.Result{Status: lockcluster.StatusRenewed, Lock: held, Token: held.Token}
}

func (m *Model) openSession(at Position, r lockcluster.OpenSession) lockcluster.Result {
	n := name{r.Namespace, r.Session}
	s, ok := m.sessions[n]
	if !ok {
		s.OpenedAt = at.Time
	}
	s.Namespace, s.ID, s.Name, s.TTL, s.LockDelay, s.lease = r.Namespace, r.Session, r.Name, r.TTL, r.LockDelay, m.nextLease()
	m.sessions[n] = s
	m.version++
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

func (m *Model) heartbeat(r lockcluster.KeepAlive) lockcluster.Result {
	if m.Lease(r.Namespace, lockcluster.RecordHeartbeat, TicketKey(r.Ticket)) == 0 {
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	}
	m.tickets[r.Ticket-1].heartbeat = m.nextLease()
	m.version++
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// endSession ends the locks of a session by their texts, then its requests.
func (m *Model) endSession(at Position, n name, expired bool) (locks []lockcluster.Lock) {
	s := m.sessions[n]
	for _, text := range keysOf(m.locks, n.ns, "") {
		held := m.Lock(n.ns, text)
		if held.Session != n.key {
			continue
		}
		was := *held
		was.Value = nil
		locks = append(locks, was)
		switch {
		case !expired:
			m.drop(held, lockcluster.EventReleased)
		case s.LockDelay == 0:
			m.drop(held, lockcluster.EventExpired)
		default:
			held.Kind, held.Session, held.TTL, held.Reason = lockcluster.KindDelayed, "", s.LockDelay, "lock-delay"
			held.RenewedAt, held.Revision, held.LeaseEpoch = at.Time, at.Index, m.nextLease()
			m.setLock(name{n.ns, text}, held)
		}
	}
	m.cancelWhere(at, func(t *ticket) bool { return t.ns == n.ns && t.Session == n.key })
	delete(m.sessions, n)
	m.version++
	if expired {
		m.event(lockcluster.Event{Type: lockcluster.EventSessionExpired, Namespace: n.ns, Session: n.key})
	}
	return locks
}

func (m *Model) setMaintenance(at Position, r lockcluster.SetMaintenance) lockcluster.Result {
	i := slices.IndexFunc(m.maintenances, func(c lockcluster.Maintenance) bool {
		return c.Namespace == r.Namespace && c.Repo == r.Repo && c.Workspace == r.Workspace
	})
	switch {
	case r.End && i < 0:
		return lockcluster.Result{Status: lockcluster.StatusNotFound}
	case !r.End && i >= 0:
		return lockcluster.Result{Status: lockcluster.StatusRefused}
	}
	m.version++
	if i >= 0 {
		m.maintenances = slices.Delete(slices.Clone(m.maintenances), i, i+1)
	}
	event := lockcluster.EventMaintenanceEnded
	if !r.End {
		event = lockcluster.EventMaintenanceBegun
		r.Since = at.Time
		m.maintenances = append(m.maintenances, r.Maintenance)
	}
	m.event(lockcluster.Event{Type: event, Namespace: r.Namespace, User: r.Actor})
	if r.End {
		var waited []name
		for _, t := range m.tickets {
			if t.at >= 0 && t.ns == r.Namespace {
				waited = append(waited, t.name(t.at))
			}
		}
		slices.SortFunc(waited, func(a, b name) int { return strings.Compare(a.key, b.key) })
		m.free = append(m.free, slices.Compact(waited)...)
	}
	return lockcluster.Result{Status: lockcluster.StatusApplied}
}

// legacyDecides ends what there is only where the enhanced system decides.
func (m *Model) legacyDecides(at Position, ns string) {
	m.cancelWhere(at, func(t *ticket) bool { return t.ns == ns })
	m.endAllKept(ns)
	slices.SortFunc(m.maintenances, func(a, b lockcluster.Maintenance) int {
		return cmp.Or(strings.Compare(a.Repo, b.Repo), strings.Compare(a.Workspace, b.Workspace))
	})
	kept := m.maintenances[:0:0]
	for _, c := range m.maintenances {
		if c.Namespace == ns {
			m.event(lockcluster.Event{Type: lockcluster.EventMaintenanceEnded, Namespace: ns, User: c.Actor})
		} else {
			kept = append(kept, c)
		}
	}
	m.maintenances = kept
}

// expireWait ends a session or a waiting request; ok is false if that lease has ended.
func (m *Model) expireWait(at Position, r lockcluster.Expire) (res lockcluster.Result, ok bool) {
	switch {
	case r.Term != at.Term || !m.decidesAlone(r.Namespace):
		return res, false
	case r.Kind == lockcluster.RecordKept:
		n := name{r.Namespace, r.Key}
		if kept, ok := m.kept[n]; !ok || kept.LeaseEpoch != r.LeaseEpoch {
			return res, false
		}
		m.endKept(n)
		return lockcluster.Result{Status: lockcluster.StatusExpired}, true
	case r.Kind == lockcluster.RecordSession:
		n := name{r.Namespace, r.Key}
		if s, ok := m.sessions[n]; !ok || s.lease != r.LeaseEpoch {
			return res, false
		}
		return lockcluster.Result{Status: lockcluster.StatusExpired, Locks: m.endSession(at, n, true)}, true
	}
	for i := range m.tickets {
		t := &m.tickets[i]
		lease, end := t.lease, lockcluster.Result{Status: lockcluster.StatusTimedOut}
		if r.Kind == lockcluster.RecordHeartbeat {
			lease, end = t.heartbeat, lockcluster.Result{Status: lockcluster.StatusCancelled, Code: lockcluster.CodeNoHeartbeat, Args: []string{t.Heartbeat.String()}}
		}
		if t.ns == r.Namespace && lease != 0 && lease == r.LeaseEpoch && r.Key == TicketKey(t.number) {
			m.end(at, t.number, end)
			return lockcluster.Result{Status: lockcluster.StatusExpired, Ticket: t.number}, true
		}
	}
	return res, false
}
