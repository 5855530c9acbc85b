package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/history"
)

var (
	genFeatures = []lockcluster.Feature{
		lockcluster.FeatureTimeouts, lockcluster.FeatureBatches, lockcluster.FeatureAsync, lockcluster.FeaturePriorities, lockcluster.FeatureDeadlocks, lockcluster.FeatureEvents,
	}
	genPolicies = []lockcluster.DeadlockPolicy{"", lockcluster.DeadlockNewest, lockcluster.DeadlockOldest, lockcluster.DeadlockLowestPriority}
	genSessions = []string{"s1", "s2"}
	genReasons  = []string{"", "deploy"}
)

// waitRequest returns a request of sessions, queues and maintenances. It uses few locks of
// one namespace, so that they are mostly held.
func (g *gen) waitRequest() lockcluster.Request {
	const ns = "default"
	if off := slices.IndexFunc(genFeatures, func(f lockcluster.Feature) bool { return g.model.Setting(f.Setting()) != "true" }); off >= 0 && g.chance(70) {
		return g.setFeatures("true")
	}
	if len(g.model.Sessions(ns)) == 0 && g.chance(15) {
		return g.openSession(ns)
	}
	if kept := g.model.Kept(ns); len(kept) > 0 && g.chance(15) {
		return g.aboutKept(one(g, kept))
	}
	if tickets := g.model.Tickets(); len(tickets) > 0 && g.chance(5) {
		return g.aboutHeartbeat(tickets[max(g.pick(len(tickets)), g.pick(len(tickets)))])
	}
	switch n := g.pick(200); {
	case n < 1:
		return g.setFeatures("")
	case n < 4:
		return lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: lockcluster.DeadlockPolicySetting, Value: string(one(g, genPolicies))}}}
	case n < 80:
		return g.batch(ns)
	case n < 100:
		return g.hotLock(ns)
	case n < 130:
		r := g.release(ns)
		if !g.chance(30) {
			r.Guard = lockcluster.Guard{}
		}
		return r
	case n < 142:
		return g.cancelWait(ns)
	case n < 150:
		inner := g.release(ns)
		return lockcluster.Extend{Namespace: ns, Text: inner.Text, Guard: inner.Guard, TTL: time.Duration(g.pick(3)) * time.Minute}
	case n < 160:
		return g.openSession(ns)
	case n < 164:
		return lockcluster.KeepAlive{Namespace: ns, Session: one(g, genSessions)}
	case n < 167:
		return lockcluster.CloseSession{Namespace: ns, Session: one(g, genSessions)}
	case n < 172:
		r := lockcluster.ForceRelease{Namespace: ns, Text: g.release(ns).Text, Actor: "jane", Reason: "it hangs"}
		if g.chance(30) {
			r.Token = g.model.LastToken()
		}
		return r
	case n < 180:
		return lockcluster.SetMaintenance{End: g.chance(70), Maintenance: lockcluster.Maintenance{
			Namespace: ns, Repo: one(g, []string{"", "org/app", "a"}), Workspace: one(g, []string{"", "default"}), Actor: one(g, []string{"jane", "joe"}), Reason: "test",
		}}
	case n < 186:
		return g.expireWait(ns)
	case n < 188:
		return g.user()
	case n < 190:
		return lockcluster.ReleaseByPull{Namespace: ns, Repo: one(g, genRepos), Pull: g.pull(), Host: one(g, genHosts)}
	}
	held := g.release(ns)
	held.Guard = lockcluster.Guard{}
	return lockcluster.Txn{Namespace: ns, Requests: []lockcluster.Request{held, g.hotLock(ns), g.basicIn(ns)}[:2+g.pick(2)]}
}

