package backends

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/foreign"
)

// image is the content of a store, as records of the lock rules. It is a function
// of that content. Only records without a valid side record get something new, a
// token and a revision, which the next commit stores.
//
// One goroutine uses it, except for mem, which any goroutine may read.
type image struct {
	kind, ns string
	bucket   func(store.Place) string // the name of a place's bucket, for people
	usable   func(store.Place) bool   // nil: every place can be used
	shared   bool                     // other programs may have keys in the store
	mem      *state.Mem
	entries  map[store.Place]store.Entry
	locks    map[store.Place]found    // readable entries of locks
	claims   map[string][]store.Place // places by the lock they are about
	bad      map[store.Place]string   // unreadable entries, and why
	refused  map[string]string        // locks that entries disagree about, and why
	foreign  map[store.Place]bool     // entries of other programs, which are no records
	unusable []store.Unusable
	pending  map[store.Place]bool // side records that are to be written
	revision uint64
	epoch    uint64    // least epoch of new tokens
	now      time.Time // for records that have no time
}

// revisionBase is where the revisions of legacy systems begin: disjoint from
// log indexes, and below [foreign.RevisionMin] until the year 2103.
const revisionBase = 1 << 48

func newImage(kind, ns string, bucket func(store.Place) string, now time.Time) *image {
	return &image{
		kind: kind, ns: ns, bucket: bucket, mem: state.NewMem(), entries: map[store.Place]store.Entry{}, locks: map[store.Place]found{}, claims: map[string][]store.Place{},
		bad: map[store.Place]string{}, refused: map[string]string{}, foreign: map[store.Place]bool{}, pending: map[store.Place]bool{},
		revision: revisionBase + uint64(now.UnixMicro()), now: now,
	}
}

func (m *image) nextRevision() uint64 {
	m.revision++
	return m.revision
}

// raiseRevision makes every later revision greater than r, if r is one of a legacy
// system.
func (m *image) raiseRevision(r uint64) {
	if r > revisionBase && r < foreign.RevisionMin {
		m.revision = max(m.revision, r)
	}
}

// replace makes c the content of the image.
func (m *image) replace(c store.Content) {
	all := maps.Clone(c.Entries)
	for p := range m.entries {
		if _, ok := all[p]; !ok {
			all[p] = store.Entry{}
		}
	}
	for _, f := range m.unusable {
		delete(m.bad, f.Place)
	}
	m.unusable = c.Unusable
	m.update(all, c.Tokens)
	for _, f := range m.unusable {
		if f.Place != (store.Place{}) {
			m.bad[f.Place] = f.Record.Reason
		}
	}
}

// update takes over the entries of some places.
func (m *image) update(all map[store.Place]store.Entry, tokens lockcluster.Token) {
	texts := map[string]bool{}
	var changed []store.Place
	for p, e := range all {
		if m.set(p, e, texts) {
			changed = append(changed, p)
		}
	}
	if len(texts) > 0 || len(m.refused) > 0 {
		for text := range m.refused { // the contradicting entry may be gone
			texts[text] = true
		}
	}
	slices.SortFunc(changed, comparePlaces)
	index, term := m.mem.Position()
	var last lockcluster.Token
	m.mem.Read(func(r state.Reader, _ uint64) { last = state.GetStats(r).LastToken })
	if len(changed)+len(texts) == 0 && !last.Less(tokens) {
		return
	}
	m.mem.Update(max(index, m.revision), term, func(tx state.Tx) {
		state.RaiseToken(tx, tokens)
		for _, p := range changed {
			m.installOther(tx, p)
		}
		m.installLocks(tx, texts)
	})
}

func comparePlaces(a, b store.Place) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), strings.Compare(a.Key, b.Key))
}

// set stores the present entry of p. It adds to texts the locks that p named or
// names. It reports whether p is a command lock or document that has changed.
func (m *image) set(p store.Place, e store.Entry, texts map[string]bool) bool {
	old, had := m.entries[p]
	if had && store.Same(old.Value, e.Value) && store.Same(old.Side, e.Side) {
		return false
	}
	if !had && e.Value == nil && e.Side == nil {
		return false
	}
	delete(m.pending, p)
	delete(m.bad, p)
	delete(m.foreign, p)
	if e.Value == nil {
		delete(m.entries, p)
		if e.Side != nil { // of a record that another process has removed
			m.entries[p] = e
			m.pending[p] = true
		}
	} else {
		m.entries[p] = e
	}
	if p.Kind != lockcluster.RecordLock {
		return true
	}
	if was, ok := m.locks[p]; ok {
		text := was.lock.Key.Text()
		delete(m.locks, p)
		m.claims[text] = slices.DeleteFunc(m.claims[text], func(q store.Place) bool { return q == p })
		if len(m.claims[text]) == 0 {
			delete(m.claims, text)
		}
		texts[text] = true
	}
	if e.Value == nil {
		return false
	}
	f, err := readLock(m.ns, p, e)
	if err != nil {
		m.bad[p] = compat.ReasonOf(err)
		return false
	}
	text := f.lock.Key.Text()
	m.locks[p] = f
	m.claims[text] = append(m.claims[text], p)
	texts[text] = true
	return false
}

