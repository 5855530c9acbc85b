package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

const mirrorRetry = 200 * time.Millisecond

// errMoved means that the migration state has changed, so that a copy is
// nobody's business any more.
var errMoved = errors.New("the migration state has changed")

// mirrorToLegacy keeps the legacy system a copy of what the log decides.
func (t *term) mirrorToLegacy() {
	t.work(t.c.changed, lockcluster.SystemLegacy)
}

// mirrorToEnhanced keeps the enhanced system a copy of what the legacy system
// decides.
func (t *term) mirrorToEnhanced() {
	t.work(t.toEnhanced, lockcluster.SystemEnhanced)
}

// work brings a mirror up whenever something has changed.
func (t *term) work(d *dirty, into lockcluster.System) {
	for {
		select {
		case <-d.kick:
		case <-t.ctx.Done():
			return
		}
		for t.ctx.Err() == nil && t.mirrors(into) {
			if t.c.Migration().GateClosed {
				t.c.sleep(t.ctx, retryPause) // the change that has closed it copies what is left
				continue
			}
			refs, whole := d.take(migration.BatchRecordsMax)
			if len(refs) == 0 && !whole {
				break
			}
			err := t.bringUp(refs, whole, into)
			var left *leftOutError
			if errors.As(err, &left) { // everything else was copied
				t.noteLeftOut(left)
				d.done(left.refs, false, t.mirrors(into))
				err = nil
			}
			m := t.c.Migration()
			t.doubtStore(&m, err)
			if err == nil && into == lockcluster.SystemLegacy && m.Mode == lockcluster.ModeBlueGreen {
				t.noteOtherStore(&m, nil)
			}
			// What was sent under an epoch that is over is sent again.
			d.done(refs, whole, err != nil && t.mirrors(into))
			failed := err != nil && !errors.Is(err, errMoved)
			if failed {
				t.warn("the mirror is behind", err)
			}
			if failed || left != nil {
				t.c.sleep(t.ctx, mirrorRetry)
			}
		}
		if into == lockcluster.SystemLegacy {
			t.leftOut.Store(nil) // nothing is left to copy
		}
	}
}

// mirrors reports whether a system is the mirror of the other one now.
func (t *term) mirrors(into lockcluster.System) bool {
	m := t.c.Migration()
	if m.Mode == lockcluster.ModeGradual {
		return into == lockcluster.SystemLegacy
	}
	return m.Mode == lockcluster.ModeBlueGreen && m.Active == into.Other()
}

// bringUp copies what has changed into a mirror.
func (t *term) bringUp(refs []lockcluster.RecordRef, whole bool, into lockcluster.System) error {
	ctx, cancel := context.WithTimeout(t.ctx, 4*legacyTimeout)
	defer cancel()
	m := t.c.Migration()
	if err := t.otherStoreErr(); err != nil && into == lockcluster.SystemEnhanced {
		return err // an emptied store is no source
	}
	switch {
	case m.GateClosed:
		// Requests that were in flight when the gate closed may still be decided:
		// what is read now could be sent after the two systems were compared.
		return errMoved
	case m.Mode == lockcluster.ModeGradual && into == lockcluster.SystemLegacy:
		if whole {
			defer t.stripes.lock(all)() // nobody may decide meanwhile
			return t.reconcileGradual(ctx, &m)
		}
		return t.copyAssigned(ctx, &m, refs)
	case m.Mode != lockcluster.ModeBlueGreen || m.Active == into:
		return errMoved
	}
	if into == lockcluster.SystemLegacy && t.c.storeID() == "" {
		// Attached before there were ids. A file that is followed is taken by the copy.
		if err := t.claimAttached(ctx, &m); err != nil && !errors.Is(err, lockcluster.ErrFollowed) {
			return err
		}
	}
	switch {
	case whole:
		return t.copyAll(ctx, &m, into)
	}
	return t.copyRecords(ctx, &m, refs, into)
}

// copyRecords copies records, by name, from one system into the other.
func (t *term) copyRecords(ctx context.Context, m *lockcluster.Migration, refs []lockcluster.RecordRef, into lockcluster.System) error {
	var b batch
	if err := t.readFrom(ctx, m, into.Other(), func(r state.Reader) {
		for _, ref := range refs {
			b.read(r, ref)
		}
	}, refs...); err != nil {
		return err
	}
	return t.send(ctx, m, into, &b)
}

