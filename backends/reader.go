package backends

import (
	"context"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// lazyReader reads the image of a store that other processes may write to. Each
// read first refreshes the part of the image that it needs.
type lazyReader struct {
	b   *legacy
	ctx context.Context // of the one Read that it serves
	err error           // the first one; nothing is read after it

	prefetched map[store.Place]bool
	view       *state.View // of the moment of the prefetch
}

// prefetch reads records in one call to the worker.
func (r *lazyReader) prefetch(refs []lockcluster.RecordRef) {
	if len(refs) == 0 {
		return
	}
	var n needs
	places := make(map[store.Place]bool, len(refs))
	for _, ref := range refs {
		n.record(ref.Kind, ref.Key)
		places[store.Place{Kind: ref.Kind, Key: ref.Key}] = true
	}
	if r.err = r.b.readFresh(r.ctx, "", n, func(m *image) { r.view = m.mem.View() }); r.err == nil {
		r.prefetched = places
	}
}

// Get implements [state.Reader].
func (r *lazyReader) Get(key string) (value []byte, ok bool) {
	switch p, is := placeOfRecord(r.b.ns, key); {
	case is && r.prefetched[p] && r.err == nil:
		return r.view.Get(key)
	case is:
		var n needs
		n.record(p.Kind, p.Key)
		r.refresh(n, key)
	default:
		r.refresh(needs{}, "") // a counter, which is read with every refresh
	}
	if r.err != nil {
		return nil, false
	}
	r.b.mem.Read(func(s state.Reader, _ uint64) { value, ok = s.Get(key) })
	return value, ok
}

// Scan implements [state.Reader].
func (r *lazyReader) Scan(prefix, from string, yield func(key string, value []byte) bool) {
	// No key has an empty part before its project, so a lock's text has "//" in
	// no place where looking for old forms of a present key would find it.
	if !strings.HasSuffix(prefix, "//") {
		r.refresh(needs{all: true}, "")
	}
	if r.err == nil {
		r.b.mem.View().Scan(prefix, from, yield)
	}
}

// Unsteady implements [state.Unsteady].
func (r *lazyReader) Unsteady() bool { return true }

func (r *lazyReader) refresh(n needs, key string) {
	if r.err == nil {
		r.err = r.b.readFresh(r.ctx, key, n, nil)
	}
}

// placeOfRecord returns the present place of a record by its key in the rules'
// store; ok is false if it is not a lock, command lock or document.
func placeOfRecord(ns, key string) (p store.Place, ok bool) {
	if key == "" {
		return p, false
	}
	rest, ok := strings.CutPrefix(key[1:], ns+"\x00")
	if !ok {
		return p, false
	}
	p, ok = store.ParseSideKey(key[:1] + rest)
	return p, ok
}

// related returns the usable ones of places, and the other places of the same
// locks.
func (m *image) related(places []store.Place) []store.Place {
	seen := map[store.Place]bool{}
	var all []store.Place
	add := func(p store.Place) {
		if !seen[p] && (m.usable == nil || m.usable(p)) {
			seen[p] = true
			all = append(all, p)
		}
	}
	for _, p := range places {
		add(p)
		if p.Kind == lockcluster.RecordLock {
			for _, q := range m.claims[p.Key] {
				add(q)
			}
		}
	}
	return all
}
