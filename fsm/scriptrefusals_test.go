package fsm_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// refusalLogs returns logs that reach every text of the rules, except those of [limitLogs].
func refusalLogs(t *testing.T, level int) (all []recording) {
	t.Helper()
	add := func(name string, parts ...func(*script)) {
		s := newScript(t, name, level)
		for _, part := range parts {
			part(s)
		}
		all = append(all, s.recording)
	}
	add("invalid", (*script).invalidRequests, (*script).invalidWaits, (*script).invalidMigrations)
	add("locks", (*script).refusedLocks)
	add("migration", (*script).refusedMigrations)
	if level >= command.LevelUsers {
		add("waits", (*script).refusedWaits, (*script).endedSessions, (*script).deadlock, (*script).refusedUsers, (*script).maintenances)
	}
	if level >= command.LevelReplicas {
		add("replicas", (*script).keptLocks, (*script).heartbeats, (*script).freeze, (*script).agentRecords)
	}
	return all
}

func (s *script) refusedLocks() {
	held := pullLock("a", 1, "github.com")
	s.do(
		held, pullLock("b", 2, "gitlab.com"),
		txnOf(pullLock("a", 2, "github.com")), txnOf(pullLock("b", 2, "gitlab.com")),
		txnOf(lockcluster.Release{Namespace: scriptNS, Text: held.Key.Text(), Guard: lockcluster.Guard{Pull: 2}}),
		txnOf(lockcluster.PutDocument{Namespace: scriptNS, Key: "k", Condition: lockcluster.PutIfPresent}),
		lockcluster.Txn{Namespace: scriptNS, Conditions: []lockcluster.Condition{{Kind: lockcluster.RecordLock, Key: held.Key.Text()}}},
		lockcluster.Txn{Namespace: scriptNS, Ranges: []lockcluster.RangeCondition{{Kind: lockcluster.RecordLock, Digest: []byte("stale")}}},
	)
	first, later := lockcluster.RequestID{ClientID: "c", Sequence: 1}, lockcluster.RequestID{ClientID: "c", Sequence: 50, AckedBelow: 50}
	s.entry(command.Command{ID: first, Request: held})
	s.entry(command.Command{ID: first, Request: ownerLock("a", "x")})
	s.entry(command.Command{ID: later, Request: held})
	s.entry(command.Command{ID: first, Request: held})
	for i := range 6 {
		var r lockcluster.SetConfig
		for k := range 200 {
			r.Settings = append(r.Settings, lockcluster.Setting{Name: fmt.Sprint(i, "-", k), Value: "v"})
		}
		s.do(r)
	}
}

func (s *script) refusedMigrations() {
	held, token := pullLock("a", 1, "github.com"), lockcluster.Token{Epoch: 1, Counter: 1}
	legacy := lockcluster.Migration{Mode: lockcluster.ModeLegacy, Legacy: "redis", Namespace: scriptNS}
	lock, doc := storedLock(ownerLock("b", "x")), lockcluster.Document{Namespace: scriptNS, Key: "k", Revision: 1}
	apply := lockcluster.CommandLock{Namespace: scriptNS, Name: "apply", Value: []byte("v"), Token: token, Revision: 1}
	s.do(
		held,
		lockcluster.SetMigration{ExpectedEpoch: 7, Next: legacy},
		lockcluster.SetMigration{ExpectedEpoch: 1, Next: legacy, IfEmpty: true},
		lockcluster.Mirror{Namespace: scriptNS, Epoch: 7},
		lockcluster.Mirror{Namespace: scriptNS, Epoch: 1, Locks: []lockcluster.Lock{lock, lock}},
		lockcluster.Mirror{Namespace: scriptNS, Epoch: 1, Locks: []lockcluster.Lock{storedLock(pullLock("b", 2, "gitlab.com"))}},
		lockcluster.Mirror{Namespace: scriptNS, Epoch: 1, CommandLocks: []lockcluster.CommandLock{apply, apply}},
		lockcluster.Mirror{Namespace: scriptNS, Epoch: 1, Documents: []lockcluster.Document{doc, doc}},
		lockcluster.Shadow{Namespace: scriptNS, Epoch: 7},
	)
	s.migrate(lockcluster.ModeGradual, lockcluster.SystemLegacy, false)
	s.migrate(lockcluster.ModeGradual, lockcluster.SystemEnhanced, false)
	m := s.migration()
	s.do(held, lockcluster.Routed{Epoch: m.Epoch, GradualEpoch: m.GradualEpoch, Base: m.Active, Assignment: lockcluster.SystemLegacy, Request: held})
	for _, gateClosed := range []bool{true, false} {
		s.migrate(lockcluster.ModeLegacy, 0, gateClosed)
		s.do(held)
	}
}