// installOther puts the command lock or document of p into the records.
func (m *image) installOther(tx state.Tx, p store.Place) {
	m.remove(tx, p.Kind, p.Key)
	e, ok := m.entries[p]
	if !ok || e.Value == nil {
		return
	}
	var err error
	if p.Kind == lockcluster.RecordCommand {
		var c lockcluster.CommandLock
		var isNew bool
		if c, isNew, err = readCommand(m.ns, p.Key, e); err == nil {
			if isNew {
				c.Token, c.Revision = m.newToken(tx, p), m.nextRevision()
			}
			m.raiseRevision(c.Revision)
			err = state.InstallCommandLock(tx, c)
		}
	} else {
		d, isNew := readDocument(m.ns, p.Key, e)
		if m.shared && foreign.Is(d) {
			m.foreign[p] = true
			if e.Side != nil { // remove it, so that the key is not read again
				m.pending[p] = true
			}
			return
		}
		if isNew {
			d.Revision = m.nextRevision()
			m.pending[p] = true
		}
		m.raiseRevision(d.Revision)
		err = state.InstallDocument(tx, d)
	}
	if err != nil {
		m.bad[p] = compat.ReasonOf(err)
		delete(m.pending, p)
	}
}

// newToken returns a token for the record of p, whose side record is then stored
// with the next commit.
func (m *image) newToken(r state.Reader, p store.Place) lockcluster.Token {
	m.pending[p] = true
	last := state.GetStats(r).LastToken
	return lockcluster.Token{Epoch: max(last.Epoch, m.epoch, 1), Counter: last.Counter + 1}
}

func (m *image) remove(tx state.Tx, kind lockcluster.RecordKind, key string) {
	a := state.Begin(tx, state.Env{System: lockcluster.SystemLegacy})
	a.Apply(lockcluster.Mirror{Namespace: m.ns, Deletes: []lockcluster.RecordRef{{Namespace: m.ns, Kind: kind, Key: key}}})
	a.End()
}

// installLocks decides which lock each text is, the oldest first: where two
// entries contradict each other, the older one counts.
func (m *image) installLocks(tx state.Tx, texts map[string]bool) {
	type claim struct {
		text string
		all  []found
	}
	var order []claim
	for text := range texts {
		m.remove(tx, lockcluster.RecordLock, text)
		delete(m.refused, text)
		c := claim{text: text}
		for _, p := range m.claims[text] {
			delete(m.pending, p)
			c.all = append(c.all, m.locks[p])
		}
		if len(c.all) > 0 {
			slices.SortFunc(c.all, compareAge)
			order = append(order, c)
		}
	}
	slices.SortFunc(order, func(a, b claim) int { return cmp.Or(compareAge(a.all[0], b.all[0]), strings.Compare(a.text, b.text)) })
	for _, c := range order {
		if err := m.installLock(tx, c.all); err != nil {
			m.refused[c.text] = compat.ReasonOf(err)
		}
	}
}

// compareAge orders records: those with a side record first, then by time, then
// the present form of the key before the old one.
func compareAge(a, b found) int {
	unknown := func(f found) int {
		switch {
		case !f.new:
			return 0
		case !f.lock.AcquiredAt.IsZero():
			return 1
		}
		return 2
	}
	return cmp.Or(
		unknown(a)-unknown(b), a.lock.AcquiredAt.Compare(b.lock.AcquiredAt),
		cmp.Compare(b.form%2, a.form%2), strings.Compare(a.at.Key, b.at.Key),
	)
}

// installLock installs the lock that all entries of one text, in order of age,
// name. It is an error if they contradict each other.
func (m *image) installLock(tx state.Tx, all []found) error {
	first := all[0]
	for _, other := range all[1:] {
		if !other.lock.Owner.Same(first.lock.Owner) {
			return fmt.Errorf("pull requests #%d and #%d both have it, under %q and %q",
				first.lock.Owner.Pull, other.lock.Owner.Pull, first.at.Key, other.at.Key)
		}
	}
	lock := first.lock
	if first.new {
		lock.AcquiredAt = timeOr(lock.AcquiredAt, m.now)
		lock.Token, lock.Revision = m.newToken(tx, first.at), m.nextRevision()
	}
	m.raiseRevision(lock.Revision)
	if err := state.InstallLock(tx, lock); err != nil {
		delete(m.pending, first.at)
		return err
	}
	return nil
}
