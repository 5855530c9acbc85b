package command_test

import (
	"bytes"
	"maps"
	"time"

	"github.com/lockcluster/lockcluster"
)

// The samples have every field of every log message set; TestSamplesSetEveryField
// finds one that is forgotten.

var (
	sampleTime = time.Date(2026, 3, 4, 5, 6, 7, 891234567, time.FixedZone("", 2*3600+30*60))
	sampleID   = lockcluster.RequestID{ClientID: "0123456789abcdef0123456789abcdef", Sequence: 42, AckedBelow: 40}
)

func sampleAcquire() lockcluster.Acquire {
	return lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: "db1", Repo: "group/sub/repo", Path: "env/prod", Workspace: "default", Project: "web"},
		Owner: lockcluster.Owner{Host: "gitlab.example", Repo: "group/sub/repo", Pull: 7, ID: "runner-1"},
		User:  "jane \xff", Priority: lockcluster.PriorityHigh, TTL: 90 * time.Second, AcquiredAt: sampleTime,
		Value: []byte("{\"raw\":\"\x00\xff\"}"),
	}
}

func samplePut() lockcluster.PutDocument {
	return lockcluster.PutDocument{
		Namespace: "default", Key: "group/sub/repo::7", Value: []byte("status"), Condition: lockcluster.PutIfPresent, TTL: time.Hour, KeepTTL: true,
	}
}

func sampleLockCommand() lockcluster.LockCommand {
	return lockcluster.LockCommand{Namespace: "default", Name: "apply", LockedAt: sampleTime, Value: []byte("locked")}
}

// sampleRequests has one request of each type under the name of its golden file.
func sampleRequests() map[string]lockcluster.Request {
	owner := lockcluster.Owner{Host: "github.com", Repo: "org/app", Pull: 3}
	return map[string]lockcluster.Request{
		"acquire": sampleAcquire(),
		"release": lockcluster.Release{
			Namespace: "default", Text: "org/app/./default/",
			Guard: lockcluster.Guard{Owner: &owner, Pull: 3, Token: lockcluster.Token{Epoch: 2, Counter: 9}, Revision: 77},
		},
		"release-by-pull": lockcluster.ReleaseByPull{Namespace: "default", Repo: "org/app", Pull: 3, Host: "github.com"},
		"lock-command":    sampleLockCommand(),
		"unlock-command":  lockcluster.UnlockCommand{Namespace: "default", Name: "apply", Revision: 12, Token: lockcluster.Token{Epoch: 3, Counter: 4}},
		"put-document":    samplePut(),
		"delete-document": lockcluster.DeleteDocument{Namespace: "default", Key: "k\x00", Revision: 13},
		"set-ttl":         lockcluster.SetTTL{Namespace: "default", Key: "k", TTL: time.Minute},
		"txn": lockcluster.Txn{
			Namespace:  "default",
			Conditions: []lockcluster.Condition{{Kind: lockcluster.RecordDocument, Key: "k", Revision: 5}},
			Ranges:     []lockcluster.RangeCondition{{Kind: lockcluster.RecordLock, Prefix: "org/", Digest: []byte("0123456789abcdef")}},
			Requests:   []lockcluster.Request{sampleAcquire(), samplePut(), lockcluster.UnlockCommand{Namespace: "default", Name: "plan"}},
		},
		"expire": lockcluster.Expire{Namespace: "default", Kind: lockcluster.RecordLock, Key: "org/app/./default/", LeaseEpoch: 4, Term: 6},
		"import": lockcluster.Import{
			Namespace: "default", Locks: []lockcluster.Acquire{sampleAcquire()},
			CommandLocks: []lockcluster.LockCommand{sampleLockCommand()}, Documents: []lockcluster.PutDocument{samplePut()},
		},
		"register-node": lockcluster.RegisterNode{
			NodeID: "n1", RaftAddr: "10.0.0.1:7001", GRPCAddr: "10.0.0.1:7101", HTTPAddr: "10.0.0.1:7201", RESPAddr: "10.0.0.1:7301",
			Version: "v1.2.3", FeatureLevel: 2,
		},
		"checkpoint": lockcluster.Checkpoint{},
		"bump-epoch": lockcluster.BumpEpoch{Reason: "restored"},
	}
}