// copyAll makes everything in one system what it is in the other.
func (t *term) copyAll(ctx context.Context, m *lockcluster.Migration, into lockcluster.System) error {
	from, err := t.viewOf(ctx, m, into.Other())
	if err != nil {
		return err
	}
	to, err := t.viewOf(ctx, m, into)
	if err != nil {
		return err
	}
	b := difference(withoutForeign(from, m), to, m.Namespace)
	t.logRemoved(into, to, b)
	return t.send(ctx, m, into, b)
}

// readFrom reads records of one system as they are now. The enhanced system is
// this node's state: it has applied what it decided as leader.
func (t *term) readFrom(ctx context.Context, m *lockcluster.Migration, s lockcluster.System, f func(r state.Reader), together ...lockcluster.RecordRef) error {
	if s == lockcluster.SystemLegacy {
		return t.c.legacy.read(ctx, m, f, together...)
	}
	t.c.node.StaleRead(func(r state.Reader, _ uint64) { f(r) })
	return nil
}

func (t *term) viewOf(ctx context.Context, m *lockcluster.Migration, s lockcluster.System) (*state.View, error) {
	if s == lockcluster.SystemLegacy {
		return t.c.legacy.view(ctx, m)
	}
	view, _ := t.c.node.StaleView()
	return view, nil
}

// send has a system take over the records of b. Those that the legacy system cannot keep are left out, and are
// the error, a [leftOutError].
func (t *term) send(ctx context.Context, m *lockcluster.Migration, into lockcluster.System, b *batch) error {
	var left leftOutError
	for {
		req, ok := b.next(m)
		if !ok {
			return left.orNil()
		}
		var res lockcluster.Result
		var err error
		if into == lockcluster.SystemLegacy {
			res, err = t.askLegacy(ctx, m, req)
		} else {
			res, err = t.c.node.Do(ctx, lockcluster.RequestID{}, req)
		}
		switch {
		case err != nil:
			return fmt.Errorf("copy %d records into the %s system: %w", b.sent, into, err)
		case res.Status == lockcluster.StatusIgnored:
			return errMoved
		case res.Status == lockcluster.StatusInvalid && into == lockcluster.SystemLegacy:
			if err := t.sendParts(ctx, m, req, res.Text, &left); err != nil {
				return err
			}
		case res.Status != lockcluster.StatusApplied:
			return fmt.Errorf("the %s system cannot take over a copy: %s %s", into, res.Status, res.Text)
		}
		if into == lockcluster.SystemEnhanced {
			t.followEpoch(m)
		}
	}
}

// sendParts copies what the legacy system has refused as a whole, in halves. It adds to left what is refused by itself.
func (t *term) sendParts(ctx context.Context, m *lockcluster.Migration, req lockcluster.Mirror, why string, left *leftOutError) error {
	b := &batch{deletes: req.Deletes, locks: req.Locks, commands: req.CommandLocks, documents: req.Documents, token: req.Token}
	if b.size() > 1 {
		b.most = (b.size() + 1) / 2
		return left.take(t.send(ctx, m, lockcluster.SystemLegacy, b))
	}
	if len(b.deletes) > 0 { // of a record that cannot be read, and so is not there for the rules
		there := false
		err := t.c.legacy.read(ctx, m, func(r state.Reader) {
			there = state.Revision(r, m.Namespace, b.deletes[0].Kind, b.deletes[0].Key) != 0
		})
		if err != nil || !there {
			return err
		}
	}
	left.add(b.refs(), why)
	return nil
}

// leftOutError names records that the legacy system cannot keep, or that it has in a form that cannot be read.
type leftOutError struct {
	refs []lockcluster.RecordRef
	why  string // of the first
}

func (e *leftOutError) add(refs []lockcluster.RecordRef, why string) {
	if len(e.refs) == 0 {
		e.why = why
	}
	e.refs = append(e.refs, refs...)
}

// take adds err to e if it is a leftOutError, else it returns err.
func (e *leftOutError) take(err error) error {
	var more *leftOutError
	if !errors.As(err, &more) {
		return err
	}
	e.add(more.refs, more.why)
	return nil
}

func (e *leftOutError) orNil() error {
	if len(e.refs) == 0 {
		return nil
	}
	return e
}

func (e *leftOutError) Error() string {
	return fmt.Sprintf("%v: %d records cannot be copied into the legacy system (the first: %s)", lockcluster.ErrRefused, len(e.refs), e.why)
}

