package backends

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// changes translates records that the rules have put or removed in r into
// writes to the store.
func (m *image) changes(r state.Reader, refs []lockcluster.RecordRef) ([]store.Change, error) {
	var all []store.Change
	for _, ref := range refs {
		if ref.Namespace != m.ns {
			return nil, fmt.Errorf("%w: namespace %q is not that of the legacy system, %q", lockcluster.ErrInvalid, ref.Namespace, m.ns)
		}
		switch ref.Kind {
		case lockcluster.RecordLock:
			all = m.lockChanges(all, ref.Key, state.GetLock(r, m.ns, ref.Key))
		case lockcluster.RecordCommand:
			var e store.Entry
			if c := state.GetCommandLock(r, m.ns, ref.Key); c != nil {
				e = commandEntry(c)
			}
			all = m.change(all, store.Place{Kind: ref.Kind, Key: ref.Key}, e)
		case lockcluster.RecordDocument:
			var e store.Entry
			if d := state.GetDocument(r, m.ns, ref.Key); d != nil {
				e = documentEntry(d)
			}
			all = m.change(all, store.Place{Kind: ref.Kind, Key: ref.Key}, e)
		}
	}
	return all, nil
}

func (m *image) change(all []store.Change, p store.Place, e store.Entry) []store.Change {
	old := m.entries[p]
	if m.foreign[p] || old.Value == nil && e.Value == nil && old.Side == nil {
		return all
	}
	return append(all, store.Change{Place: p, Old: old.Value, New: e})
}

// lockChanges writes the lock to its present key, and removes all entries
// under other ones.
func (m *image) lockChanges(all []store.Change, text string, l *lockcluster.Lock) []store.Change {
	target := store.Place{Kind: lockcluster.RecordLock, Key: text}
	places := slices.Clone(m.claims[text])
	slices.SortFunc(places, comparePlaces)
	for _, p := range places {
		// The name of a directory that is not UTF-8: the key has its bytes, the
		// value cannot.
		if m.locks[p].form == compat.KeyPresent {
			target = p
			break
		}
	}
	for _, p := range places {
		if p != target || l == nil {
			all = m.change(all, p, store.Entry{})
		}
	}
	if l != nil {
		all = m.change(all, target, lockEntry(l))
	}
	return all
}

// pendingMax is how many side records go with one commit.
const pendingMax = 2000

// pendingChanges returns writes of side records alone, of places that are not
// in others.
func (m *image) pendingChanges(others []store.Change) []store.Change {
	if len(m.pending) == 0 {
		return nil
	}
	taken := map[store.Place]bool{}
	for _, c := range others {
		taken[c.Place] = true
	}
	var all []store.Change
	view := m.mem.View()
	for p := range m.pending {
		if taken[p] {
			continue
		}
		if len(all) == pendingMax {
			break
		}
		all = append(all, store.Change{Place: p, Old: m.entries[p].Value, New: m.pendingEntry(view, p), Soft: true})
	}
	slices.SortFunc(all, func(a, b store.Change) int { return strings.Compare(a.Place.Key, b.Place.Key) })
	return all
}

// pendingEntry is what p has, with the side record of its record.
func (m *image) pendingEntry(r state.Reader, p store.Place) store.Entry {
	e := store.Entry{Value: m.entries[p].Value}
	switch p.Kind {
	case lockcluster.RecordLock:
		if f, ok := m.locks[p]; ok {
			if l := state.GetLock(r, m.ns, f.lock.Key.Text()); l != nil {
				e.Side = lockEntry(l).Side
			}
		}
	case lockcluster.RecordCommand:
		if c := state.GetCommandLock(r, m.ns, p.Key); c != nil {
			e.Side = commandEntry(c).Side
		}
	case lockcluster.RecordDocument:
		if d := state.GetDocument(r, m.ns, p.Key); d != nil {
			e.Side = documentEntry(d).Side
		}
	}
	return e
}
