package lockcluster

import (
	"errors"
	"fmt"
)

// Status is what became of a request; persisted, never renumber.
type Status uint8

// The statuses. Each request type names those it can answer with.
const (
	StatusGranted      Status = 1  // the caller now holds the lock
	StatusAlreadyHeld  Status = 2  // the caller's owner held it before
	StatusHeld         Status = 3  // another owner holds it
	StatusHostConflict Status = 4  // the repository has another VCS host in this namespace
	StatusReleased     Status = 5  // freed
	StatusNotFound     Status = 6  // there is no such record
	StatusNotHolder    Status = 7  // there is one, but not the one that was meant
	StatusStored       Status = 8  // document stored
	StatusNotStored    Status = 9  // the put condition does not hold
	StatusDeleted      Status = 10 // document removed
	StatusApplied      Status = 11 // done
	StatusConflict     Status = 12 // a transaction's condition does not hold; nothing changed
	StatusExpired      Status = 13 // the lease or TTL has ended
	StatusIgnored      Status = 14 // an expiry that was overtaken
	StatusInvalid      Status = 15 // the request cannot be understood; Text says why
	StatusForgotten    Status = 16 // the client had acknowledged this request id: it may have been applied then
	StatusNotActive    Status = 17 // not decided now: by another system, or later; nothing changed
	StatusResolved     Status = 18 // a [Resolve] says what the request is about; clients never see it
	StatusWaiting      Status = 19 // the request has a place in a queue; Ticket names it
	StatusRenewed      Status = 20 // the lease is counted anew
	StatusCancelled    Status = 21 // a waiting request was given up; Text says why
	StatusTimedOut     Status = 22 // a request has waited as long as it may
	StatusDeadlock     Status = 23 // the wait would never have ended; Text names the cycle
	StatusRefused      Status = 24 // the present state forbids it; Text says what to do
	StatusDenied       Status = 25 // its user may not do it any more; clients are told [ErrDenied]
)

var statusNames = [...]string{
	"unset", "granted", "already held", "held", "host conflict", "released", "not found", "not holder",
	"stored", "not stored", "deleted", "applied", "conflict", "expired", "ignored", "invalid", "forgotten", "not active", "resolved",
	"waiting", "renewed", "cancelled", "timed out", "deadlock", "refused", "denied",
}

// String returns the status's name.
func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return fmt.Sprintf("status %d", uint8(s))
}

// Done reports whether the request has had its effect, or had it before. Every other status is a
// refusal, says that there was nothing to do, or that the request waits.
func (s Status) Done() bool {
	switch s {
	case StatusGranted, StatusAlreadyHeld, StatusReleased, StatusStored, StatusDeleted, StatusApplied, StatusRenewed:
		return true
	}
	return false
}

// Result is the answer to a [Request].
type Result struct {
	Status      Status
	Index       uint64 // log index at which it was decided
	Lock        *Lock  // granted, present or released lock
	Locks       []Lock // the released ones, or those that a refused batch met
	CommandLock *CommandLock
	Document    *Document
	Token       Token
	Text        string   // for people; never holds a stored value
	Results     []Result // one per request of a Txn, record of an Import or lock of an AcquireBatch
	Ticket      uint64   // of the waiting request
	Code        Code     // if set, Text is rendered from it and Args
	Args        []string
}

// The errors every layer shares. Test with errors.Is.
var (
	// ErrInvalid marks bad input: nothing was proposed.
	ErrInvalid = errors.New("invalid request")
	// ErrUnimplemented means that the node does not serve that call.
	ErrUnimplemented = errors.New("not served by this node")
	// ErrUnauthenticated: nobody knows who sends this. Nothing was done.
	ErrUnauthenticated = errors.New("not authenticated")
	// ErrDenied: whoever sends this may not do it. Nothing was done.
	ErrDenied = errors.New("permission denied")
	// ErrNoLeader means that no leader could be reached; nothing was proposed.
	ErrNoLeader = errors.New("no leader")
	// ErrOverloaded means that a queue is full; nothing was proposed.
	ErrOverloaded = errors.New("overloaded, try again later")
	// ErrNoSpace means that there is too little space on a node's disk for what
	// adds data; nothing was proposed.
	ErrNoSpace = errors.New("no disk space for documents")
	// ErrOutcomeUnknown means that the request was proposed and may or may not
	// be applied. Retry it under the same request id. Ask for it first: what else a
	// node's error matches, such as [ErrClosed], is true of the last try only.
	ErrOutcomeUnknown = errors.New("outcome unknown, retry with the same request id")
	// ErrClosed means that the node or client was closed.
	ErrClosed = errors.New("closed")
	// ErrRefused marks a change that the present state of the cluster or of the
	// migration forbids, for example removing the last voter. Nothing was changed;
	// the text says what to do.
	ErrRefused = errors.New("refused")
	// ErrNotReady means that a node is not, or not yet, the leader that decides;
	// nothing was done.
	ErrNotReady = errors.New("the leader does not decide yet")
)

// The errors of a legacy system.
var (
	// ErrFenced means that the store has a higher fence; nothing was done.
	ErrFenced = errors.New("another leader has taken over the legacy store")
	// ErrLegacyUnavailable means that the store did not do it. It comes with
	// [ErrOutcomeUnknown] when it may have done it all the same.
	ErrLegacyUnavailable = errors.New("legacy store unavailable")
	// ErrOtherStore means that the store has another id than the one that was asked
	// for, or none. It is an [ErrLegacyUnavailable].
	ErrOtherStore error = unavailableError("the legacy store is not the one that was attached")
	// ErrFollowed means that an Atlantis owns the file: it decides, and what is here
	// only follows. It is an [ErrLegacyUnavailable].
	ErrFollowed error = unavailableError("an Atlantis has the file open and decides about its locks; to go on, stop it")
)

// unavailableError is why a legacy store is unavailable.
type unavailableError string

func (e unavailableError) Error() string { return string(e) }
func (unavailableError) Unwrap() error   { return ErrLegacyUnavailable }

// CompactedError means that the events after the index that was asked for are not all kept any
// more. Who goes on from Index, which it names, has missed some.
type CompactedError struct{ Index uint64 }

// Error names the first index from which events can be had.
func (e *CompactedError) Error() string {
	return fmt.Sprintf("compacted: events up to index %d are not kept any more; go on from there, and look at the locks themselves for what was missed", e.Index)
}

// NotLeaderError means that the node that was asked does not lead and may not
// forward; nothing was proposed.
type NotLeaderError struct {
	LeaderID   string // empty when not known
	LeaderAddr string // the leader's gRPC address, empty when not known
}

// Error names the leader when there is one.
func (e *NotLeaderError) Error() string {
	if e.LeaderID == "" {
		return "not the leader, and the leader is not known"
	}
	return fmt.Sprintf("not the leader: that is %s at %s", e.LeaderID, e.LeaderAddr)
}

// Is makes a NotLeaderError match [ErrNoLeader].
func (e *NotLeaderError) Is(target error) bool { return target == ErrNoLeader }
