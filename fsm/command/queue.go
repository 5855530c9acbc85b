package command

import (
	"cmp"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command/logpb"
)

// This file has the log form and the validation of sessions and of requests that wait.

// Features has the features by their bits in the state's MetaRecord; never reorder.
var Features = [...]lockcluster.Feature{
	lockcluster.FeatureTimeouts, lockcluster.FeatureBatches, lockcluster.FeatureAsync,
	lockcluster.FeaturePriorities, lockcluster.FeatureDeadlocks, lockcluster.FeatureEvents,
}

// levelOfConfig returns the level of settings that turn features on or off: earlier nodes would
// only store them, and their state would differ.
func levelOfConfig(r lockcluster.SetConfig) int {
	for _, f := range Features {
		if slices.ContainsFunc(r.Settings, func(s lockcluster.Setting) bool { return s.Name == f.Setting() }) {
			return LevelQueues
		}
	}
	return 0
}

func acquireBatchToPB(r lockcluster.AcquireBatch) *logpb.AcquireBatch {
	pb := &logpb.AcquireBatch{Wait: r.Wait, Async: r.Async, TimeoutNs: int64(r.Timeout), Session: r.Session, Reason: []byte(r.Reason), HeartbeatNs: int64(r.Heartbeat)}
	for _, l := range r.Locks {
		pb.Locks = append(pb.Locks, acquireToPB(l))
	}
	return pb
}

func acquireBatchFromPB(p *logpb.AcquireBatch) lockcluster.AcquireBatch {
	r := lockcluster.AcquireBatch{
		Wait: p.GetWait(), Async: p.GetAsync(), Timeout: time.Duration(p.GetTimeoutNs()), Session: p.GetSession(), Reason: string(p.GetReason()),
		Heartbeat: time.Duration(p.GetHeartbeatNs()),
	}
	for _, l := range p.GetLocks() {
		r.Locks = append(r.Locks, acquireFromPB(l))
	}
	return r
}

func validateAcquireBatch(r lockcluster.AcquireBatch) error {
	if len(r.Locks) == 0 || len(r.Locks) > lockcluster.BatchSizeMax {
		return fmt.Errorf("%w: a batch has 1 to %d locks", lockcluster.ErrInvalid, lockcluster.BatchSizeMax)
	}
	first, texts := &r.Locks[0], make([]string, 0, len(r.Locks))
	for i := range r.Locks {
		l := &r.Locks[i]
		if err := validateAcquire(*l); err != nil {
			return err
		}
		if l.Key.Namespace != first.Key.Namespace || l.Owner.ID != first.Owner.ID || l.Owner.Pull != first.Owner.Pull ||
			l.Owner.Repo != first.Owner.Repo || l.Owner.Host != first.Owner.Host || l.Priority != first.Priority {
			return fmt.Errorf("%w: the locks of a batch have one namespace, owner and priority", lockcluster.ErrInvalid)
		}
		texts = append(texts, l.Key.Text())
	}
	slices.Sort(texts)
	if len(slices.Compact(texts)) < len(r.Locks) {
		return fmt.Errorf("%w: the batch has a lock twice", lockcluster.ErrInvalid)
	}
	switch {
	case r.Session != "" && first.Owner.ID == "":
		return fmt.Errorf("%w: a pull request's lock does not end with a session; use an owner id", lockcluster.ErrInvalid)
	case !r.Wait && (r.Async || r.Timeout != 0 || r.Heartbeat != 0):
		return fmt.Errorf("%w: only a request that waits has a time limit or a ticket", lockcluster.ErrInvalid)
	case r.Wait && r.Timeout == 0 && r.Session == "" && first.Owner.ID != "":
		return fmt.Errorf("%w: a wait needs an end: give it a time limit or a session", lockcluster.ErrInvalid)
	}
	if r.Session != "" {
		if err := validateSession(first.Key.Namespace, r.Session); err != nil {
			return err
		}
	}
	if err := cmp.Or(validateTTL(r.Timeout), validateTTL(r.Heartbeat)); err != nil {
		return err
	}
	return validateText("reason", r.Reason)
}

func namespaceOfBatch(r lockcluster.AcquireBatch) string {
	if len(r.Locks) == 0 {
		return ""
	}
	return r.Locks[0].Key.Namespace
}

