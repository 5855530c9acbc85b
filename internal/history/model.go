package history

import (
	"reflect"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// Position is where in the log a command stands.
type Position struct {
	Index uint64
	Term  uint64
	Time  time.Time // the wall time that the entry carries
	Level int       // of the rules by which it is decided
}

// Model is a second implementation of the lock rules, as simple as possible: Go maps, no
// encoding, no indexes that matter. Tests compare the replicated state machine and recorded
// histories with it, so it shares no code with package fsm. It never forgets an answer.
// It is not safe for concurrent use.
type Model struct {
	// Validate returns an error for requests that the rules reject as invalid; nil: there are none.
	Validate func(lockcluster.Request) error

	locks     map[name]lockcluster.Lock
	commands  map[name]lockcluster.CommandLock
	documents map[name]lockcluster.Document
	repos     map[name]*repo
	token     lockcluster.Token // the last one granted
	leases    uint64            // lease epochs given out
	answers   map[string]map[uint64]answer
	acked     map[string]uint64

	migration lockcluster.Migration // as it was set last, without the epoch; no mode: never
	settings  map[string]string
	users     map[name]lockcluster.User
	routed    *lockcluster.Routed // contains the request that is being decided; nil: none does

	waits

	version uint64   // counts changes of what clients stored
	atomic  bool     // changes are collected, see atomically
	changes []change // oldest first
	// changed, if not nil, is called for every record that was set or removed.
	changed func(record)
}

// change is a change of one record.
type change struct {
	record record
	undo   func()
}

// answer is the answer that a request got.
type answer struct {
	req lockcluster.Request
	res lockcluster.Result
}

// name is a key within a namespace.
type name struct{ ns, key string }

// record identifies a lock, a command lock or a document.
type record struct {
	kind lockcluster.RecordKind
	name name
}

// recordOf returns the record that a request names, false if it does not name exactly one.
func recordOf(req lockcluster.Request) (record, bool) {
	switch r := req.(type) {
	case lockcluster.Acquire:
		return record{lockcluster.RecordLock, name{r.Key.Namespace, r.Key.Text()}}, true
	case lockcluster.Release:
		return record{lockcluster.RecordLock, name{r.Namespace, r.Text}}, true
	case lockcluster.LockCommand:
		return record{lockcluster.RecordCommand, name{r.Namespace, r.Name}}, true
	case lockcluster.UnlockCommand:
		return record{lockcluster.RecordCommand, name{r.Namespace, r.Name}}, true
	case lockcluster.PutDocument:
		return record{lockcluster.RecordDocument, name{r.Namespace, r.Key}}, true
	case lockcluster.DeleteDocument:
		return record{lockcluster.RecordDocument, name{r.Namespace, r.Key}}, true
	case lockcluster.SetTTL:
		return record{lockcluster.RecordDocument, name{r.Namespace, r.Key}}, true
	}
	return record{}, false
}

// repo is what the locks of one repository name have in common.
type repo struct {
	texts map[string]bool // lock key texts
	hosts map[string]int  // known VCS hosts and how many locks each has
}

// ackedStep is how many requests more a client must have acknowledged before the rules
// record it.
const ackedStep = 32

// NewModel returns a model of an empty cluster.
func NewModel() *Model {
	return &Model{
		locks:     map[name]lockcluster.Lock{},
		commands:  map[name]lockcluster.CommandLock{},
		documents: map[name]lockcluster.Document{},
		repos:     map[name]*repo{},
		token:     lockcluster.Token{Epoch: 1},
		answers:   map[string]map[uint64]answer{},
		acked:     map[string]uint64{},
		settings:  map[string]string{},
		users:     map[name]lockcluster.User{},
		waits:     newWaits(),
	}
}

// Version changes whenever something that clients stored has changed.
func (m *Model) Version() uint64 { return m.version }

// LastToken returns the newest fencing token.
func (m *Model) LastToken() lockcluster.Token { return m.token }

// Apply decides one command and returns the answer the rules must give. Of
// the answer's Text only the presence is meant.
func (m *Model) Apply(at Position, id lockcluster.RequestID, req lockcluster.Request) lockcluster.Result {
	if id.IsZero() {
		return m.decide(at, req)
	}
	if id.Sequence == 0 || len(id.ClientID) > 64 {
		return lockcluster.Result{Status: lockcluster.StatusInvalid, Index: at.Index}
	}
	if id.Sequence < m.acked[id.ClientID] {
		return lockcluster.Result{Status: lockcluster.StatusForgotten, Index: at.Index}
	}
	if first, ok := m.answers[id.ClientID][id.Sequence]; ok {
		if !reflect.DeepEqual(asSent(first.req), asSent(req)) {
			return lockcluster.Result{Status: lockcluster.StatusInvalid, Index: at.Index}
		}
		return first.res
	}
	res := m.decide(at, req)
	if res.Status == lockcluster.StatusNotActive {
		return res // nothing was decided
	}
	if m.answers[id.ClientID] == nil {
		m.answers[id.ClientID] = map[uint64]answer{}
	}
	m.answers[id.ClientID][id.Sequence] = answer{req, res}
	if acked := min(id.AckedBelow, id.Sequence); acked >= m.acked[id.ClientID]+ackedStep {
		m.acked[id.ClientID] = acked
	}
	return res
}

// asSent returns what a client has sent: in gradual mode the leader may have wrapped it, or not.
func asSent(req lockcluster.Request) lockcluster.Request {
	if r, ok := req.(lockcluster.Routed); ok {
		return r.Request
	}
	return req
}

func (m *Model) decide(at Position, req lockcluster.Request) lockcluster.Result {
	if m.Validate != nil && m.Validate(req) != nil {
		return lockcluster.Result{Status: lockcluster.StatusInvalid, Index: at.Index}
	}
	if m.waitsForGate(at, req) {
		return lockcluster.Result{Status: lockcluster.StatusNotActive, Index: at.Index}
	}
	var res lockcluster.Result
	switch r := req.(type) {
	case lockcluster.SetMigration:
		res = m.setMigration(at, r)
	case lockcluster.SetConfig:
		res = m.setConfig(r)
	case lockcluster.Mirror:
		res = m.mirror(r)
	case lockcluster.Shadow:
		res = m.shadow(at, r)
	case lockcluster.Routed:
		res = m.route(at, r)
	case lockcluster.Expire:
		res = m.expire(at, r)
	case lockcluster.BumpEpoch:
		m.token.Epoch++
		m.version++
		res = lockcluster.Result{Status: lockcluster.StatusApplied, Token: m.token}
	case lockcluster.RegisterNode, lockcluster.Checkpoint, lockcluster.AdminAction:
		res = lockcluster.Result{Status: lockcluster.StatusApplied}
	default:
		switch {
		case m.inactive(req):
			res = lockcluster.Result{Status: lockcluster.StatusNotActive}
		case m.disabled(req, at.Level):
			res = lockcluster.Result{Status: lockcluster.StatusRefused}
		default:
			res = m.plain(at, req)
		}
	}
	m.propagate(at)
	res.Index = at.Index
	return res
}

// plain decides what clients ask for, whichever system decides.
func (m *Model) plain(at Position, req lockcluster.Request) lockcluster.Result {
	switch r := req.(type) {
	case lockcluster.Txn:
		return m.txn(at, r)
	case lockcluster.Import:
		return m.importRecords(at, r)
	}
	return m.mutate(at, req)
}

func (m *Model) mutate(at Position, req lockcluster.Request) lockcluster.Result {
	switch r := req.(type) {
	case lockcluster.Acquire:
		return m.acquire(at, r, manner{renews: true, lasts: at.Level >= command.LevelReacquire})
	case lockcluster.Release:
		return m.release(at, r)
	case lockcluster.ReleaseByPull:
		return m.releaseByPull(at, r)
	case lockcluster.LockCommand:
		return m.lockCommand(at, r)
	case lockcluster.UnlockCommand:
		return m.unlockCommand(r)
	case lockcluster.PutDocument:
		return m.putDocument(at, r)
	case lockcluster.DeleteDocument:
		return m.deleteDocument(r)
	case lockcluster.SetTTL:
		return m.setTTL(at, r)
	}
	return m.waitRequest(at, req)
}

// txn applies all requests or none.
func (m *Model) txn(at Position, r lockcluster.Txn) lockcluster.Result {
	if !m.conditionsHold(r) {
		return lockcluster.Result{Status: lockcluster.StatusConflict}
	}
	res := lockcluster.Result{Status: lockcluster.StatusApplied}
	if !m.atomically(func() bool {
		for _, req := range r.Requests {
			one := m.mutate(at, req)
			one.Index = at.Index
			res.Results = append(res.Results, one)
			switch one.Status {
			case lockcluster.StatusHeld, lockcluster.StatusHostConflict, lockcluster.StatusNotHolder, lockcluster.StatusNotStored:
				return false
			}
		}
		return true
	}) {
		res.Status = lockcluster.StatusConflict
	}
	return res
}

// atomically calls f, and undoes its changes if it returns false.
func (m *Model) atomically(f func() bool) bool {
	token, leases, version, waits := m.token, m.leases, m.version, m.waits.clone()
	m.atomic = true
	ok := f()
	changes := m.changes
	if !ok {
		for _, c := range slices.Backward(changes) {
			c.undo()
		}
		m.token, m.leases, m.version, m.waits = token, leases, version, waits
	}
	m.atomic, m.changes = false, nil
	if ok && m.changed != nil {
		for _, c := range changes {
			m.changed(c.record)
		}
	}
	return ok
}

// importRecords leaves alone what is there and adds the rest.
func (m *Model) importRecords(at Position, r lockcluster.Import) lockcluster.Result {
	res := lockcluster.Result{Status: lockcluster.StatusApplied}
	add := func(one lockcluster.Result) {
		one.Index = at.Index
		res.Results = append(res.Results, bare(one))
	}
	for _, l := range r.Locks {
		l.Key.Namespace = r.Namespace
		add(m.acquire(at, l, manner{}))
	}
	for _, c := range r.CommandLocks {
		c.Namespace = r.Namespace
		add(m.lockCommand(at, c))
	}
	for _, d := range r.Documents {
		d.Namespace = r.Namespace
		if old, ok := m.documents[name{d.Namespace, d.Key}]; ok {
			status := lockcluster.StatusHeld
			if string(old.Value) == string(d.Value) {
				status = lockcluster.StatusAlreadyHeld
			}
			add(lockcluster.Result{Status: status, Document: &old})
			continue
		}
		add(m.putDocument(at, d))
	}
	return res
}

func (m *Model) nextToken() lockcluster.Token {
	m.token.Counter++
	return m.token
}

func (m *Model) nextLease() uint64 {
	m.leases++
	return m.leases
}
