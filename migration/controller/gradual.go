package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// decideGradual sends req to the system that its key is assigned to. Requests about one key come
// here one after the other (stripes), and the enhanced system knows every key
// that is held in either, so a key is never free in one and held in the other.
func (t *term) decideGradual(ctx context.Context, m *lockcluster.Migration, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if _, ok := req.(lockcluster.Import); ok {
		return lockcluster.Result{}, fmt.Errorf(
			"%w: an import cannot choose between two systems; go to blue-green or shadow first (lockcluster cluster mode)", lockcluster.ErrInvalid)
	}
	defer t.stripes.lock(stripesOf(req))()
	if err := wanted(ctx); err != nil {
		return lockcluster.Result{}, err
	}
	if !t.ready.Load() { // the outcome of the request before, which may be about the same key, is not known
		return lockcluster.Result{}, lockcluster.ErrNotReady
	}
	if r, ok := req.(lockcluster.ReleaseByPull); ok {
		return t.releaseByPull(ctx, m, id, r)
	}
	assigned, elsewhere := t.c.assignedTo(m, req)
	if err := t.moveToEnhanced(m, elsewhere); err != nil {
		return lockcluster.Result{}, notSent(err)
	}
	routed := lockcluster.Routed{Epoch: m.Epoch, GradualEpoch: m.GradualEpoch, Base: m.Active, Assignment: assigned, Request: req}
	if assigned == lockcluster.SystemLegacy {
		if err := t.settleKeys(m, req); err != nil {
			if errors.Is(err, errMoved) { // a switch that waits for this request has closed the gate
				err = errors.Join(lockcluster.ErrNotReady, err)
			}
			return lockcluster.Result{}, notSent(err)
		}
	}
	if err := wanted(ctx); err != nil { // all of this may have taken long
		return lockcluster.Result{}, err
	}
	if assigned == lockcluster.SystemEnhanced {
		start := time.Now()
		res, err := t.askEnhanced(ctx, id, routed)
		if err == nil {
			t.c.observe(lockcluster.SystemEnhanced, req, start, nil)
		}
		return res, err
	}
	routed.Token = t.lastToken()
	res, err := t.askLegacy(ctx, m, routed)
	return res, t.copyBack(ctx, m, changedBy(req, &res), newestToken(&res), err)
}

// askEnhanced has the enhanced system decide what was routed to it. Its end does
// not depend on the client's patience: a grant that is still on its way into the
// log must not meet one of the legacy system's. If the outcome is not known, the
// epoch that it carries is ended before anybody decides.
func (t *term) askEnhanced(client context.Context, id lockcluster.RequestID, req lockcluster.Routed) (lockcluster.Result, error) {
	ctx, cancel := context.WithTimeout(lockcluster.WithOrigin(t.ctx, lockcluster.OriginOf(client)), legacyTimeout)
	defer cancel()
	res, err := t.c.node.Do(ctx, id, req)
	if errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		t.takeOverAgain()
	}
	return res, err
}

// releaseByPull frees a pull request's locks in both systems.
func (t *term) releaseByPull(ctx context.Context, m *lockcluster.Migration, id lockcluster.RequestID, req lockcluster.ReleaseByPull) (lockcluster.Result, error) {
	routed := lockcluster.Routed{Epoch: m.Epoch, GradualEpoch: m.GradualEpoch, Base: m.Active, Assignment: lockcluster.SystemLegacy, Request: req}
	old, err := t.askLegacy(ctx, m, routed)
	if err := t.copyBack(ctx, m, changedBy(req, &old), lockcluster.Token{}, err); err != nil {
		return lockcluster.Result{}, err
	}
	routed.Assignment = lockcluster.SystemEnhanced
	res, err := t.askEnhanced(ctx, id, routed)
	switch {
	case err != nil && len(old.Locks) > 0:
		err = fmt.Errorf("%w: %d locks were released, of the others nothing is known: %w", lockcluster.ErrOutcomeUnknown, len(old.Locks), err)
	case err == nil && (res.Status == lockcluster.StatusReleased || res.Status == lockcluster.StatusNotActive):
		res.Locks = append(res.Locks, old.Locks...) // these are released, whoever decides about the others
	}
	return res, err
}