func (s *script) refusedWaits() {
	held := ownerLock("a", "x")
	all := edited(waitFor(ownerLock("a", "y"), ownerLock("b", "y")), func(r *lockcluster.AcquireBatch) { r.Async, r.Session = true, "none" })
	s.enable(lockcluster.FeatureEvents, lockcluster.FeatureDeadlocks)
	for _, f := range command.FeaturesOf(all) {
		s.do(all)
		s.enable(f)
	}
	s.do(all, held, lockcluster.Extend{Namespace: scriptNS, Text: held.Key.Text()})
	cancel := lockcluster.CancelWait{Namespace: scriptNS, Ticket: s.do(waitFor(ownerLock("a", "y"))).Ticket}
	s.do(edited(cancel, func(r *lockcluster.CancelWait) { r.Owner = &held.Owner }), cancel, cancel)
	s.do(waitFor(pullLock("a", 1, "")), lockcluster.ReleaseByPull{Namespace: scriptNS, Repo: "org/app", Pull: 1})
	s.do(waitFor(ownerLock("a", "y")))
	s.expire(lockcluster.RecordTicket)
}

func (s *script) endedSessions() {
	for _, delay := range []time.Duration{0, time.Second} {
		id := delay.String()
		s.do(lockcluster.OpenSession{Namespace: scriptNS, Session: id, TTL: time.Minute, LockDelay: delay})
		for _, path := range []string{"a", id} {
			s.do(lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{ownerLock(path, id)}, Wait: true, Session: id})
		}
	}
	s.expire(lockcluster.RecordSession)
	s.do(lockcluster.KeepAlive{Namespace: scriptNS, Session: "0s"}, lockcluster.CloseSession{Namespace: scriptNS, Session: "0s"})
}

// deadlock closes a cycle that is longer than its text shows.
func (s *script) deadlock() {
	const size = 12
	for i := range size {
		s.do(pullLock(fmt.Sprint("cycle", i), i, ""))
	}
	for i := range size {
		s.do(waitFor(pullLock(fmt.Sprint("cycle", (i+1)%size), i, "")))
	}
	s.do(ownerLock("p", "p"), ownerLock("q", "q"), waitFor(ownerLock("q", "p")), waitFor(ownerLock("p", "q")))
}

func (s *script) refusedUsers() {
	token := bytes.Repeat([]byte{7}, lockcluster.TokenHashSize)
	user := lockcluster.PutUser{Name: "ci", Role: lockcluster.RoleAdmin, Token: token}
	sender := &lockcluster.Origin{User: user.Name, Token: command.TokenHint(token)}
	s.do(
		lockcluster.RegisterNode{NodeID: "n1"}, lockcluster.PutUser{Name: "n1", Role: lockcluster.RoleClient},
		lockcluster.RemoveUser{Name: user.Name}, lockcluster.PutUser{Name: user.Name, Condition: lockcluster.PutIfPresent}, user,
		edited(user, func(r *lockcluster.PutUser) { r.Condition = lockcluster.PutIfAbsent }),
		edited(user, func(r *lockcluster.PutUser) { r.Name = "other" }),
	)
	s.as(sender, ownerLock("forced", "x"), lockcluster.ForceRelease{Namespace: scriptNS, Text: "org/app/forced/default/", Actor: "ops", Reason: "test"})
	s.as(sender, waitFor(ownerLock("a", "y")))
	for role := lockcluster.RoleAdmin; role > 0; role-- {
		s.do(lockcluster.PutUser{Name: user.Name, Role: role, Namespaces: []string{"db1"}})
		s.as(sender, ownerLock("b", "y"), lockcluster.RemoveUser{Name: "other"})
	}
	s.do(lockcluster.RemoveUser{Name: user.Name})
	s.as(sender, ownerLock("b", "y"))
}

func (s *script) maintenances() {
	for _, r := range []lockcluster.SetMaintenance{maintenanceOf("", ""), maintenanceOf("r", ""), maintenanceOf("", "w"), maintenanceOf("r", "w")} {
		s.do(edited(r, func(r *lockcluster.SetMaintenance) { r.End = true }), r, r)
	}
	s.do(ownerLock("free", "x"), waitFor(ownerLock("free", "x")))
	s.bulk(lockcluster.MaintenancesMax-4, func(i int) lockcluster.Request { return maintenanceOf(fmt.Sprint(i), "") })
	s.do(maintenanceOf("last", ""))
	s.migrate(lockcluster.ModeShadow, 0, false)
}