func featuresOfBatch(r lockcluster.AcquireBatch) []lockcluster.Feature {
	var needed []lockcluster.Feature
	if r.Wait {
		needed = append(needed, lockcluster.FeaturePriorities)
	}
	if len(r.Locks) > 1 {
		needed = append(needed, lockcluster.FeatureBatches)
	}
	if r.Async {
		needed = append(needed, lockcluster.FeatureAsync)
	}
	if r.Session != "" {
		needed = append(needed, lockcluster.FeatureTimeouts)
	}
	return needed
}

func cancelWaitToPB(r lockcluster.CancelWait) *logpb.CancelWait {
	pb := &logpb.CancelWait{Namespace: r.Namespace, Ticket: r.Ticket}
	if r.Owner != nil {
		pb.Owner = ownerToPB(*r.Owner)
	}
	return pb
}

func cancelWaitFromPB(p *logpb.CancelWait) lockcluster.CancelWait {
	r := lockcluster.CancelWait{Namespace: p.GetNamespace(), Ticket: p.GetTicket()}
	if p.GetOwner() != nil {
		owner := ownerFromPB(p.GetOwner())
		r.Owner = &owner
	}
	return r
}

func validateCancelWait(r lockcluster.CancelWait) error {
	if r.Ticket == 0 {
		return fmt.Errorf("%w: a ticket's number is above 0", lockcluster.ErrInvalid)
	}
	if r.Owner != nil {
		if err := r.Owner.Validate(); err != nil {
			return err
		}
	}
	return lockcluster.ValidateNamespace(r.Namespace)
}

func extendToPB(r lockcluster.Extend) *logpb.Extend {
	guard := releaseToPB(lockcluster.Release{Guard: r.Guard})
	return &logpb.Extend{
		Namespace: r.Namespace, Text: []byte(r.Text), Owner: guard.Owner, Pull: guard.Pull, Token: guard.Token, Revision: guard.Revision, TtlNs: int64(r.TTL),
	}
}

func extendFromPB(p *logpb.Extend) lockcluster.Extend {
	guard := releaseFromPB(&logpb.Release{Owner: p.GetOwner(), Pull: p.GetPull(), Token: p.GetToken(), Revision: p.GetRevision()}).Guard
	return lockcluster.Extend{Namespace: p.GetNamespace(), Text: string(p.GetText()), Guard: guard, TTL: time.Duration(p.GetTtlNs())}
}

func validateExtend(r lockcluster.Extend) error {
	if err := validateTTL(r.TTL); err != nil {
		return err
	}
	return validateRelease(lockcluster.Release{Namespace: r.Namespace, Text: r.Text, Guard: r.Guard})
}

func openSessionToPB(r lockcluster.OpenSession) *logpb.OpenSession {
	return &logpb.OpenSession{
		Namespace: r.Namespace, Session: r.Session, Name: []byte(r.Name), TtlNs: int64(r.TTL), LockDelayNs: int64(r.LockDelay),
	}
}

func openSessionFromPB(p *logpb.OpenSession) lockcluster.OpenSession {
	return lockcluster.OpenSession{
		Namespace: p.GetNamespace(), Session: p.GetSession(), Name: string(p.GetName()),
		TTL: time.Duration(p.GetTtlNs()), LockDelay: time.Duration(p.GetLockDelayNs()),
	}
}

func validateOpenSession(r lockcluster.OpenSession) error {
	if r.TTL == 0 {
		return fmt.Errorf("%w: a session needs a TTL", lockcluster.ErrInvalid)
	}
	if err := validateTTL(r.TTL); err != nil {
		return err
	}
	if err := validateTTL(r.LockDelay); err != nil {
		return err
	}
	if err := validateText("session's name", r.Name); err != nil {
		return err
	}
	return validateSession(r.Namespace, r.Session)
}

func keepAliveToPB(r lockcluster.KeepAlive) *logpb.KeepAlive {
	return &logpb.KeepAlive{Namespace: r.Namespace, Session: r.Session, Ticket: r.Ticket}
}

func keepAliveFromPB(p *logpb.KeepAlive) lockcluster.KeepAlive {
	return lockcluster.KeepAlive{Namespace: p.GetNamespace(), Session: p.GetSession(), Ticket: p.GetTicket()}
}