// settleKeys makes sure that the legacy system knows how its keys stand before
// it decides about them: a copy that the enhanced system has given up may still
// lie there.
func (t *term) settleKeys(m *lockcluster.Migration, req lockcluster.Request) error {
	ctx, cancel := context.WithTimeout(t.ctx, 4*legacyTimeout)
	defer cancel()
	refs, whole := readBy(req)
	if whole {
		return t.reconcileGradual(ctx, m)
	}
	return t.copyAssignedLocked(ctx, m, refs)
}

// readBy lists the records by which req is decided; whole means that it may be
// any. A script of an Atlantis names all that it has read: for it, too, comparing
// the systems as a whole would hold up everybody.
func readBy(req lockcluster.Request) (refs []lockcluster.RecordRef, whole bool) {
	list, whole := targets(req)
	seen := make(map[lockcluster.RecordRef]bool, len(list))
	add := func(ref lockcluster.RecordRef) {
		if !seen[ref] {
			seen[ref] = true
			refs = append(refs, ref)
		}
	}
	for _, one := range list {
		add(one.ref)
	}
	if txn, ok := req.(lockcluster.Txn); ok {
		for _, c := range txn.Conditions {
			add(lockcluster.RecordRef{Namespace: txn.Namespace, Kind: c.Kind, Key: c.Key})
		}
		whole = len(txn.Ranges) > 0 || slices.ContainsFunc(txn.Requests, func(inner lockcluster.Request) bool {
			_, is := inner.(lockcluster.ReleaseByPull)
			return is
		})
	}
	return refs, whole
}

// copyBack tells the enhanced system what the legacy system has decided,
// before the client is told: the records as they are, and the newest token, whose
// lock may be gone again within the same transaction. Until that is done nobody may
// decide about these keys. If the client no longer waits for it, nobody decides about
// any key until both systems were compared: a request that stayed for longer would
// keep a switch away from a lost legacy system from happening.
func (t *term) copyBack(client context.Context, m *lockcluster.Migration, refs []lockcluster.RecordRef, token lockcluster.Token, cause error) error {
	if cause != nil {
		// It may have been done: everything is compared before the next decision.
		t.takeOverAgain()
		return cause
	}
	if len(refs) == 0 {
		return nil
	}
	client, cancel := context.WithTimeout(client, 2*legacyTimeout)
	defer cancel()
	for {
		ctx, cancel := context.WithTimeout(t.ctx, legacyTimeout)
		b := &batch{token: token}
		err := t.readFrom(ctx, m, lockcluster.SystemLegacy, func(r state.Reader) {
			for _, ref := range refs {
				b.read(r, ref)
			}
		})
		if err == nil {
			err = t.send(ctx, m, lockcluster.SystemEnhanced, b)
		}
		cancel()
		switch {
		case err == nil:
			return nil
		case t.ctx.Err() != nil:
			return errNotCopied
		}
		if now := t.c.Migration(); errors.Is(err, errMoved) && now.Epoch > m.Epoch {
			if now.GradualEpoch != m.GradualEpoch {
				return errNotCopied // a backup was restored: both systems are compared anew
			}
			m = &now // a switch that waits for this request has closed the gate
			continue
		}
		t.warn("a decision of the legacy system could not be copied yet", err)
		if !t.c.sleep(client, dutyPause) {
			t.takeOverAgain()
			return errNotCopied
		}
	}
}

// errNotCopied ends a request that the legacy system has decided: unlike with
// lockcluster.ErrNotReady another try is not the first.
var errNotCopied = fmt.Errorf("%w: the legacy system has decided, but its decision was not copied to the enhanced system", lockcluster.ErrOutcomeUnknown)

