package lockcluster

import "time"

// Request is a change that a client asks for. Package fsm/command has the table of
// all types.
type Request interface{ isRequest() }

// RequestID makes a mutation exactly-once. A client draws a ClientID once (at
// least 128 random bits), numbers its requests from 1, and sends a retry under
// the number of the first try; another request under a number that was used is
// invalid. AckedBelow tells the cluster that the client has the answers of all
// smaller numbers and will never retry them.
// The zero value asks for no such guarantee.
type RequestID struct {
	ClientID   string
	Sequence   uint64
	AckedBelow uint64
}

// IsZero reports whether id asks for no exactly-once guarantee.
func (id RequestID) IsZero() bool { return id.ClientID == "" }

// Acquire takes a lock if it is free; it never waits.
//
// Results: [StatusGranted] with the new lock; [StatusAlreadyHeld] when the
// same owner has it; [StatusHeld] with the holder's lock; [StatusHostConflict]
// when the repository is known from another VCS host in this namespace.
//
// A lock that its owner has already, with a lease or in a session, lasts from now
// on as this request says; one without an end stays so. A pull lock whose VCS
// host was not known yet takes the owner's.
type Acquire struct {
	Key        Key
	Owner      Owner
	User       string
	Priority   Priority      // zero means normal
	TTL        time.Duration // above zero makes it a lease; not for pull owners
	AcquiredAt time.Time     // what the client's record says; zero: the leader's wall clock
	Value      []byte        // exact bytes of a legacy client, or nil
}

// Release frees one lock.
//
// Results: [StatusReleased] with the lock as it was; [StatusNotFound];
// [StatusNotHolder] with the present lock when the guard does not match.
type Release struct {
	Namespace string
	Text      string // the lock key's text form
	Guard     Guard
	// Keep, if above zero, keeps the lock for its owner for that long: no waiting request gets it, and no
	// maintenance stops the owner from taking it again. Nobody holds it meanwhile; while its queue is
	// empty, a request that does not wait may take it.
	//
	// All locks kept for an owner are handed over at once by a [ReleaseByPull], or by a Release without Keep of a lock
	// that the owner holds or that is kept for it. Repeating this request with the lock's token and without Keep
	// is therefore a safe way to hand over; its result is [StatusNotFound].
	//
	// Keep has no effect unless the enhanced system decides alone and all nodes support it.
	Keep time.Duration
}

// Guard restricts a release to the lock that its sender means. All set fields
// must match; the zero value matches any lock.
type Guard struct {
	Owner    *Owner // the holder must be this owner
	Pull     int    // the holder must be a pull lock of this number (host unknown)
	Token    Token  // the holder's fencing token
	Revision uint64 // the lock must not have changed since this log index
}

// Matches reports whether l is the lock that is meant.
func (g Guard) Matches(l *Lock) bool {
	return (g.Owner == nil || g.Owner.Same(l.Owner)) &&
		(g.Pull == 0 || l.Owner.ID == "" && g.Pull == l.Owner.Pull) &&
		(g.Token.IsZero() || g.Token == l.Token) &&
		(g.Revision == 0 || g.Revision == l.Revision)
}

// ReleaseByPull frees every lock of one pull request of exactly one repository.
//
// Result: [StatusReleased] with the locks in Locks (none is not an error).
type ReleaseByPull struct {
	Namespace string
	Repo      string
	Pull      int
	Host      string // empty: whatever host the repository has
	MaxToken  Token  // set: locks with greater tokens are left alone
}

// LockCommand takes a global command lock.
//
// Results: [StatusGranted]; [StatusAlreadyHeld] when the stored bytes are
// equal; [StatusHeld].
type LockCommand struct {
	Namespace string
	Name      string
	LockedAt  time.Time
	Value     []byte
}

// UnlockCommand frees a global command lock.
//
// Results: [StatusReleased]; [StatusNotFound]; [StatusNotHolder] when Token is
// set and is not the lock's, or Revision is set and the lock has changed since.
// Token is the guard to use: several locks may be granted at one revision.
type UnlockCommand struct {
	Namespace string
	Name      string
	Revision  uint64
	Token     Token
}

// PutCondition restricts a [PutDocument].
type PutCondition uint8

// The conditions of a [PutDocument]; persisted, never renumber.
const (
	PutAlways    PutCondition = 0
	PutIfAbsent  PutCondition = 1 // Redis NX
	PutIfPresent PutCondition = 2 // Redis XX
)

// PutDocument stores a document.
//
// Results: [StatusStored]; [StatusNotStored] when the condition does not hold.
// Document is the one that was there before, nil if none.
type PutDocument struct {
	Namespace string
	Key       string
	Value     []byte
	Condition PutCondition
	TTL       time.Duration // zero: does not expire
	KeepTTL   bool          // keep the TTL of the document that is replaced
	Revision  uint64        // set: the document must be there and not have changed since
}