func (e *leftOutError) Unwrap() error { return lockcluster.ErrRefused }

// noteLeftOut keeps what the mirror lacks, for [term.wayBack], and logs it when it has changed.
func (t *term) noteLeftOut(left *leftOutError) {
	if was := t.leftOut.Swap(left); was == nil || was.Error() != left.Error() {
		t.warn("the mirror lacks records", left)
	}
}

// wayBack returns an error if a switch to the legacy system would lose records.
func (t *term) wayBack() error {
	if left := t.leftOut.Load(); left != nil {
		return fmt.Errorf("%w; a switch to it would lose them: release or delete them first", left)
	}
	return nil
}

// followEpoch takes over an epoch that was raised by a copy: a legacy store that
// served another cluster may have tokens of higher epochs.
func (t *term) followEpoch(m *lockcluster.Migration) {
	now := t.c.Migration()
	if now.Epoch > m.Epoch && now.Mode == m.Mode && now.Active == m.Active && now.GateClosed == m.GateClosed && now.ChangedAt.Equal(m.ChangedAt) {
		m.Epoch = now.Epoch
	}
}

// batch is records on their way into a mirror.
type batch struct {
	deletes   []lockcluster.RecordRef
	locks     []lockcluster.Lock
	commands  []lockcluster.CommandLock
	documents []lockcluster.Document
	token     lockcluster.Token // goes with each request
	tokenOnly bool              // goes without a record, too
	sent      int
	most      int                            // records in a request; 0: migration.BatchRecordsMax
	seen      map[lockcluster.RecordRef]bool // what was read: a copy names a record once
}

func (b *batch) size() int {
	return len(b.deletes) + len(b.locks) + len(b.commands) + len(b.documents)
}

// refs names the records of b.
func (b *batch) refs() []lockcluster.RecordRef {
	refs := slices.Clone(b.deletes)
	for i := range b.locks {
		refs = append(refs, lockcluster.RecordRef{Namespace: b.locks[i].Key.Namespace, Kind: lockcluster.RecordLock, Key: b.locks[i].Key.Text()})
	}
	for _, c := range b.commands {
		refs = append(refs, lockcluster.RecordRef{Namespace: c.Namespace, Kind: lockcluster.RecordCommand, Key: c.Name})
	}
	for _, d := range b.documents {
		refs = append(refs, lockcluster.RecordRef{Namespace: d.Namespace, Kind: lockcluster.RecordDocument, Key: d.Key})
	}
	return refs
}

// lost names the records of to that b removes, or gives to another holder.
func (b *batch) lost(to state.Reader) []lockcluster.RecordRef {
	refs := slices.Clone(b.deletes)
	for i := range b.locks {
		ref := lockcluster.RecordRef{Namespace: b.locks[i].Key.Namespace, Kind: lockcluster.RecordLock, Key: b.locks[i].Key.Text()}
		if l := state.GetLock(to, ref.Namespace, ref.Key); l != nil && !l.Owner.Same(b.locks[i].Owner) {
			refs = append(refs, ref)
		}
	}
	return refs
}

// read puts the record that ref names into b, or its absence.
func (b *batch) read(r state.Reader, ref lockcluster.RecordRef) {
	if b.seen[ref] {
		return
	}
	if b.seen == nil {
		b.seen = map[lockcluster.RecordRef]bool{}
	}
	b.seen[ref] = true
	switch ref.Kind {
	case lockcluster.RecordLock:
		if l := state.GetLock(r, ref.Namespace, ref.Key); l != nil {
			b.locks = append(b.locks, *l)
			return
		}
	case lockcluster.RecordCommand:
		if l := state.GetCommandLock(r, ref.Namespace, ref.Key); l != nil {
			b.commands = append(b.commands, *l)
			return
		}
	case lockcluster.RecordDocument:
		if d := state.GetDocument(r, ref.Namespace, ref.Key); d != nil {
			b.documents = append(b.documents, *d)
			return
		}
	}
	b.deletes = append(b.deletes, ref)
}