// user returns a request about a user, or what an operator does.
func (g *gen) user() lockcluster.Request {
	if g.chance(10) {
		return lockcluster.AdminAction{Name: "add-member", Target: "n4"}
	}
	r := lockcluster.PutUser{
		Name: one(g, []string{"ann", "bob"}), Condition: lockcluster.PutCondition(g.pick(3)), Role: lockcluster.Role(1 + g.pick(4)), Revoke: g.chance(20), // few
	}
	if g.chance(20) {
		return lockcluster.RemoveUser{Name: r.Name}
	}
	if g.chance(30) {
		r.Namespaces = []string{"db1"}
	}
	if r.Condition == lockcluster.PutIfPresent && g.chance(50) {
		r.Role, r.Namespaces = 0, nil
	}
	if g.chance(70) {
		r.Token = bytes.Repeat([]byte{byte(g.pick(5))}, lockcluster.TokenHashSize) // few
	}
	return r
}

func (g *gen) openSession(ns string) lockcluster.OpenSession {
	return lockcluster.OpenSession{
		Namespace: ns, Session: one(g, genSessions), Name: one(g, genReasons), TTL: time.Duration(1+g.pick(2)) * time.Minute, LockDelay: time.Duration(g.pick(2)) * time.Second,
	}
}

// cancelWait gives up any request, mostly by its owner.
func (g *gen) cancelWait(ns string) lockcluster.CancelWait {
	r := lockcluster.CancelWait{Namespace: one(g, []string{ns, ns, ns, ns, "db1"}), Ticket: 1}
	tickets := g.model.Tickets()
	if len(tickets) == 0 || g.chance(5) {
		r.Ticket += uint64(len(tickets))
		return r
	}
	t := tickets[max(g.pick(len(tickets)), g.pick(len(tickets)))]
	r.Ticket = t.Number
	if g.chance(50) {
		r.Owner = &t.Owner
	} else if g.chance(20) {
		owner := g.owner(genRepos[0])
		r.Owner = &owner
	}
	return r
}

func (g *gen) setFeatures(value string) lockcluster.SetConfig {
	var r lockcluster.SetConfig
	for _, f := range genFeatures {
		if value != "" || g.chance(30) {
			r.Settings = append(r.Settings, lockcluster.Setting{Name: f.Setting(), Value: value})
		}
	}
	return r
}

// hotLock asks for one of few locks, two of which are one by their text.
func (g *gen) hotLock(ns string) lockcluster.Acquire {
	r := g.acquire(ns)
	r.Key = one(g, []lockcluster.Key{
		{Namespace: ns, Repo: "org/app", Path: ".", Workspace: "default"},
		{Namespace: ns, Repo: "org/app", Path: "c", Workspace: "default"},
		{Namespace: ns, Repo: "org/app", Path: "b/c", Workspace: "default"},
		{Namespace: ns, Repo: "a", Path: "b/c", Workspace: "default"},
		{Namespace: ns, Repo: "a/b", Path: "c", Workspace: "default"},
	})
	if r.Owner.ID == "" {
		r.Owner.Repo = r.Key.Repo
	}
	r.Priority %= 5
	if held := g.model.Lock(ns, r.Key.Text()); held != nil && held.Owner.ID != "" && g.chance(25) {
		r.Owner = held.Owner // it asks again
	}
	return r
}

func (g *gen) batch(ns string) lockcluster.AcquireBatch {
	first := g.hotLock(ns)
	if first.Owner.ID != "" {
		first.Owner.ID = one(g, []string{"x", "y", "z", "w"})
	}
	r := lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{first}, Wait: g.chance(85), Reason: one(g, genReasons)}
	for range g.pick(4) {
		next := g.hotLock(ns)
		next.Owner, next.Priority = first.Owner, first.Priority
		if first.Owner.ID == "" {
			next.Key.Repo, next.TTL = first.Key.Repo, 0
		}
		if !slices.ContainsFunc(r.Locks, func(l lockcluster.Acquire) bool { return l.Key.Text() == next.Key.Text() }) {
			r.Locks = append(r.Locks, next)
		}
	}
	if first.Owner.ID != "" && g.chance(40) {
		r.Session = one(g, genSessions)
		if open := g.model.Sessions(ns); len(open) > 0 && !g.chance(5) {
			r.Session = one(g, open).ID
		}
	}
	if r.Wait && (g.chance(30) || first.Owner.ID != "" && r.Session == "") {
		r.Timeout = time.Duration(1+g.pick(3)) * time.Minute
	}
	r.Async = r.Wait && g.chance(10)
	if r.Wait && g.chance(50) {
		r.Heartbeat = time.Minute
	}
	return r
}

