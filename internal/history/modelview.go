package history

import (
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// This file has what tests compare of requests that wait, of sessions and of maintenances.

// Tickets returns all requests that wait or have waited, by number.
func (m *Model) Tickets() []lockcluster.Ticket {
	all := make([]lockcluster.Ticket, len(m.tickets))
	for i := range m.tickets {
		t := &m.tickets[i]
		all[i] = lockcluster.Ticket{
			Number: t.number, Namespace: t.ns, Owner: t.owner(), User: t.Locks[0].User, Priority: t.Locks[0].Priority, Session: t.Session,
			Reason: t.Reason, Since: t.since, Result: t.result,
		}
		for _, l := range t.Locks {
			all[i].Keys = append(all[i].Keys, l.Key)
		}
		if t.at >= 0 {
			all[i].WaitsFor = t.name(t.at).key
			all[i].Position = 1 + slices.Index(m.Queue(t.ns, all[i].WaitsFor), t.number)
		}
	}
	return all
}

// Queue returns who gets a lock next: for whom it is reserved, then who waits.
func (m *Model) Queue(ns, text string) []uint64 {
	n := name{ns, text}
	if m.reserved[n] != 0 {
		return append([]uint64{m.reserved[n]}, m.queue(n)...)
	}
	return m.queue(n)
}

// Lease returns the lease epoch and the TTL of a session or waiting request, 0 if it has none.
func (m *Model) Lease(ns string, kind lockcluster.RecordKind, key string) (epoch uint64) {
	if kind == lockcluster.RecordSession {
		return m.sessions[name{ns, key}].lease
	}
	for i := range m.tickets {
		if t := &m.tickets[i]; t.ns == ns && TicketKey(t.number) == key {
			if kind == lockcluster.RecordHeartbeat {
				return t.heartbeat
			}
			return t.lease
		}
	}
	return 0
}

// Sessions returns the sessions of a namespace by id.
func (m *Model) Sessions(ns string) (all []lockcluster.Session) {
	for _, id := range keysOf(m.sessions, ns, "") {
		all = append(all, m.sessions[name{ns, id}].Session)
	}
	return all
}

// Maintenances returns those of a namespace by repository and workspace.
func (m *Model) Maintenances(ns string) (all []lockcluster.Maintenance) {
	for _, c := range m.maintenances {
		if c.Namespace == ns {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b lockcluster.Maintenance) int {
		return strings.Compare(a.Repo+"\x00"+a.Workspace, b.Repo+"\x00"+b.Workspace)
	})
	return all
}

// Events returns all events since the start, without indexes, times and reasons.
func (m *Model) Events() []lockcluster.Event { return m.events }