// next cuts a request off b.
func (b *batch) next(m *lockcluster.Migration) (lockcluster.Mirror, bool) {
	req := lockcluster.Mirror{Namespace: m.Namespace, Epoch: m.Epoch, Token: b.token}
	n, size := 0, 0
	room := func(bytes int) bool {
		if n > 0 && (n >= cmp.Or(b.most, migration.BatchRecordsMax) || size+bytes > migration.BatchSizeMax) {
			return false
		}
		n, size = n+1, size+bytes
		return true
	}
	for len(b.deletes) > 0 && room(len(b.deletes[0].Key)+64) {
		req.Deletes, b.deletes = append(req.Deletes, b.deletes[0]), b.deletes[1:]
	}
	for len(b.locks) > 0 && room(len(b.locks[0].Value)+len(b.locks[0].Key.Text())+256) {
		req.Locks, b.locks = append(req.Locks, b.locks[0]), b.locks[1:]
	}
	for len(b.commands) > 0 && room(len(b.commands[0].Value)+128) {
		req.CommandLocks, b.commands = append(req.CommandLocks, b.commands[0]), b.commands[1:]
	}
	for len(b.documents) > 0 && room(len(b.documents[0].Value)+len(b.documents[0].Key)+128) {
		req.Documents, b.documents = append(req.Documents, b.documents[0]), b.documents[1:]
	}
	b.sent += n
	ok := n > 0 || b.tokenOnly
	b.tokenOnly = false
	return req, ok
}

// difference is what to must take over to hold what from holds. Deletes of all
// come before all puts, so that a repository can change its VCS host.
func difference(from, to state.Reader, ns string) *batch {
	b := &batch{}
	for _, kind := range []lockcluster.RecordKind{lockcluster.RecordLock, lockcluster.RecordCommand, lockcluster.RecordDocument} {
		state.Keys(to, ns, kind, "", func(key string) bool {
			if state.Revision(from, ns, kind, key) == 0 {
				b.deletes = append(b.deletes, lockcluster.RecordRef{Namespace: ns, Kind: kind, Key: key})
			}
			return true
		})
		state.Keys(from, ns, kind, "", func(key string) bool {
			if !same(from, to, ns, kind, key) {
				b.read(from, lockcluster.RecordRef{Namespace: ns, Kind: kind, Key: key})
			}
			return true
		})
	}
	return b
}

// namedMax is how many records a text names.
const namedMax = 20

// listed names the first records of refs, and who has them in r, after a colon; empty if there are none.
func listed(r state.Reader, refs []lockcluster.RecordRef) string {
	var names []string
	for _, ref := range refs[:min(len(refs), namedMax)] {
		name := strconv.Quote(ref.Key)
		if ref.Kind == lockcluster.RecordLock {
			if l := state.GetLock(r, ref.Namespace, ref.Key); l != nil {
				name += " of " + l.Owner.String()
			}
		}
		names = append(names, name)
	}
	switch more := len(refs) - len(names); {
	case len(names) == 0:
		return ""
	case more > 0:
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return ": " + strings.Join(names, ", ")
}

// same reports whether two systems hold a record alike. Assignments, sessions, and what
// the enhanced system's timers go by, are each system's own.
func same(a, b state.Reader, ns string, kind lockcluster.RecordKind, key string) bool {
	switch kind {
	case lockcluster.RecordLock:
		x, y := state.GetLock(a, ns, key), state.GetLock(b, ns, key)
		if x == nil || y == nil {
			return x == y
		}
		return sameLock(*x, *y)
	case lockcluster.RecordCommand:
		x, y := state.GetCommandLock(a, ns, key), state.GetCommandLock(b, ns, key)
		if x == nil || y == nil {
			return x == y
		}
		p, q := *x, *y
		p.Assignment, q.Assignment = lockcluster.Assignment{}, lockcluster.Assignment{}
		return reflect.DeepEqual(p, q)
	}
	x, y := state.GetDocument(a, ns, key), state.GetDocument(b, ns, key)
	if x == nil || y == nil {
		return x == y
	}
	return string(x.Value) == string(y.Value) && x.TTL == y.TTL && x.Revision == y.Revision
}

func sameLock(x, y lockcluster.Lock) bool {
	if !x.AcquiredAt.Equal(y.AcquiredAt) || string(x.Value) != string(y.Value) {
		return false
	}
	for _, l := range []*lockcluster.Lock{&x, &y} {
		l.Assignment, l.LeaseEpoch, l.Session, l.Value = lockcluster.Assignment{}, 0, "", nil
		l.AcquiredAt, l.RenewedAt = time.Time{}, time.Time{}
	}
	return reflect.DeepEqual(x, y)
}
