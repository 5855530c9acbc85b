package lockcluster

import (
	"fmt"
	"slices"
	"time"
)

// Limits on what waits. Beyond them a request is refused with [StatusRefused].
const (
	// BatchSizeMax bounds the locks of one [AcquireBatch].
	BatchSizeMax = 100
	// QueueLengthMax bounds the waiters of one lock; a batch that comes from another of its locks is let in.
	QueueLengthMax = 10_000
	// WaitersMax bounds the locks that the waiting requests of a cluster ask for.
	WaitersMax = 100_000
	// SessionsMax bounds the sessions of a cluster.
	SessionsMax = 500_000
	// SessionItemsMax bounds the locks that one session has or waits for.
	SessionItemsMax = 10_000
	// MaintenancesMax bounds the maintenance locks of a cluster.
	MaintenancesMax = 1_000
	// KeptMax bounds the locks that are kept for their previous holders. Beyond it a [Release] keeps nothing.
	KeptMax = 100_000
	// EventsMax bounds the events that are kept.
	EventsMax = 100_000
)

// OvertakesMax is how often a waiter is overtaken by later ones before it moves up one
// priority. A waiter is overtaken at most that often for each priority above its own, a
// batch for each of its locks. A transaction that releases a lock may take it again before those who wait.
const OvertakesMax = 16

// DefaultLockDelay is how long the locks of a session that expired stay blocked, unless the
// session says otherwise (Burrows, "The Chubby lock service", OSDI 2006, section 2.4).
const DefaultLockDelay = 15 * time.Second

// AcquireBatch takes locks, all or none. All are of one namespace, for one owner and of one
// priority. With Wait it takes a place in the queue of the first lock that it cannot have,
// and the entry of the log that frees the last one grants them all. Meanwhile it reserves
// those that were free: nobody else gets them, and nobody holds them. Its owner may take or
// release one of them by another request; the batch then has it, or asks for it again.
//
// Results: [StatusGranted] with a result for each lock in Results, as of an [Acquire] but without
// stored values, in the order of the key texts;
// [StatusWaiting] with the Ticket, and in Locks whoever holds the locks now; [StatusHeld], without
// Wait, with all holders in Locks; [StatusDeadlock] when the wait would never end;
// [StatusHostConflict]; [StatusNotFound] when the session does not exist;
// [StatusRefused] when a queue is full. Lock and Token are those of the first lock in each list.
type AcquireBatch struct {
	Locks []Acquire
	Wait  bool
	// Async: the caller does not stay for the grant, it asks for the ticket later.
	Async bool
	// Timeout ends the wait, counted by the leader; zero: it does not end by itself.
	Timeout time.Duration
	// Session: the locks and the wait end with this session; empty: with none. A lock that the
	// owner has in another session moves here, one that it has in none stays as it is.
	Session string
	// Reason is shown to whoever is refused these locks.
	Reason string
	// Heartbeat, if above zero, cancels the wait when no [KeepAlive] has named its ticket for that long.
	// Unlike a session it does not affect granted locks. It has no effect until all nodes support it.
	Heartbeat time.Duration
}

// CancelWait gives up a waiting request. If it was granted meanwhile, its locks stay: others of the same owner
// may rely on them by now.
//
// Results: [StatusCancelled]; [StatusNotFound] if no request with that ticket waits; [StatusReleased], with the
// locks in Locks, from clusters with a node of an earlier version, which release them; [StatusNotHolder] if Owner is set and is not the ticket's.
type CancelWait struct {
	Namespace string
	Ticket    uint64
	Owner     *Owner
}

// Extend counts the lease of a lock anew, with another TTL if one is given.
//
// Results: [StatusRenewed] with the lock, without its stored value; [StatusNotFound]; [StatusNotHolder] with the present
// lock when the guard does not match; [StatusInvalid] when the lock has no lease.
type Extend struct {
	Namespace string
	Text      string // the lock key's text form
	Guard     Guard
	TTL       time.Duration // zero: as before
}

// OpenSession begins a session, or counts the TTL of one that exists anew. The client draws its
// id (at least 128 random bits). A session that is not kept alive for its TTL expires:
// its waiting requests end, and its locks are blocked for LockDelay and then free.
//
// Results: [StatusApplied]; [StatusRefused] when there are too many.
type OpenSession struct {
	Namespace string
	Session   string
	Name      string // for people: who it is
	TTL       time.Duration
	LockDelay time.Duration
}

// KeepAlive counts the TTL of a session anew.
//
// Results: [StatusApplied]; [StatusNotFound]: it has expired, and its locks may be another's.
type KeepAlive struct {
	Namespace string
	Session   string
	Ticket    uint64 // instead of Session: a waiting request with an [AcquireBatch.Heartbeat]
}

// CloseSession ends a session: its locks are free at once, its waiting requests end.
//
// Results: [StatusReleased] with the locks in Locks; [StatusNotFound].
type CloseSession struct {
	Namespace string
	Session   string
}

// ForceRelease takes a lock from whoever holds it.
//
// Results: [StatusReleased] with the lock as it was; [StatusNotFound]; [StatusNotHolder] when
// Token is set and is not the lock's.
type ForceRelease struct {
	Namespace string
	Text      string // the lock key's text form
	Token     Token
	Actor     string // who does it
	Reason    string // why; both are needed
}

