package command

import (
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command/logpb"
)

// types is the table of request types.
var types = []*Type{
	entry(Type{Name: "acquire", Permission: lockcluster.RoleClient, Method: "Acquire", InTransaction: true, Legacy: true},
		form[lockcluster.Acquire, *logpb.Acquire]{
			decide: Rules.Acquire, validate: validateAcquire, toPB: sure(acquireToPB), fromPB: sure(acquireFromPB),
			namespace: func(r lockcluster.Acquire) string { return r.Key.Namespace },
			record: func(r lockcluster.Acquire) lockcluster.RecordRef {
				return lockcluster.RecordRef{Namespace: r.Key.Namespace, Kind: lockcluster.RecordLock, Key: r.Key.Text()}
			},
			ttl:   func(r lockcluster.Acquire) time.Duration { return r.TTL },
			value: func(r lockcluster.Acquire) []byte { return r.Value },
		}),
	entry(Type{Name: "release", Permission: lockcluster.RoleClient, Method: "Release", InTransaction: true, Legacy: true, Urgent: true},
		form[lockcluster.Release, *logpb.Release]{
			decide: Rules.Release, validate: validateRelease, toPB: sure(releaseToPB), fromPB: sure(releaseFromPB),
			level:     levelOfOptions[lockcluster.Release],
			namespace: func(r lockcluster.Release) string { return r.Namespace },
			record: func(r lockcluster.Release) lockcluster.RecordRef {
				return lockcluster.RecordRef{Namespace: r.Namespace, Kind: lockcluster.RecordLock, Key: r.Text}
			},
		}),
	entry(Type{Name: "release-by-pull", Permission: lockcluster.RoleClient, Method: "ReleaseByPull", InTransaction: true, Legacy: true, Urgent: true},
		form[lockcluster.ReleaseByPull, *logpb.ReleaseByPull]{
			decide: Rules.ReleaseByPull, validate: validateReleaseByPull, toPB: sure(releaseByPullToPB), fromPB: sure(releaseByPullFromPB),
			namespace: func(r lockcluster.ReleaseByPull) string { return r.Namespace },
		}),
	entry(Type{Name: "lock-command", Permission: lockcluster.RoleClient, Method: "LockCommand", InTransaction: true, Legacy: true},
		form[lockcluster.LockCommand, *logpb.LockCommand]{
			decide: Rules.LockCommand, validate: validateLockCommand, toPB: sure(lockCommandToPB), fromPB: sure(lockCommandFromPB),
			namespace: func(r lockcluster.LockCommand) string { return r.Namespace },
			record:    func(r lockcluster.LockCommand) lockcluster.RecordRef { return commandRef(r.Namespace, r.Name) },
			value:     func(r lockcluster.LockCommand) []byte { return r.Value },
		}),
	entry(Type{Name: "unlock-command", Permission: lockcluster.RoleClient, Method: "UnlockCommand", InTransaction: true, Legacy: true, Urgent: true},
		form[lockcluster.UnlockCommand, *logpb.UnlockCommand]{
			decide: Rules.UnlockCommand, validate: validateUnlockCommand, toPB: sure(unlockCommandToPB), fromPB: sure(unlockCommandFromPB),
			namespace: func(r lockcluster.UnlockCommand) string { return r.Namespace },
			record:    func(r lockcluster.UnlockCommand) lockcluster.RecordRef { return commandRef(r.Namespace, r.Name) },
		}),
	entry(Type{Name: "put-document", Permission: lockcluster.RoleClient, Method: "PutDocument", InTransaction: true, Legacy: true, Grows: true},
		form[lockcluster.PutDocument, *logpb.PutDocument]{
			decide: Rules.PutDocument, validate: validatePut, toPB: sure(putToPB), fromPB: sure(putFromPB),
			namespace: func(r lockcluster.PutDocument) string { return r.Namespace },
			record:    func(r lockcluster.PutDocument) lockcluster.RecordRef { return documentRef(r.Namespace, r.Key) },
			ttl:       func(r lockcluster.PutDocument) time.Duration { return r.TTL },
			value:     func(r lockcluster.PutDocument) []byte { return r.Value },
		}),
	entry(Type{Name: "delete-document", Permission: lockcluster.RoleClient, Method: "DeleteDocument", InTransaction: true, Legacy: true},
		form[lockcluster.DeleteDocument, *logpb.DeleteDocument]{
			decide: Rules.DeleteDocument, validate: validateDelete, toPB: sure(deleteToPB), fromPB: sure(deleteFromPB),
			namespace: func(r lockcluster.DeleteDocument) string { return r.Namespace },
			record:    func(r lockcluster.DeleteDocument) lockcluster.RecordRef { return documentRef(r.Namespace, r.Key) },
		}),
	entry(Type{Name: "set-ttl", Permission: lockcluster.RoleClient, Method: "SetTTL", InTransaction: true, Legacy: true},
		form[lockcluster.SetTTL, *logpb.SetTTL]{
			decide: Rules.SetTTL, validate: validateSetTTL, toPB: sure(setTTLToPB), fromPB: sure(setTTLFromPB),
			namespace: func(r lockcluster.SetTTL) string { return r.Namespace },
			record:    func(r lockcluster.SetTTL) lockcluster.RecordRef { return documentRef(r.Namespace, r.Key) },
			ttl:       func(r lockcluster.SetTTL) time.Duration { return r.TTL },
		}),
	entry(Type{Name: "transaction", Permission: lockcluster.RoleClient, Method: "Txn", Legacy: true},
		form[lockcluster.Txn, *logpb.Txn]{
			decide: Rules.Txn, validate: validateTxn, toPB: txnToPB, fromPB: txnFromPB,
			namespace: func(r lockcluster.Txn) string { return r.Namespace },
			parts:     func(r lockcluster.Txn) []lockcluster.Request { return r.Requests },
		}),
	entry(Type{Name: "import", Permission: lockcluster.RoleOperator, Method: "Import", Legacy: true, Grows: true},
		form[lockcluster.Import, *logpb.Import]{
			decide: Rules.Import, validate: validateImport, toPB: sure(importToPB), fromPB: sure(importFromPB),
			namespace: func(r lockcluster.Import) string { return r.Namespace },
			parts:     importParts,
		}),

	// Sessions, and requests that wait.
	entry(Type{Name: "acquire-batch", Permission: lockcluster.RoleClient, Method: "AcquireBatch", Level: LevelQueues},
		form[lockcluster.AcquireBatch, *logpb.AcquireBatch]{
			decide: Rules.AcquireBatch, validate: validateAcquireBatch, toPB: sure(acquireBatchToPB), fromPB: sure(acquireBatchFromPB),
			namespace: namespaceOfBatch, features: featuresOfBatch, level: levelOfOptions[lockcluster.AcquireBatch],
		}),
	entry(Type{Name: "cancel-wait", Permission: lockcluster.RoleClient, Method: "CancelWait", Level: LevelQueues, Urgent: true},
		form[lockcluster.CancelWait, *logpb.CancelWait]{
			decide: Rules.CancelWait, validate: validateCancelWait, toPB: sure(cancelWaitToPB), fromPB: sure(cancelWaitFromPB),
			namespace: func(r lockcluster.CancelWait) string { return r.Namespace },
		}),
	entry(Type{Name: "extend", Permission: lockcluster.RoleClient, Method: "Extend", Level: LevelQueues, Urgent: true},
		form[lockcluster.Extend, *logpb.Extend]{
			decide: Rules.Extend, validate: validateExtend, toPB: sure(extendToPB), fromPB: sure(extendFromPB),
			namespace: func(r lockcluster.Extend) string { return r.Namespace },
			record: func(r lockcluster.Extend) lockcluster.RecordRef {
				return lockcluster.RecordRef{Namespace: r.Namespace, Kind: lockcluster.RecordLock, Key: r.Text}
			},
			ttl:      func(r lockcluster.Extend) time.Duration { return r.TTL },
			features: func(lockcluster.Extend) []lockcluster.Feature { return timeouts },
		}),
	entry(Type{Name: "open-session", Permission: lockcluster.RoleClient, Method: "OpenSession", Level: LevelQueues},
		form[lockcluster.OpenSession, *logpb.OpenSession]{
			decide: Rules.OpenSession, validate: validateOpenSession, toPB: sure(openSessionToPB), fromPB: sure(openSessionFromPB),
			namespace: func(r lockcluster.OpenSession) string { return r.Namespace },
			features:  func(lockcluster.OpenSession) []lockcluster.Feature { return timeouts },
		}),
	entry(Type{Name: "keep-alive", Permission: lockcluster.RoleClient, Quiet: true, Method: "KeepAlive", Level: LevelQueues, Urgent: true},
		form[lockcluster.KeepAlive, *logpb.KeepAlive]{
			decide: Rules.KeepAlive, validate: validateKeepAlive, toPB: sure(keepAliveToPB), fromPB: sure(keepAliveFromPB),
			level:     levelOfOptions[lockcluster.KeepAlive],
			namespace: func(r lockcluster.KeepAlive) string { return r.Namespace },
		}),
	entry(Type{Name: "close-session", Permission: lockcluster.RoleClient, Method: "CloseSession", Level: LevelQueues, Urgent: true},
		form[lockcluster.CloseSession, *logpb.CloseSession]{
			decide: Rules.CloseSession, validate: validateCloseSession, toPB: sure(closeSessionToPB), fromPB: sure(closeSessionFromPB),
			namespace: func(r lockcluster.CloseSession) string { return r.Namespace },
		}),
	entry(Type{Name: "force-release", Permission: lockcluster.RoleOperator, Method: "ForceRelease", Level: LevelQueues, Urgent: true},
		form[lockcluster.ForceRelease, *logpb.ForceRelease]{
			decide: Rules.ForceRelease, validate: validateForceRelease, toPB: sure(forceReleaseToPB), fromPB: sure(forceReleaseFromPB),
			namespace: func(r lockcluster.ForceRelease) string { return r.Namespace },
		}),
	entry(Type{Name: "set-maintenance", Permission: lockcluster.RoleOperator, Method: "SetMaintenance", Level: LevelQueues},
		form[lockcluster.SetMaintenance, *logpb.SetMaintenance]{
			decide: Rules.SetMaintenance, validate: validateSetMaintenance, toPB: sure(setMaintenanceToPB), fromPB: sure(setMaintenanceFromPB),
			namespace: func(r lockcluster.SetMaintenance) string { return r.Namespace },
			level:     levelOfMaintenance,
		}),

	// Users.
	entry(Type{Name: "put-user", Permission: lockcluster.RoleAdmin, Method: "PutUser", Level: LevelUsers},
		form[lockcluster.PutUser, *logpb.PutUser]{
			decide: Rules.PutUser, validate: validatePutUser, toPB: sure(putUserToPB), fromPB: sure(putUserFromPB),
		}),
	entry(Type{Name: "remove-user", Permission: lockcluster.RoleAdmin, Method: "RemoveUser", Level: LevelUsers},
		form[lockcluster.RemoveUser, *logpb.RemoveUser]{
			decide: Rules.RemoveUser, validate: func(r lockcluster.RemoveUser) error { return validateUserName(r.Name) },
			toPB: sure(func(r lockcluster.RemoveUser) *logpb.RemoveUser { return &logpb.RemoveUser{Name: []byte(r.Name)} }),
			fromPB: sure(func(p *logpb.RemoveUser) lockcluster.RemoveUser {
				return lockcluster.RemoveUser{Name: string(p.GetName())}
			}),
		}),
	entry(Type{Name: "admin-action", Permission: lockcluster.RoleNode, Level: LevelUsers},
		form[lockcluster.AdminAction, *logpb.AdminAction]{
			decide: Rules.AdminAction, validate: validateAdminAction,
			toPB: sure(func(r lockcluster.AdminAction) *logpb.AdminAction {
				return &logpb.AdminAction{Name: []byte(r.Name), Target: []byte(r.Target)}
			}),
			fromPB: sure(func(p *logpb.AdminAction) lockcluster.AdminAction {
				return lockcluster.AdminAction{Name: string(p.GetName()), Target: string(p.GetTarget())}
			}),
		}),

	entry(Type{Name: "expire", Permission: lockcluster.RoleNode, Legacy: true, LeaderOnly: true},
		form[lockcluster.Expire, *logpb.Expire]{
			decide: Rules.Expire, validate: validateExpire, toPB: sure(expireToPB), fromPB: sure(expireFromPB),
		}),
	entry(Type{Name: "register-node", Permission: lockcluster.RoleNode, Quiet: true},
		form[lockcluster.RegisterNode, *logpb.RegisterNode]{
			decide: Rules.RegisterNode, validate: validateNode, toPB: sure(nodeToPB), fromPB: sure(nodeFromPB),
		}),
	entry(Type{Name: "checkpoint", Permission: lockcluster.RoleNode, Quiet: true, LeaderOnly: true},
		form[lockcluster.Checkpoint, *logpb.Checkpoint]{
			decide: Rules.Checkpoint, validate: func(lockcluster.Checkpoint) error { return nil },
			toPB:   sure(func(lockcluster.Checkpoint) *logpb.Checkpoint { return &logpb.Checkpoint{} }),
			fromPB: sure(func(*logpb.Checkpoint) lockcluster.Checkpoint { return lockcluster.Checkpoint{} }),
		}),
	entry(Type{Name: "bump-epoch", Permission: lockcluster.RoleNode, LeaderOnly: true},
		form[lockcluster.BumpEpoch, *logpb.BumpEpoch]{
			decide: Rules.BumpEpoch, validate: validateBumpEpoch,
			toPB:   sure(func(r lockcluster.BumpEpoch) *logpb.BumpEpoch { return &logpb.BumpEpoch{Reason: r.Reason} }),
			fromPB: sure(func(p *logpb.BumpEpoch) lockcluster.BumpEpoch { return lockcluster.BumpEpoch{Reason: p.GetReason()} }),
		}),

	// Moving between two lock systems.
	entry(Type{Name: "set-migration", Permission: lockcluster.RoleOperator},
		form[lockcluster.SetMigration, *logpb.SetMigration]{
			decide: Rules.SetMigration, validate: validateSetMigration, toPB: sure(setMigrationToPB), fromPB: sure(setMigrationFromPB),
		}),
	entry(Type{Name: "set-config", Permission: lockcluster.RoleOperator},
		form[lockcluster.SetConfig, *logpb.SetConfig]{
			decide: Rules.SetConfig, validate: validateConfig, toPB: sure(setConfigToPB), fromPB: sure(setConfigFromPB),
			level: levelOfConfig,
		}),
	entry(Type{Name: "mirror", Permission: lockcluster.RoleNode, Quiet: true, Legacy: true},
		form[lockcluster.Mirror, *logpb.Mirror]{
			decide: Rules.Mirror, validate: validateMirror, toPB: sure(mirrorToPB), fromPB: sure(mirrorFromPB),
			namespace: func(r lockcluster.Mirror) string { return r.Namespace },
		}),
	entry(Type{Name: "shadow", Permission: lockcluster.RoleNode, Quiet: true},
		form[lockcluster.Shadow, *logpb.Shadow]{
			decide: Rules.Shadow, validate: validateShadow, toPB: shadowToPB, fromPB: shadowFromPB,
		}),
	entry(Type{Name: "routed", Permission: lockcluster.RoleNode, Legacy: true},
		form[lockcluster.Routed, *logpb.Routed]{
			decide: Rules.Routed, validate: validateRouted, toPB: routedToPB, fromPB: routedFromPB,
			namespace: func(r lockcluster.Routed) string { return NamespaceOf(r.Request) },
		}),
	entry(Type{Name: "resolve", Permission: lockcluster.RoleNode, Quiet: true},
		form[lockcluster.Resolve, *logpb.Resolve]{
			decide: Rules.Resolve, validate: func(r lockcluster.Resolve) error { return lockcluster.ValidateNamespace(r.Namespace) },
			toPB: sure(resolveToPB), fromPB: sure(resolveFromPB),
		}),
}

var timeouts = []lockcluster.Feature{lockcluster.FeatureTimeouts}

func commandRef(ns, name string) lockcluster.RecordRef {
	return lockcluster.RecordRef{Namespace: ns, Kind: lockcluster.RecordCommand, Key: name}
}

func documentRef(ns, key string) lockcluster.RecordRef {
	return lockcluster.RecordRef{Namespace: ns, Kind: lockcluster.RecordDocument, Key: key}
}

// importParts returns the records of an import as requests, each in its namespace.
func importParts(r lockcluster.Import) []lockcluster.Request {
	parts := make([]lockcluster.Request, 0, len(r.Locks)+len(r.CommandLocks)+len(r.Documents))
	for _, l := range r.Locks {
		l.Key.Namespace = r.Namespace
		parts = append(parts, l)
	}
	for _, c := range r.CommandLocks {
		c.Namespace = r.Namespace
		parts = append(parts, c)
	}
	for _, d := range r.Documents {
		d.Namespace = r.Namespace
		parts = append(parts, d)
	}
	return parts
}
