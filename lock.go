package lockcluster

import (
	"fmt"
	"time"
)

// Kind says how long a lock lives.
type Kind uint8

const (
	// KindPull lives as long as its pull request: it never expires on its own.
	KindPull Kind = 1
	// KindLeased carries a TTL and expires without renewal.
	KindLeased Kind = 2
	// KindHeld belongs to an owner id and has no TTL: it lives until released.
	KindHeld Kind = 3
	// KindDelayed was held by a session that has expired: nobody gets it before the lock-delay ends.
	KindDelayed Kind = 4
	// KindReserved is free, and kept for a batch that waits for its other locks or, with a TTL, for its
	// previous holder ([Release.Keep]). No listing has such a lock.
	KindReserved Kind = 5
	// KindMaintenance is free, and nobody gets it during a maintenance. No such lock is stored.
	KindMaintenance Kind = 6
)

// Blocked reports whether nobody holds a lock of this kind, though nobody can take it.
func (k Kind) Blocked() bool { return k >= KindDelayed }

var kindNames = [...]string{"unknown", "pull", "leased", "held", "delayed", "reserved", "maintenance"}

// String returns the kind's name.
func (k Kind) String() string {
	if int(k) >= len(kindNames) {
		return kindNames[0]
	}
	return kindNames[k]
}

// KindOf returns the kind of a lock that owner takes with that TTL.
func KindOf(owner Owner, ttl time.Duration) Kind {
	switch {
	case owner.ID == "":
		return KindPull
	case ttl > 0:
		return KindLeased
	}
	return KindHeld
}

// Priority orders waiting requests. The zero value is invalid; persisted,
// never renumber.
type Priority uint8

// The priorities, in rising order.
const (
	PriorityLow      Priority = 1
	PriorityNormal   Priority = 2
	PriorityHigh     Priority = 3
	PriorityCritical Priority = 4
)

var priorityNames = [...]string{"", "low", "normal", "high", "critical"}

// String returns the priority's name, "normal" for an unset one.
func (p Priority) String() string {
	if p == 0 || int(p) >= len(priorityNames) {
		return priorityNames[PriorityNormal]
	}
	return priorityNames[p]
}

// Token is a fencing token: every grant gets one that is greater than all
// before it, across crashes, restores and cutovers (Kleppmann, "How to do
// distributed locking", 2016). The epoch is bumped by restore, recovery and
// cutover; the counter by every grant.
type Token struct {
	Epoch   uint64
	Counter uint64
}

// Less reports whether t is older than u.
func (t Token) Less(u Token) bool {
	return t.Epoch < u.Epoch || t.Epoch == u.Epoch && t.Counter < u.Counter
}

// IsZero reports whether t is no token.
func (t Token) IsZero() bool { return t == Token{} }

// String returns "epoch:counter".
func (t Token) String() string { return fmt.Sprintf("%d:%d", t.Epoch, t.Counter) }

// Lock is a granted lock.
type Lock struct {
	Key        Key
	Kind       Kind
	Owner      Owner
	User       string // who asked for it, for display
	Priority   Priority
	Token      Token
	AcquiredAt time.Time     // wall time for display; decides nothing
	RenewedAt  time.Time     // leased locks: wall time of the last renewal, for display
	TTL        time.Duration // leased locks; zero for locks that do not expire
	LeaseEpoch uint64        // leased locks: counts renewals
	Revision   uint64        // log index of the last change
	Assignment Assignment    // ModeGradual: which system decides about it
	Session    string        // the session it ends with, empty if with none
	Reason     string        // why it is held, for whoever is refused it
	// Value is exactly what a legacy client stored, or nil. It holds a VCS
	// token and the pull request's text: never log, print or export it.
	Value []byte
}

// ExpiresAt returns when the lease would run out as far as the wall clock
// tells, for display; the zero time for a lock that does not expire. The
// leader's monotonic clock decides, and time without a leader does not count.
func (l *Lock) ExpiresAt() time.Time {
	if l.TTL == 0 {
		return time.Time{}
	}
	return l.RenewedAt.Add(l.TTL)
}

// CommandLock is a global lock on one Atlantis command. It has no owner.
type CommandLock struct {
	Namespace  string
	Name       string    // the command's name as in Atlantis's key, e.g. "apply"
	LockedAt   time.Time // the time the record carries, whole seconds
	Token      Token
	Revision   uint64
	Assignment Assignment // as in [Lock]
	Value      []byte     // exactly what a legacy client stored
}

// Document is any other stored value, for example a pull status.
type Document struct {
	Namespace  string
	Key        string
	Value      []byte        // may hold secrets, as [Lock.Value]
	TTL        time.Duration // zero when it does not expire
	LeaseEpoch uint64        // counts settings of the TTL
	ArmedAt    time.Time     // wall time at which the TTL was set, for display
	Revision   uint64
	Assignment Assignment // as in [Lock]
}