// limitLogs returns logs that reach the limits of a cluster and of one entry.
func limitLogs(t *testing.T, level int) (all []recording) {
	t.Helper()
	begin := func(name string, features ...lockcluster.Feature) *script {
		s := newScript(t, name, level)
		s.fsm = nil
		s.enable(features...)
		return s
	}
	fill := func(s *script, limit int, request func(i int) lockcluster.Request) {
		s.bulk(limit, request)
		s.do(request(limit))
		all = append(all, s.recording)
	}
	queue := func(name string, features ...lockcluster.Feature) *script {
		s := begin(name, append(features, lockcluster.FeaturePriorities, lockcluster.FeatureBatches)...)
		s.do(ownerLock("a", "x"))
		return s
	}
	session := func(i int) lockcluster.Request {
		return lockcluster.OpenSession{Namespace: scriptNS, Session: fmt.Sprint(i), TTL: time.Minute}
	}
	fill(begin("sessions", lockcluster.FeatureTimeouts), lockcluster.SessionsMax, session)
	fill(begin("users"), lockcluster.UsersMax, func(i int) lockcluster.Request {
		return lockcluster.PutUser{Name: fmt.Sprint(i), Role: lockcluster.RoleClient}
	})
	s := begin("session-locks", lockcluster.FeatureTimeouts)
	s.do(session(0))
	fill(s, lockcluster.SessionItemsMax, func(i int) lockcluster.Request {
		return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{ownerLock(fmt.Sprint(i), "x")}, Session: "0"}
	})
	fill(queue("queue"), lockcluster.QueueLengthMax, func(i int) lockcluster.Request { return waitFor(ownerLock("a", fmt.Sprint(i))) })
	many := waitFor(ownerLock("a", "y"))
	for i := range lockcluster.BatchSizeMax - 1 {
		many.Locks = append(many.Locks, ownerLock(fmt.Sprint("b", i), "y"))
	}
	fill(queue("waiters"), lockcluster.WaitersMax/lockcluster.BatchSizeMax, func(int) lockcluster.Request { return many })

	s = queue("waiting-bytes")
	large := waitFor(edited(ownerLock("a", "y"), func(r *lockcluster.Acquire) { r.Value = make([]byte, lockcluster.ValueSizeMax) }))
	s.do(slices.Repeat([]lockcluster.Request{large}, 16)...)
	all = append(all, s.recording)

	if level >= command.LevelReplicas {
		s = begin("kept")
		s.bulk(lockcluster.KeptMax+1, func(i int) lockcluster.Request { return ownerLock(fmt.Sprint(i), "x") })
		fill(s, lockcluster.KeptMax, func(i int) lockcluster.Request { return releaseAndKeep(ownerLock(fmt.Sprint(i), "x")) })
	}

	s = queue("search", lockcluster.FeatureDeadlocks)
	s.bulk(10_000, func(i int) lockcluster.Request { return ownerLock(fmt.Sprint("b", i), "y") })
	s.bulk(10_000, func(i int) lockcluster.Request { return waitFor(ownerLock(fmt.Sprint("b", i), "x")) })
	s.do(waitFor(ownerLock("a", "z")))
	return append(all, s.recording, workLog(t, level))
}

// workLog reaches the limits of what one entry may cost.
func workLog(t *testing.T, level int) recording {
	t.Helper()
	s := newScript(t, "work", level)
	s.bulk(1000, func(i int) lockcluster.Request { return pullLock(fmt.Sprint(i), 1, "github.com") })
	listing := lockcluster.RangeCondition{Kind: lockcluster.RecordLock, Digest: state.RangeDigest(s.fsm.Store().View(), scriptNS, lockcluster.RecordLock, "")}
	s.fsm = nil
	long := lockcluster.Txn{Namespace: scriptNS, Ranges: slices.Repeat([]lockcluster.RangeCondition{listing}, 1001)}
	s.entry(s.withID(long), s.withID(long))
	misses := slices.Repeat([]lockcluster.Request{lockcluster.ReleaseByPull{Namespace: scriptNS, Repo: "org/app", Pull: 1, Host: "gitlab.com"}}, 300)
	s.entry(s.withID(txnOf(misses...)), s.withID(ownerLock("a", "x")))
	s.do(
		lockcluster.SetMigration{ExpectedEpoch: 1, Next: lockcluster.Migration{Mode: lockcluster.ModeShadow, Legacy: "redis", Namespace: scriptNS}},
		lockcluster.Shadow{Namespace: scriptNS, Epoch: 2, Requests: misses},
	)
	return s.recording
}