// expireWait aims at a session or a waiting request.
func (g *gen) expireWait(ns string) lockcluster.Expire {
	r := lockcluster.Expire{Namespace: ns, Kind: lockcluster.RecordSession, Key: one(g, genSessions), Term: g.term}
	if open := g.model.Sessions(ns); len(open) > 0 {
		r.Key = one(g, open).ID
	}
	if g.chance(50) {
		r.Kind, r.Key = lockcluster.RecordTicket, history.TicketKey(uint64(1+g.pick(len(g.model.Tickets())+1)))
	}
	r.LeaseEpoch = g.model.Lease(ns, r.Kind, r.Key)
	if g.chance(10) {
		r.LeaseEpoch++
	}
	return r
}

// checkWaits compares requests that wait, queues, sessions, maintenances and events with the model.
func (p *pair) checkWaits(r state.Reader) error {
	for _, want := range p.model.Tickets() {
		var queue []uint64
		for _, t := range state.Queue(r, want.Namespace, want.WaitsFor, 0) {
			queue = append(queue, t.Number)
		}
		if now := p.model.Queue(want.Namespace, want.WaitsFor); !slices.Equal(queue, now) {
			return fmt.Errorf("queue %v, want %v", queue, now)
		}
		got := state.GetTicket(r, want.Namespace, want.Number)
		if got == nil {
			return fmt.Errorf("ticket %d is gone", want.Number)
		}
		got.Position = state.Position(r, want.Namespace, want.Number)
		if diff := history.Diff(want.Result, got.Result); diff != "" {
			return fmt.Errorf("ticket %d: %s", want.Number, diff)
		}
		got.Result = want.Result
		if fmt.Sprintf("%+v", want) != fmt.Sprintf("%+v", *got) {
			return fmt.Errorf("ticket\n%+v, want\n%+v", *got, want)
		}
	}
	for _, ns := range genNamespaces {
		if err := p.checkKept(r, ns); err != nil {
			return err
		}
		var sessions []lockcluster.Session
		state.Sessions(r, ns, func(s *lockcluster.Session) bool { sessions = append(sessions, *s); return true })
		if want := p.model.Sessions(ns); fmt.Sprintf("%+v", want) != fmt.Sprintf("%+v", sessions) {
			return fmt.Errorf("sessions %+v, want %+v", sessions, want)
		}
		var under []lockcluster.Maintenance
		state.Maintenances(r, ns, func(m *lockcluster.Maintenance) bool { under = append(under, *m); return true })
		if want := p.model.Maintenances(ns); fmt.Sprintf("%+v", want) != fmt.Sprintf("%+v", under) {
			return fmt.Errorf("maintenances %+v, want %+v", under, want)
		}
	}
	if want, got := p.model.Users(), state.Users(r); fmt.Sprintf("%+v", want) != fmt.Sprintf("%+v", got) {
		return fmt.Errorf("users %+v, want %+v", got, want)
	}
	return p.checkEvents(r)
}

// checkEvents requires that the events of the entry are those of the model.
func (p *pair) checkEvents(r state.Reader) error {
	var got []lockcluster.Event
	err := state.Events(r, p.at.Index-1, func(e lockcluster.Event) bool {
		e.Index, e.Time, e.Reason = 0, time.Time{}, ""
		if e.Type == lockcluster.EventMaintenanceBegun || e.Type == lockcluster.EventMaintenanceEnded {
			e.Text = ""
		}
		got = append(got, e)
		return true
	})
	want := p.model.Events()[p.events:]
	p.events = len(p.model.Events())
	if gap := (*lockcluster.CompactedError)(nil); errors.As(err, &gap) && gap.Index == p.at.Index {
		return nil // events were turned on by this entry
	}
	if err != nil || !slices.Equal(want, got) {
		return fmt.Errorf("events\n%+v, want\n%+v, %w", got, want, err)
	}
	return nil
}
