package controller

import (
	"fmt"
	"sync"

	"github.com/lockcluster/lockcluster"
)

// dirtyMax is the number of changed records after which a mirror is not
// brought up record by record any more but compared as a whole.
const dirtyMax = 100_000

// dirty is the set of records that a mirror still has to be told about. It
// holds names, not values: what counts is what the records are when they are
// copied, so the order of changes does not matter and none is lost.
type dirty struct {
	mu    sync.Mutex // guards what follows
	refs  map[lockcluster.RecordRef]bool
	busy  map[lockcluster.RecordRef]bool // taken, not done yet
	whole bool                           // too many: compare everything
	kick  chan struct{}
	idleC chan struct{}
}

func newDirty() *dirty {
	return &dirty{refs: map[lockcluster.RecordRef]bool{}, busy: map[lockcluster.RecordRef]bool{}, kick: make(chan struct{}, 1)}
}

// add notes that records have changed.
func (d *dirty) add(refs ...lockcluster.RecordRef) {
	if len(refs) == 0 {
		return
	}
	d.mu.Lock()
	for _, ref := range refs {
		d.refs[ref] = true
	}
	if len(d.refs) > dirtyMax {
		clear(d.refs)
		d.whole = true
	}
	d.mu.Unlock()
	d.wake()
}

// addAll has the worker compare everything.
func (d *dirty) addAll() {
	d.mu.Lock()
	clear(d.refs)
	d.whole = true
	d.mu.Unlock()
	d.wake()
}

func (d *dirty) wake() {
	select {
	case d.kick <- struct{}{}:
	default:
	}
}

// take returns up to n names, or whole. done must follow.
func (d *dirty) take(n int) (refs []lockcluster.RecordRef, whole bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.whole {
		d.whole = false
		d.busy[lockcluster.RecordRef{}] = true
		return nil, true
	}
	for ref := range d.refs {
		if len(refs) == n {
			break
		}
		refs = append(refs, ref)
		delete(d.refs, ref)
		d.busy[ref] = true
	}
	return refs, false
}

// takeBack lets the names that are under way be taken again; the first done ends both
// takes. A comparison of everything is not repeated: it may find nothing.
func (d *dirty) takeBack() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ref := range d.busy {
		if ref != (lockcluster.RecordRef{}) {
			d.refs[ref] = true
		}
	}
}

// done ends a take; failed puts what was taken back.
func (d *dirty) done(refs []lockcluster.RecordRef, whole, failed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if whole {
		delete(d.busy, lockcluster.RecordRef{})
		d.whole = d.whole || failed
	}
	for _, ref := range refs {
		delete(d.busy, ref)
		if failed {
			d.refs[ref] = true
		}
	}
	d.tellIdleLocked()
}

func (d *dirty) tellIdleLocked() {
	if d.idleC != nil && d.emptyLocked() {
		close(d.idleC)
		d.idleC = nil
	}
}

func (d *dirty) emptyLocked() bool { return !d.whole && len(d.refs) == 0 && len(d.busy) == 0 }

// drop forgets everything.
func (d *dirty) drop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	clear(d.refs)
	d.whole = false
	d.tellIdleLocked()
}

// size returns how many names wait or are on their way; everything counts as one.
func (d *dirty) size() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := len(d.refs) + len(d.busy)
	if d.whole {
		n++
	}
	return n
}

// compares reports whether everything is to be compared: then any number of records
// may have changed.
func (d *dirty) compares() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.whole || d.busy[lockcluster.RecordRef{}]
}

// behind returns how many records the mirror has yet to take over. That is not known
// until this leader has compared both systems, nor while it compares them again.
func (t *term) behind() (n int, known bool) {
	d := t.toEnhanced
	if t.mirrors(lockcluster.SystemLegacy) {
		d = t.c.changed
	}
	return d.size(), t.ready.Load() && !d.compares()
}

// missing says what a switch that goes on without the legacy system loses.
func (t *term) missing() string {
	if t.c.Migration().Mode == lockcluster.ModeGradual {
		return "every change that was answered is in it" // else it would not have been answered
	}
	n, known := t.behind()
	select {
	case <-t.queue.idle():
	default:
		known = false
	}
	switch {
	case !known:
		return "what has changed last may be missing there, it is not known how much, and such locks may be granted again; " +
			"look through the newest ones, or bring the legacy system back first"
	case n > 0:
		return fmt.Sprintf("%d records that have changed last are not in it, and their locks may be granted again", n)
	}
	return "every change is in it"
}

// idle returns a channel that is closed once nothing waits any more.
func (d *dirty) idle() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.idleC == nil {
		d.idleC = make(chan struct{})
		if d.emptyLocked() {
			c := d.idleC
			close(c)
			d.idleC = nil
			return c
		}
	}
	return d.idleC
}