// allSamples has the requests of the migration between two systems too; they came
// after the golden entry.
func allSamples() map[string]lockcluster.Request {
	all := sampleRequests()
	maps.Copy(all, migrationRequests())
	maps.Copy(all, queueRequests())
	return all
}

var sampleAssignment = lockcluster.Assignment{System: lockcluster.SystemLegacy, Epoch: 31}

func sampleLock() *lockcluster.Lock {
	lock := *sampleResult().Lock
	lock.Assignment = sampleAssignment
	return &lock
}

func migrationRequests() map[string]lockcluster.Request {
	res := sampleResult()
	res.CommandLock.Assignment, res.Document.Assignment = sampleAssignment, sampleAssignment
	return map[string]lockcluster.Request{
		"set-migration": lockcluster.SetMigration{ExpectedEpoch: 30, IfEmpty: true, Next: lockcluster.Migration{
			Epoch: 31, Mode: lockcluster.ModeGradual, Active: lockcluster.SystemLegacy, GateClosed: true, Legacy: "boltdb",
			LegacyHost: "n1", Namespace: "default", Percentage: 25, GradualEpoch: 29, ChangedAt: sampleTime, Reason: "try it \xff",
			Canary: []lockcluster.CanaryRule{{ProjectName: "web", Workspace: "staging", UserGroup: "platform"}},
		}},
		"set-config": lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: "migration.mode", Value: "gradual"}}},
		"mirror": lockcluster.Mirror{
			Namespace: "default", Epoch: 31, Locks: []lockcluster.Lock{*sampleLock()},
			Deletes:      []lockcluster.RecordRef{{Namespace: "default", Kind: lockcluster.RecordDocument, Key: "k\x00\xff"}},
			CommandLocks: []lockcluster.CommandLock{*res.CommandLock}, Documents: []lockcluster.Document{*res.Document},
		},
		"shadow": lockcluster.Shadow{Namespace: "default", Epoch: 31, Requests: []lockcluster.Request{
			sampleAcquire(),
			lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{samplePut()}},
			lockcluster.Import{Namespace: "default", Locks: []lockcluster.Acquire{sampleAcquire()}},
		}},
		"resolve": lockcluster.Resolve{Namespace: "default", Digest: 1 << 63, Found: lockcluster.Result{Lock: sampleLock(), Text: "nonce"}},
		"release-by-pull-max-token": lockcluster.ReleaseByPull{
			Namespace: "default", Repo: "org/app", Pull: 3, MaxToken: lockcluster.Token{Epoch: 3, Counter: 4},
		},
		"put-document-revision": lockcluster.PutDocument{Namespace: "default", Key: "k", Value: []byte("v"), Revision: 14},
		"mirror-token":          lockcluster.Mirror{Namespace: "default", Epoch: 31, Token: lockcluster.Token{Epoch: 31, Counter: 40}},
		"routed-token": lockcluster.Routed{
			Epoch: 31, GradualEpoch: 29, Base: lockcluster.SystemLegacy, Assignment: lockcluster.SystemLegacy, Request: sampleAcquire(),
			Token: lockcluster.Token{Epoch: 31, Counter: 41},
		},
		"routed": lockcluster.Routed{
			Epoch: 31, GradualEpoch: 29, Base: lockcluster.SystemLegacy, Assignment: lockcluster.SystemEnhanced, Request: sampleAcquire(),
		},
	}
}