func validateKeepAlive(r lockcluster.KeepAlive) error {
	switch {
	case r.Ticket == 0:
		return validateSession(r.Namespace, r.Session)
	case r.Session != "":
		return fmt.Errorf("%w: a keep-alive names a session or a ticket, not both", lockcluster.ErrInvalid)
	}
	return lockcluster.ValidateNamespace(r.Namespace)
}

func closeSessionToPB(r lockcluster.CloseSession) *logpb.CloseSession {
	return &logpb.CloseSession{Namespace: r.Namespace, Session: r.Session}
}

func closeSessionFromPB(p *logpb.CloseSession) lockcluster.CloseSession {
	return lockcluster.CloseSession{Namespace: p.GetNamespace(), Session: p.GetSession()}
}

func validateCloseSession(r lockcluster.CloseSession) error {
	return validateSession(r.Namespace, r.Session)
}

// validateSession keeps the ids of sessions short and printable, as those of clients: they stand in keys.
func validateSession(ns, session string) error {
	if session == "" || !isClientID(session) {
		return fmt.Errorf("%w: a session's id is printable ASCII without spaces, 1 to %d bytes", lockcluster.ErrInvalid, clientIDSizeMax)
	}
	return lockcluster.ValidateNamespace(ns)
}

// validateText checks what is written for people.
func validateText(what, text string) error {
	if len(text) > lockcluster.NameSizeMax || !utf8.ValidString(text) {
		return fmt.Errorf("%w: the %s is UTF-8 of at most %d bytes", lockcluster.ErrInvalid, what, lockcluster.NameSizeMax)
	}
	return nil
}

func forceReleaseToPB(r lockcluster.ForceRelease) *logpb.ForceRelease {
	return &logpb.ForceRelease{Namespace: r.Namespace, Text: []byte(r.Text), Token: tokenToPB(r.Token), Actor: []byte(r.Actor), Reason: []byte(r.Reason)}
}

func forceReleaseFromPB(p *logpb.ForceRelease) lockcluster.ForceRelease {
	return lockcluster.ForceRelease{
		Namespace: p.GetNamespace(), Text: string(p.GetText()), Token: tokenFromPB(p.GetToken()), Actor: string(p.GetActor()), Reason: string(p.GetReason()),
	}
}

func validateForceRelease(r lockcluster.ForceRelease) error {
	if err := validateActor(r.Actor, r.Reason); err != nil {
		return err
	}
	return validateRelease(lockcluster.Release{Namespace: r.Namespace, Text: r.Text})
}

// validateActor checks who does something out of the ordinary, and why.
func validateActor(actor, reason string) error {
	if actor == "" || reason == "" {
		return fmt.Errorf("%w: say who does it, and why", lockcluster.ErrInvalid)
	}
	if err := validateText("actor", actor); err != nil {
		return err
	}
	return validateText("reason", reason)
}

func setMaintenanceToPB(r lockcluster.SetMaintenance) *logpb.SetMaintenance {
	return &logpb.SetMaintenance{
		Namespace: r.Namespace, Repo: []byte(r.Repo), Workspace: []byte(r.Workspace), Actor: []byte(r.Actor), Reason: []byte(r.Reason),
		Since: instantToPB(r.Since), End: r.End, Freeze: r.Freeze,
	}
}

func setMaintenanceFromPB(p *logpb.SetMaintenance) lockcluster.SetMaintenance {
	return lockcluster.SetMaintenance{End: p.GetEnd(), Maintenance: lockcluster.Maintenance{
		Namespace: p.GetNamespace(), Repo: string(p.GetRepo()), Workspace: string(p.GetWorkspace()),
		Actor: string(p.GetActor()), Reason: string(p.GetReason()), Since: instantFromPB(p.GetSince()), Freeze: p.GetFreeze(),
	}}
}

func levelOfMaintenance(r lockcluster.SetMaintenance) int {
	if r.Freeze {
		return LevelReplicas
	}
	return 0
}

func validateSetMaintenance(r lockcluster.SetMaintenance) error {
	key := lockcluster.Key{Namespace: r.Namespace, Repo: r.Repo, Path: ".", Workspace: r.Workspace}
	if r.Repo == "" {
		key.Repo = "all"
	}
	if r.Workspace == "" {
		key.Workspace = "all"
	}
	if err := key.Validate(); err != nil {
		return err
	}
	return validateActor(r.Actor, r.Reason)
}