// SetMaintenance begins or ends a maintenance: nobody gets a lock that it covers, those that are
// held stay, and waiting requests wait on. Repo and Workspace name what it covers; an
// empty one covers all. It ends when a legacy system begins to decide, which knows none.
//
// Results: [StatusApplied]; [StatusNotFound] when there is none to end; [StatusRefused] when there is one
// of the same already, or too many.
type SetMaintenance struct {
	Maintenance
	End bool
}

// Maintenance keeps locks from being taken.
type Maintenance struct {
	Namespace string
	Repo      string    // exactly this repository; empty: all
	Workspace string    // exactly this workspace; empty: all
	Actor     string    // who has begun it
	Reason    string    // shown to whoever is refused
	Since     time.Time // wall time, for display; the cluster sets it
	// Freeze also refuses the applies of pull requests that hold their locks. The cluster only stores it: the
	// agent enforces it. A freeze is refused while a node runs a version without it.
	Freeze bool
}

// Scope names the locks that m covers, for people.
func (m *Maintenance) Scope() string {
	scope := "workspace " + m.Workspace
	switch {
	case m.Repo == "" && m.Workspace == "":
		return "namespace " + m.Namespace
	case m.Workspace == "":
		scope = m.Repo
	case m.Repo != "":
		scope = m.Repo + " in " + scope
	}
	if m.Namespace != DefaultNamespace {
		scope += " of namespace " + m.Namespace
	}
	return scope
}

// Covers reports whether nobody gets the lock of k while m lasts.
func (m *Maintenance) Covers(k *Key) bool {
	return m.Namespace == k.Namespace && (m.Repo == "" || m.Repo == k.Repo) && (m.Workspace == "" || m.Workspace == k.Workspace)
}

func (AcquireBatch) isRequest()   {}
func (CancelWait) isRequest()     {}
func (Extend) isRequest()         {}
func (OpenSession) isRequest()    {}
func (KeepAlive) isRequest()      {}
func (CloseSession) isRequest()   {}
func (ForceRelease) isRequest()   {}
func (SetMaintenance) isRequest() {}

// Ticket is a request for locks that waits, or has waited.
type Ticket struct {
	Number    uint64
	Namespace string
	Owner     Owner
	User      string
	Priority  Priority
	Keys      []Key
	Session   string
	Reason    string
	Since     time.Time // wall time, for display
	// WaitsFor is the key text of the lock in whose queue it stands, empty when it has ended.
	WaitsFor string
	// Position is its place in that queue as it is now, from 1.
	Position int
	// Result says how it has ended; its Status is 0 while it waits. It holds no stored values.
	Result Result
}

// Session is a client that shows that it lives.
type Session struct {
	Namespace string
	ID        string
	Name      string
	TTL       time.Duration
	LockDelay time.Duration
	OpenedAt  time.Time // wall time, for display
}

// EventType says what has happened; persisted, never renumber.
type EventType uint8

// The types of event.
const (
	EventAcquired         EventType = 1  // a lock was taken that was free
	EventReleased         EventType = 2  // its owner has released it
	EventExpired          EventType = 3  // a lease has run out
	EventExtended         EventType = 4  // a lease is counted anew
	EventQueued           EventType = 5  // a request waits
	EventQueuedAcquired   EventType = 6  // a waiting request has got its lock
	EventQueueTimeout     EventType = 7  // a request has waited as long as it may
	EventQueueCancelled   EventType = 8  // a waiting request was given up, or its session has ended
	EventDeadlock         EventType = 9  // a waiting request was cancelled to end a deadlock
	EventForceReleased    EventType = 10 // somebody has taken the lock from its holder
	EventSessionExpired   EventType = 11 // a session was not kept alive
	EventMaintenanceBegun EventType = 12
	EventMaintenanceEnded EventType = 13
)

var eventNames = [...]string{
	"", "lock_acquired", "lock_released", "lock_expired", "lock_extended", "lock_queued", "queued_lock_acquired", "queue_timeout",
	"queue_cancelled", "deadlock_detected", "lock_force_released", "session_expired", "maintenance_begun", "maintenance_ended",
}

// EventTypes returns all types of event.
func EventTypes() []EventType {
	types := make([]EventType, 0, len(eventNames)-1)
	for i := 1; i < len(eventNames); i++ {
		types = append(types, EventType(i))
	}
	return types
}

// String returns the type's name.
func (t EventType) String() string {
	if int(t) < len(eventNames) {
		return eventNames[t]
	}
	return fmt.Sprintf("event %d", uint8(t))
}

// ParseEventType returns the type of that name, 0 if there is none.
func ParseEventType(name string) EventType {
	return EventType(max(0, slices.Index(eventNames[:], name))) // there are few
}

// Event is something that has happened to a lock, a waiting request or a session. Events are in
// the order of Index, then of their place in a listing.
type Event struct {
	Index     uint64 // log index; several events may have the same
	Type      EventType
	Time      time.Time // the leader's wall time, for display
	Namespace string
	Text      string // the lock key's text form, if it is about a lock
	Owner     Owner  // whose lock or request it is
	User      string
	Token     Token  // of the lock
	Ticket    uint64 // of the waiting request
	Session   string
	Reason    string // why, and by whom, as far as somebody has said so
}