// DeleteDocument removes a document.
//
// Results: [StatusDeleted] with the document as it was; [StatusNotFound];
// [StatusNotHolder] when Revision is set and the document has changed since.
type DeleteDocument struct {
	Namespace string
	Key       string
	Revision  uint64
}

// SetTTL changes when a document expires; zero removes its TTL.
//
// Results: [StatusStored]; [StatusNotFound].
type SetTTL struct {
	Namespace string
	Key       string
	TTL       time.Duration
}

// RecordKind is one of the kinds of record that share a namespace; persisted,
// never renumber.
type RecordKind uint8

// The kinds.
const (
	RecordLock     RecordKind = 1 // by lock key text
	RecordCommand  RecordKind = 2 // by command name
	RecordDocument RecordKind = 3 // by document key

	// These are no records of clients: they only expire.
	RecordSession RecordKind = 4 // by session id
	RecordTicket  RecordKind = 5 // by ticket number, 8 bytes, big endian

	RecordKept      RecordKind = 6 // by lock key text, see [Release.Keep]
	RecordHeartbeat RecordKind = 7 // by ticket number, see [AcquireBatch.Heartbeat]
)

// Valid reports whether k is a kind of record that clients see.
func (k RecordKind) Valid() bool { return k >= RecordLock && k <= RecordDocument }

// Expires reports whether records of kind k may have a lease.
func (k RecordKind) Expires() bool {
	return k == RecordLock || k == RecordDocument || k >= RecordSession && k <= RecordHeartbeat
}

// Condition is something that a [Txn] has read and that must still be so.
type Condition struct {
	Kind     RecordKind
	Key      string
	Revision uint64 // 0: the record must be absent
}

// RangeCondition is a listing that a [Txn] has read: the keys of a kind that
// begin with Prefix, with their revisions, digested by fsm/state.RangeDigest.
type RangeCondition struct {
	Kind   RecordKind
	Prefix string
	Digest []byte
}

// Txn applies all Requests, or none. Allowed in it are the request types from
// Acquire to SetTTL.
//
// Results: [StatusApplied] with one result per request in Results;
// [StatusConflict] when a condition does not hold any more, or when a request
// was refused (its result is in Results, and nothing was changed), or when other
// transactions depend on so much that this one was not checked; [StatusInvalid]
// when its Ranges have more than a million keys together, or when its Requests look at
// too much: 256 MiB of values to which they give a TTL, or 262,144 locks that they do
// not release.
type Txn struct {
	Namespace  string
	Conditions []Condition
	Ranges     []RangeCondition
	Requests   []Request
}

// Expire ends a lease or a document's TTL. Only the leader proposes it, from
// its monotonic clock; it is ignored unless LeaseEpoch is still the record's
// and Term is the term of the log entry that carries it.
//
// Results: [StatusExpired] with the lock or document, or the locks of a session; [StatusIgnored].
type Expire struct {
	Namespace  string
	Kind       RecordKind // one that [RecordKind.Expires]
	Key        string
	LeaseEpoch uint64
	Term       uint64
}

// Import takes over records of another system. Records that are already there
// stay as they are; nothing is ever overwritten. Results has one result per
// record: [StatusGranted] / [StatusStored] for a new one, [StatusAlreadyHeld]
// for the same content, [StatusHeld] for a different one. They carry no stored
// values.
type Import struct {
	Namespace    string
	Locks        []Acquire
	CommandLocks []LockCommand
	Documents    []PutDocument
}

// RegisterNode publishes a node's addresses and feature level.
//
// Result: [StatusApplied].
type RegisterNode struct {
	NodeID       string
	RaftAddr     string
	GRPCAddr     string
	HTTPAddr     string
	RESPAddr     string
	Version      string
	FeatureLevel uint64
}

// Checkpoint asks every node to note its state hash at this log index, so
// that the nodes can compare. Result: [StatusApplied].
type Checkpoint struct{}

// BumpEpoch raises the epoch of the fencing tokens, after a restore or a
// recovery. Result: [StatusApplied] with the new epoch in Token.
type BumpEpoch struct {
	Reason string
}

func (Acquire) isRequest()        {}
func (Release) isRequest()        {}
func (ReleaseByPull) isRequest()  {}
func (LockCommand) isRequest()    {}
func (UnlockCommand) isRequest()  {}
func (PutDocument) isRequest()    {}
func (DeleteDocument) isRequest() {}
func (SetTTL) isRequest()         {}
func (Txn) isRequest()            {}
func (Expire) isRequest()         {}
func (Import) isRequest()         {}
func (RegisterNode) isRequest()   {}
func (Checkpoint) isRequest()     {}
func (BumpEpoch) isRequest()      {}
