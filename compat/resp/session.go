package resp

import (
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// session is the keyspace of one namespace as one command or script sees it.
// Commands are written once, over a session; it is for one goroutine.
//
// Without tx it only reads. With tx its writes go to an overlay by the real
// rules, and what it has read becomes the conditions under which the same
// writes are committed, or all of it is done again.
type session struct {
	s       *Server
	ns      string
	now     time.Time
	goRedis bool
	base    state.Reader
	tx      *tx
	// guard returns which grant of a lock a DEL may delete, zero for any. nil: whatever
	// is there.
	guard    func(n name, there present) lockcluster.Token
	released []grant // by DELs, with a guard; noGrant where no lock was
	kept     bool    // the guard has kept a lock
	// shown names the locks that the answers to a client's transaction are about. It is
	// true for one that the transaction itself has taken. nil: nobody wants to know.
	shown   map[name]bool
	taken   []name                     // the locks for which shown is true
	granted map[name]lockcluster.Token // by the commit
	index   uint64                     // log index of the commit
}

// present is the lock or command lock that is there under a name.
type present struct {
	token lockcluster.Token
	value []byte
}

// tx is what a session has read and will write.
type tx struct {
	overlay    *state.Overlay
	env        state.Env
	repeatable bool // doing it twice does no harm
	readOnly   bool // a script that may not write
	conditions map[name]uint64
	ranges     map[name]struct{}
	requests   []lockcluster.Request
	valueBytes int
	full       bool // a limit was passed: nothing may be committed
}

// The bounds of a transaction; the rules allow a little more.
const (
	txThingsMax = 9_000
	txBytesMax  = lockcluster.ValueSizeMax
)

var errTxFull = fmt.Sprintf("ERR one transaction touches at most %d keys and writes at most %d bytes", txThingsMax, txBytesMax)

func newTx(view *state.View, now time.Time, readOnly bool) *tx {
	return &tx{
		overlay:    state.NewOverlay(view),
		env:        state.Env{Index: view.Index() + 1, Term: view.Term(), Now: now},
		readOnly:   readOnly,
		conditions: map[name]uint64{}, ranges: map[name]struct{}{},
	}
}

// request makes the transaction's request.
func (s *session) request() lockcluster.Txn {
	t := lockcluster.Txn{Namespace: s.ns, Requests: s.tx.requests}
	for n, revision := range s.tx.conditions {
		t.Conditions = append(t.Conditions, lockcluster.Condition{Kind: n.kind, Key: n.key, Revision: revision})
	}
	for n := range s.tx.ranges {
		t.Ranges = append(t.Ranges, lockcluster.RangeCondition{
			Kind: n.kind, Prefix: n.key, Digest: state.RangeDigest(s.base, s.ns, n.kind, n.key),
		})
	}
	return t
}

func (s *session) reader() state.Reader {
	if s.tx != nil {
		return s.tx.overlay
	}
	return s.base
}

// note makes the record a condition of the transaction.
func (s *session) note(n name) {
	if s.tx == nil {
		return
	}
	if _, ok := s.tx.conditions[n]; !ok {
		s.tx.conditions[n] = state.Revision(s.base, s.ns, n.kind, n.key)
		s.tx.count()
	}
}

// noteRange makes a listing a condition of the transaction.
func (s *session) noteRange(kind lockcluster.RecordKind, prefix string) {
	if s.tx != nil {
		s.tx.ranges[name{kind, prefix}] = struct{}{}
		s.tx.count()
	}
}

// size returns how many things the transaction is about.
func (t *tx) size() int { return len(t.conditions) + len(t.ranges) + len(t.requests) }

func (t *tx) count() {
	if t.size() > txThingsMax || t.valueBytes > txBytesMax {
		t.full = true
	}
}

// change runs a request by the real rules and notes it if it changes anything.
func (s *session) change(req lockcluster.Request) lockcluster.Result {
	res := state.DryRun(s.tx.overlay, s.tx.env, req)
	switch res.Status {
	case lockcluster.StatusGranted, lockcluster.StatusReleased, lockcluster.StatusStored, lockcluster.StatusDeleted:
		s.tx.requests = append(s.tx.requests, req)
		s.tx.count()
	}
	return res
}

// findLock returns the lock that a key text means, in its present or old form.
func (s *session) findLock(text string) *lockcluster.Lock {
	s.note(name{lockcluster.RecordLock, text})
	l := FindLock(s.reader(), s.ns, text)
	if l != nil {
		s.note(name{lockcluster.RecordLock, l.Key.Text()})
	} else if mayBeOld(text) {
		s.noteRange(lockcluster.RecordLock, text+"/")
	}
	return l
}

// lock returns the lock or command lock that n means, and gives n its present key.
func (s *session) lock(n *name) (there present, ok bool) {
	if n.kind == lockcluster.RecordCommand {
		s.note(*n)
		if l := state.GetCommandLock(s.reader(), s.ns, n.key); l != nil {
			return present{l.Token, l.Value}, true
		}
		return there, false
	}
	l := s.findLock(n.key)
	if l == nil {
		return there, false
	}
	n.key = l.Key.Text()
	return present{l.Token, compat.ShownValue(l)}, true
}

// value returns the bytes under a name, and gives it its present key; ok is false if
// there is nothing.
func (s *session) value(n *name) (data []byte, ok bool) {
	if n.isDocument() {
		if d := s.document(n.key); d != nil {
			return shownDocument(d.Key, d.Value, locksOf(s.reader(), s.ns, pullOf(d.Key), d.Value)), true
		}
		return nil, false
	}
	there, ok := s.lock(n)
	return there.value, ok
}

// atomically runs one command of a transaction. One that is answered with an error
// leaves nothing behind.
func (s *session) atomically(f func() reply) reply {
	t, before, released, taken := s.tx, *s.tx, len(s.released), len(s.taken)
	t.overlay = state.NewOverlay(before.overlay)
	rep := f()
	if rep.isError() {
		t.requests, t.valueBytes, s.released = before.requests, before.valueBytes, s.released[:released]
		for _, n := range s.taken[taken:] {
			delete(s.shown, n)
		}
		s.taken = s.taken[:taken]
	} else {
		t.overlay.Flush(before.overlay)
	}
	t.overlay = before.overlay
	return rep
}

func (s *session) document(key string) *lockcluster.Document {
	s.note(name{lockcluster.RecordDocument, key})
	return state.GetDocument(s.reader(), s.ns, key)
}

// has reports whether there is something under a name.
func (s *session) has(n name) bool {
	if n.kind == lockcluster.RecordLock && mayBeOld(n.key) {
		return s.findLock(n.key) != nil
	}
	s.note(n)
	return state.Revision(s.reader(), s.ns, n.kind, n.key) != 0
}

// keys lists the Redis keys that match a pattern: locks, command locks, then
// documents, each in byte order.
func (s *session) keys(pattern string) []string {
	var keys []string
	prefix, rest := literalPrefix(pattern)
	add := func(key string) {
		if rest == "*" || matchGlob(pattern, key) {
			keys = append(keys, key)
		}
	}
	if repo, ok := exactRepo(pattern); ok && s.goRedis && *s.s.cfg.ExactRepoMatch {
		s.noteRange(lockcluster.RecordLock, repo+"/")
		state.ListLocks(s.reader(), s.ns, state.LockFilter{Repo: repo}, func(l *lockcluster.Lock) bool {
			keys = append(keys, lockPrefix+l.Key.Text())
			return true
		})
		return keys
	}
	if in, ok := within(prefix, rest, lockPrefix); ok {
		s.list(lockcluster.RecordLock, in, func(k string) { s.addIfBegins(lockPrefix+k, prefix, add) })
	}
	if _, ok := within(prefix, rest, commandPrefix); ok {
		s.list(lockcluster.RecordCommand, "", func(k string) { s.addIfBegins(compat.CommandLockKey(k), prefix, add) })
	}
	s.list(lockcluster.RecordDocument, prefix, func(k string) {
		if nameOf([]byte(k)).isDocument() {
			add(k)
		}
	})
	return keys
}

func (s *session) addIfBegins(key, prefix string, add func(string)) {
	if len(key) >= len(prefix) && key[:len(prefix)] == prefix {
		add(key)
	}
}

func (s *session) list(kind lockcluster.RecordKind, prefix string, yield func(key string)) {
	s.noteRange(kind, prefix)
	state.Keys(s.reader(), s.ns, kind, prefix, func(k string) bool {
		yield(k)
		return true
	})
}

// within returns what keys of a kind begin with behind the kind's own prefix,
// when a pattern begins with prefix; ok is false when none of them can match.
func within(prefix, rest, kind string) (in string, ok bool) {
	if len(prefix) >= len(kind) {
		if prefix[:len(kind)] != kind {
			return "", false
		}
		return prefix[len(kind):], true
	}
	return "", rest != "" && kind[:len(prefix)] == prefix
}
