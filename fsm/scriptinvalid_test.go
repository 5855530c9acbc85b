package fsm_test

import (
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

var tooLong = strings.Repeat("x", lockcluster.KeySizeMax+1)

// invalidRequests fails each validation of the requests about locks and documents.
func (s *script) invalidRequests() {
	type acquire = lockcluster.Acquire
	for _, edit := range []func(*acquire){
		func(r *acquire) { r.Key.Namespace = "" },
		func(r *acquire) { r.Key.Namespace = "a b" },
		func(r *acquire) { r.Key.Repo = "" },
		func(r *acquire) { r.Key.Repo = "a\x00" },
		func(r *acquire) { r.Key.Workspace = "" },
		func(r *acquire) { r.Key.Path = "" },
		func(r *acquire) { r.Key.Path = tooLong },
		func(r *acquire) { r.Owner.ID = "" },
		func(r *acquire) { r.Owner.ID = tooLong },
		func(r *acquire) { r.Owner.ID = "\xff" },
		func(r *acquire) { r.Owner.Pull = 1 },
		func(r *acquire) { r.Owner = lockcluster.Owner{Repo: "org/other", Pull: 1} },
		func(r *acquire) { r.Owner, r.TTL = lockcluster.Owner{Repo: "org/app", Pull: 1}, time.Minute },
		func(r *acquire) { r.Priority = 9 },
		func(r *acquire) { r.User = tooLong },
		func(r *acquire) { r.TTL = -1 },
		func(r *acquire) { r.Value = make([]byte, lockcluster.ValueSizeMax+1) },
	} {
		s.do(edited(ownerLock("a", "x"), edit))
	}
	s.do(
		lockcluster.Release{Namespace: scriptNS},
		lockcluster.ReleaseByPull{Namespace: scriptNS},
		lockcluster.LockCommand{Namespace: scriptNS, Name: "apply"},
		lockcluster.UnlockCommand{Namespace: scriptNS},
		lockcluster.DeleteDocument{Namespace: scriptNS, Key: tooLong},
		lockcluster.PutDocument{Namespace: scriptNS, Condition: 9},
		lockcluster.PutDocument{Namespace: scriptNS, KeepTTL: true, TTL: time.Minute},
		lockcluster.Expire{Namespace: scriptNS},
		lockcluster.BumpEpoch{Reason: tooLong},
		lockcluster.RegisterNode{},
		lockcluster.RegisterNode{NodeID: tooLong},
		lockcluster.Txn{Conditions: make([]lockcluster.Condition, 10_001)},
		lockcluster.Txn{Conditions: make([]lockcluster.Condition, 1)},
		lockcluster.Txn{Ranges: make([]lockcluster.RangeCondition, 1)},
		lockcluster.Import{Documents: make([]lockcluster.PutDocument, 10_001)},
	)
	for _, id := range []lockcluster.RequestID{{ClientID: "no-sequence"}, {ClientID: "a b", Sequence: 1}} {
		s.entry(command.Command{ID: id, Request: ownerLock("a", "x")})
	}
}

// invalidWaits does so for sessions, queues, maintenances and users.
func (s *script) invalidWaits() {
	a, pull := ownerLock("a", "x"), pullLock("a", 1, "")
	s.do(
		waitFor(), waitFor(a, a), waitFor(a, ownerLock("b", "y")),
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{pull}, Session: "s"},
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{a}, Async: true},
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{a}, Wait: true},
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{a}, Reason: tooLong},
		lockcluster.CancelWait{Namespace: scriptNS},
		lockcluster.OpenSession{Namespace: scriptNS, Session: "s"},
		lockcluster.OpenSession{Namespace: scriptNS, Session: "s", TTL: time.Minute, Name: tooLong},
		lockcluster.KeepAlive{Namespace: scriptNS},
		lockcluster.ForceRelease{},
		lockcluster.ForceRelease{Actor: tooLong, Reason: "test"},
		lockcluster.ForceRelease{Actor: "ops", Reason: tooLong},
		lockcluster.PutUser{Condition: 9},
		lockcluster.PutUser{Role: lockcluster.RoleNode},
		lockcluster.PutUser{},
		lockcluster.PutUser{Condition: lockcluster.PutIfPresent, Namespaces: []string{scriptNS}},
		lockcluster.PutUser{Role: lockcluster.RoleClient, Token: []byte("short")},
		lockcluster.PutUser{Role: lockcluster.RoleClient, Namespaces: make([]string, lockcluster.UserNamespacesMax+1)},
		lockcluster.RemoveUser{},
		lockcluster.AdminAction{},
	)
}