func queueRequests() map[string]lockcluster.Request {
	owner := lockcluster.Owner{Host: "github.com", Repo: "org/app", Pull: 3}
	guard := lockcluster.Guard{Owner: &owner, Pull: 3, Token: lockcluster.Token{Epoch: 2, Counter: 9}, Revision: 77}
	return map[string]lockcluster.Request{
		"acquire-batch": lockcluster.AcquireBatch{
			Locks: []lockcluster.Acquire{sampleAcquire()}, Wait: true, Async: true, Timeout: time.Minute, Session: "0123", Reason: "release day",
		},
		"cancel-wait":             lockcluster.CancelWait{Namespace: "default", Ticket: 1 << 40, Owner: &owner},
		"extend":                  lockcluster.Extend{Namespace: "default", Text: "org/app/./default/", Guard: guard, TTL: time.Minute},
		"open-session":            lockcluster.OpenSession{Namespace: "default", Session: "0123", Name: "runner", TTL: time.Minute, LockDelay: time.Second},
		"keep-alive":              lockcluster.KeepAlive{Namespace: "default", Session: "0123"},
		"keep-alive-ticket":       lockcluster.KeepAlive{Namespace: "default", Ticket: 7},
		"release-keep":            lockcluster.Release{Namespace: "default", Text: "org/app/./default/", Keep: time.Minute},
		"acquire-batch-heartbeat": lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{sampleAcquire()}, Wait: true, Heartbeat: time.Second},
		"resolve-code":            lockcluster.Resolve{Namespace: "default", Found: lockcluster.Result{Code: lockcluster.CodeNoHeartbeat, Args: []string{"15s"}}},
		"close-session":           lockcluster.CloseSession{Namespace: "default", Session: "0123"},
		"force-release": lockcluster.ForceRelease{
			Namespace: "default", Text: "org/app/./default/", Token: lockcluster.Token{Epoch: 2, Counter: 9}, Actor: "jane", Reason: "the runner is gone",
		},
		"set-maintenance": lockcluster.SetMaintenance{End: true, Maintenance: lockcluster.Maintenance{
			Namespace: "default", Repo: "org/app", Workspace: "prod", Actor: "jane", Reason: "the provider is down", Since: sampleTime,
		}},
		"set-maintenance-freeze": lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: "default", Actor: "jane", Reason: "year end", Freeze: true}},
		"put-user": lockcluster.PutUser{
			Name: "jane", Condition: lockcluster.PutIfPresent, Role: lockcluster.RoleOperator, Namespaces: []string{"default", "db1"},
			Token: bytes.Repeat([]byte{7}, lockcluster.TokenHashSize), Revoke: true,
		},
		"remove-user":  lockcluster.RemoveUser{Name: "jane"},
		"admin-action": lockcluster.AdminAction{Name: "remove-member", Target: "n3"},
	}
}

func sampleResult() lockcluster.Result {
	lock := lockcluster.Lock{
		Key:   lockcluster.Key{Namespace: "default", Repo: "org/app", Path: ".", Workspace: "default", Project: "p"},
		Kind:  lockcluster.KindLeased,
		Owner: lockcluster.Owner{Host: "github.com", Repo: "org/app", Pull: 3, ID: "x"}, User: "jane",
		Priority: lockcluster.PriorityLow, Token: lockcluster.Token{Epoch: 1, Counter: 2}, AcquiredAt: sampleTime,
		RenewedAt: sampleTime.Add(time.Second), TTL: time.Minute, LeaseEpoch: 8, Revision: 9, Value: []byte("v"),
	}
	return lockcluster.Result{
		Status: lockcluster.StatusHeld, Index: 100, Lock: &lock, Locks: []lockcluster.Lock{lock},
		CommandLock: &lockcluster.CommandLock{
			Namespace: "default", Name: "apply", LockedAt: sampleTime, Token: lockcluster.Token{Epoch: 1, Counter: 3}, Revision: 10, Value: []byte("c"),
		},
		Document: &lockcluster.Document{
			Namespace: "default", Key: "k", Value: []byte("d"), TTL: time.Hour, LeaseEpoch: 11, ArmedAt: sampleTime, Revision: 12,
		},
		Token: lockcluster.Token{Epoch: 1, Counter: 4}, Text: "held",
		Results: []lockcluster.Result{{Status: lockcluster.StatusGranted, Index: 100}},
	}
}