// copyAssigned brings the legacy system's copies of enhanced records up, one
// stripe after the other.
func (t *term) copyAssigned(ctx context.Context, m *lockcluster.Migration, refs []lockcluster.RecordRef) error {
	byStripe := map[int][]lockcluster.RecordRef{}
	for _, ref := range refs {
		one := target{ref: ref}
		if ref.Kind == lockcluster.RecordLock {
			one = lockTarget(ref.Namespace, ref.Key)
		}
		i := stripeOf(one)
		byStripe[i] = append(byStripe[i], ref)
	}
	var left leftOutError
	for i, refs := range byStripe {
		unlock := t.stripes.lock([]int{i})
		err := t.copyAssignedLocked(ctx, m, refs)
		unlock()
		if err = left.take(err); err != nil {
			return err
		}
	}
	return left.orNil()
}

// copyAssignedLocked copies records that are assigned to the enhanced system; the caller
// holds their stripes. A record that the legacy system decides about is left
// alone.
func (t *term) copyAssignedLocked(ctx context.Context, m *lockcluster.Migration, refs []lockcluster.RecordRef) error {
	view, _ := t.c.node.StaleView()
	b := &batch{token: state.GetStats(view).LastToken} // for what others write into the legacy store
	err := t.c.legacy.read(ctx, m, func(legacy state.Reader) {
		for _, ref := range refs {
			mine, mineThere := systemOf(view, m, ref)
			old, oldThere := systemOf(legacy, m, ref)
			switch {
			case oldThere && old == lockcluster.SystemLegacy:
			case mineThere && mine == lockcluster.SystemEnhanced:
				if !oldThere || !same(view, legacy, ref.Namespace, ref.Kind, ref.Key) {
					b.read(view, ref)
				}
			case !mineThere && oldThere:
				b.deletes = append(b.deletes, ref)
			}
		}
	})
	if err != nil || b.size() == 0 {
		return err
	}
	return t.send(ctx, m, lockcluster.SystemLegacy, b.withAssignment(m, lockcluster.SystemEnhanced))
}

// withAssignment marks the records with the system that decides about them, so that a
// copy can be told from an original.
func (b *batch) withAssignment(m *lockcluster.Migration, s lockcluster.System) *batch {
	assigned := lockcluster.Assignment{System: s, Epoch: m.GradualEpoch}
	for i := range b.locks {
		b.locks[i].Assignment = assigned
	}
	for i := range b.commands {
		b.commands[i].Assignment = assigned
	}
	for i := range b.documents {
		b.documents[i].Assignment = assigned
	}
	return b
}

// systemOf returns which system a held record is assigned to.
func systemOf(r state.Reader, m *lockcluster.Migration, ref lockcluster.RecordRef) (lockcluster.System, bool) {
	switch ref.Kind {
	case lockcluster.RecordLock:
		if l := state.GetLock(r, ref.Namespace, ref.Key); l != nil {
			return m.AssignedTo(l.Assignment), true
		}
	case lockcluster.RecordCommand:
		if l := state.GetCommandLock(r, ref.Namespace, ref.Key); l != nil {
			return m.AssignedTo(l.Assignment), true
		}
	case lockcluster.RecordDocument:
		if d := state.GetDocument(r, ref.Namespace, ref.Key); d != nil {
			return m.AssignedTo(d.Assignment), true
		}
	}
	return 0, false
}

// reconcileGradual compares both systems as a whole. Each is the authority for the
// records assigned to it; nobody may decide meanwhile.
func (t *term) reconcileGradual(ctx context.Context, m *lockcluster.Migration) error {
	mine, _ := t.c.node.StaleView()
	old, err := t.c.legacy.view(ctx, m)
	if err != nil {
		return err
	}
	back, out := &batch{token: state.GetStats(old).LastToken}, &batch{token: state.GetStats(mine).LastToken}
	for _, kind := range []lockcluster.RecordKind{lockcluster.RecordLock, lockcluster.RecordCommand, lockcluster.RecordDocument} {
		seen := func(key string) bool {
			t.reconcileRecord(m, mine, old, lockcluster.RecordRef{Namespace: m.Namespace, Kind: kind, Key: key}, back, out)
			return true
		}
		state.Keys(old, m.Namespace, kind, "", seen)
		state.Keys(mine, m.Namespace, kind, "", func(key string) bool {
			if state.Revision(old, m.Namespace, kind, key) == 0 {
				seen(key)
			}
			return true
		})
	}
	if err := t.send(ctx, m, lockcluster.SystemEnhanced, back); err != nil {
		return err
	}
	return t.send(ctx, m, lockcluster.SystemLegacy, out.withAssignment(m, lockcluster.SystemEnhanced))
}