// invalidMigrations does so for the requests of a migration.
func (s *script) invalidMigrations() {
	type migration = lockcluster.Migration
	for _, edit := range []func(*migration){
		func(m *migration) { m.Mode = 9 },
		func(m *migration) { m.Mode = lockcluster.ModeBlueGreen },
		func(m *migration) { m.Active = lockcluster.SystemEnhanced },
		func(m *migration) { m.Legacy = "etcd" },
		func(m *migration) { m.Legacy = "" },
		func(m *migration) { m.Percentage = 101 },
		func(m *migration) { m.Reason = tooLong },
		func(m *migration) { m.Canary = make([]lockcluster.CanaryRule, lockcluster.CanaryRulesMax+1) },
		func(m *migration) { m.Canary = make([]lockcluster.CanaryRule, 1) },
		func(m *migration) { m.Canary = []lockcluster.CanaryRule{{Workspace: tooLong}} },
	} {
		s.do(lockcluster.SetMigration{Next: edited(migration{Mode: lockcluster.ModeLegacy, Legacy: "redis", Namespace: scriptNS}, edit)})
	}
	for _, edit := range []func(*lockcluster.Lock){
		func(l *lockcluster.Lock) { l.Priority = 0 },
		func(l *lockcluster.Lock) { l.Key.Namespace = "db1" },
	} {
		s.do(lockcluster.Mirror{Namespace: scriptNS, Locks: []lockcluster.Lock{edited(storedLock(ownerLock("a", "x")), edit)}})
	}
	if s.level > command.LevelFirst { // see unreachable
		unrevised := edited(storedLock(ownerLock("a", "x")), func(l *lockcluster.Lock) { l.Revision = 0 })
		s.do(lockcluster.Mirror{Namespace: scriptNS, Locks: []lockcluster.Lock{unrevised}})
	}
	own, other := ownerLock("a", "x"), lockcluster.DeleteDocument{Namespace: "db1"}
	routed := lockcluster.Routed{GradualEpoch: 1, Base: lockcluster.SystemLegacy, Assignment: lockcluster.SystemEnhanced, Request: own}
	s.do(
		lockcluster.SetConfig{Settings: make([]lockcluster.Setting, 201)},
		lockcluster.SetConfig{Settings: make([]lockcluster.Setting, 1)},
		lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: "a", Value: tooLong}}},
		lockcluster.Mirror{Namespace: scriptNS, Deletes: make([]lockcluster.RecordRef, 1001)},
		lockcluster.Mirror{Namespace: scriptNS, Deletes: make([]lockcluster.RecordRef, 1)},
		lockcluster.Mirror{Namespace: scriptNS, CommandLocks: []lockcluster.CommandLock{{Namespace: "db1", Name: "apply", Value: []byte("v")}}},
		lockcluster.Mirror{Namespace: scriptNS, Documents: []lockcluster.Document{{Namespace: "db1", Key: "k"}}},
		lockcluster.Shadow{Namespace: scriptNS, Requests: slices.Repeat([]lockcluster.Request{own}, 1001)},
		lockcluster.Shadow{Namespace: scriptNS, Requests: []lockcluster.Request{other}},
		lockcluster.Shadow{Namespace: scriptNS, Requests: []lockcluster.Request{txnOf(own, other)}},
		edited(routed, func(r *lockcluster.Routed) { r.Base = 9 }),
		edited(routed, func(r *lockcluster.Routed) { r.GradualEpoch = 0 }),
		edited(routed, func(r *lockcluster.Routed) { r.Request = lockcluster.Import{Namespace: scriptNS} }),
		edited(routed, func(r *lockcluster.Routed) { r.Request = waitFor(own) }),
	)
}