// mayShare refuses a share of the locks for the enhanced system while the legacy store has records that cannot be
// read: the enhanced system would take their locks for free ones. A share may always become smaller.
func (t *term) mayShare(ctx context.Context, c *change) error {
	smaller := c.before.Mode == lockcluster.ModeGradual && c.next.Percentage <= c.before.Percentage &&
		(len(c.next.Canary) == 0 || slices.Equal(c.next.Canary, c.before.Canary))
	if c.next.Mode != lockcluster.ModeGradual || smaller {
		return nil
	}
	behind, err := t.leftBehind(ctx, &c.before)
	switch {
	case err != nil:
		return fmt.Errorf("%w: the records of the legacy system cannot be checked: %w", lockcluster.ErrRefused, err)
	case behind != "":
		return fmt.Errorf("%w: %s; in mode gradual the enhanced system could grant their locks again", lockcluster.ErrRefused, behind)
	}
	return nil
}

// equalGradual makes both systems equal, with the gate closed. What the legacy system cannot keep bars only the way to it.
func (t *term) equalGradual(ctx context.Context, m *lockcluster.Migration, to lockcluster.System) error {
	err := t.reconcileGradual(ctx, m)
	var left *leftOutError
	if err != nil && (to == lockcluster.SystemLegacy || !errors.As(err, &left)) {
		return fmt.Errorf("bring both systems up: %w", err)
	}
	t.c.step("verify")
	if left == nil {
		return t.verify(ctx, m)
	}
	old, err := t.c.legacy.view(ctx, m)
	if err != nil {
		return fmt.Errorf("read the legacy system back: %w", err)
	}
	mine, _ := t.c.node.StaleView()
	for _, ref := range difference(old, withoutForeign(mine, m), m.Namespace).refs() {
		if !slices.Contains(left.refs, ref) {
			return errDiffer
		}
	}
	return nil
}

// reconcileRecord puts one record into back (to the enhanced system) or out (to the
// legacy system) if the system that does not decide about it has it wrong.
func (t *term) reconcileRecord(m *lockcluster.Migration, mine, old state.Reader, ref lockcluster.RecordRef, back, out *batch) {
	mineSystem, mineThere := systemOf(mine, m, ref)
	oldSystem, oldThere := systemOf(old, m, ref)
	equal := mineThere && oldThere && same(mine, old, ref.Namespace, ref.Kind, ref.Key)
	switch {
	case equal && oldSystem == lockcluster.SystemLegacy && mineSystem == lockcluster.SystemEnhanced:
		out.read(mine, ref) // it was about to be moved
	case oldThere && mineThere && oldSystem == lockcluster.SystemLegacy && mineSystem == lockcluster.SystemEnhanced:
		// Only somebody who writes to the legacy store by himself can do this.
		t.c.shadow.conflict(ref)
		t.c.log.Error("a key is held in both systems; neither was changed", "namespace", ref.Namespace, "key", ref.Key)
	case oldThere && oldSystem == lockcluster.SystemLegacy: // an original
		if !equal || mineSystem != lockcluster.SystemLegacy {
			back.read(old, ref)
		}
	case mineThere && mineSystem == lockcluster.SystemEnhanced: // an original
		if !equal {
			out.read(mine, ref)
		}
	case mineThere: // a copy without its original
		back.deletes = append(back.deletes, ref)
	default:
		out.deletes = append(out.deletes, ref)
	}
}
