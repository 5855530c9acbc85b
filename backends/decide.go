package backends

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/foreign"
)

// decideTries is how often a batch is decided because another process has written
// to the store meanwhile.
const decideTries = 16

// processBatch answers calls, none of which needs another fence.
func (b *legacy) processBatch(calls []*call) {
	ctx, cancel := b.bounded(calls)
	defer cancel()
	err := b.usable()
	if err == nil {
		var all needs
		for _, c := range calls {
			all.all = all.all || c.needs.all
			all.places = append(all.places, c.needs.places...)
		}
		if err = b.refresh(ctx, all); errors.Is(err, lockcluster.ErrFenced) {
			// Another backend writes now. This one goes on reading, as one without a
			// fence.
			b.raised = false
			calls, err = refuse(calls, err), nil
		}
	}
	if err != nil {
		for _, c := range calls {
			c.done(lockcluster.Result{}, err)
		}
		return
	}
	if calls = b.rejectOtherStore(calls); len(calls) == 0 {
		return
	}
	var requests []*call
	for _, c := range calls {
		if c.req != nil {
			requests = append(requests, c)
		}
	}
	if b.slot == nil {
		b.decide(ctx, requests)
	} else {
		for _, c := range requests {
			b.decide(ctx, []*call{c})
		}
	}
	err = b.storePending(ctx)
	for _, c := range calls {
		switch {
		case c.req != nil: // it has its answer
		case err == nil && c.strict && !b.raised && b.img.lacksTokens(c.needs):
			c.done(lockcluster.Result{}, errNoToken)
		default:
			if err == nil && c.visit != nil {
				c.visit(b.img)
			}
			c.done(lockcluster.Result{}, err)
		}
	}
}

// refuse rejects the calls that write, and returns the others.
func refuse(calls []*call, err error) (reads []*call) {
	for _, c := range calls {
		if c.req != nil {
			c.done(lockcluster.Result{}, err)
		} else {
			reads = append(reads, c)
		}
	}
	return reads
}

// storePending stores the side records of records that were found without one, so
// that their tokens and revisions stay the same for every reader.
func (b *legacy) storePending(ctx context.Context) error {
	if err := b.usable(); err != nil || !b.raised {
		return err
	}
	for left := len(b.img.pending); left > 0; {
		err := b.decideAll(ctx, []*call{{fence: b.fence}})
		if errors.Is(err, lockcluster.ErrFenced) || errors.Is(err, lockcluster.ErrOtherStore) {
			b.raised = false // the backend that writes now stores them
			return nil
		}
		if err != nil {
			return err
		}
		if n := len(b.img.pending); n < left {
			left = n
			continue
		}
		return store.Unavailable(errors.New("others kept changing the records"))
	}
	return nil
}

// bounded returns a context that ends with the last deadline of the callers, or
// with the backend.
func (b *legacy) bounded(calls []*call) (context.Context, context.CancelFunc) {
	last := calls[0].ctx
	for _, c := range calls[1:] {
		was, _ := last.Deadline()
		if is, _ := c.ctx.Deadline(); is.After(was) {
			last = c.ctx
		}
	}
	deadline, _ := last.Deadline()
	return context.WithDeadline(b.closing, deadline)
}

// round is one attempt to decide requests.
type round struct {
	refs     []lockcluster.RecordRef
	changes  []store.Change
	tokens   lockcluster.Token
	conflict bool // a host conflict, perhaps with a lock that is gone by now
}

// decide answers requests, all after one commit.
func (b *legacy) decide(ctx context.Context, calls []*call) {
	err := b.decideAll(ctx, calls)
	for _, c := range calls {
		switch {
		case c.err != nil:
			c.done(lockcluster.Result{}, c.err)
		case err != nil && c.partly && !errors.Is(err, lockcluster.ErrOutcomeUnknown):
			c.done(lockcluster.Result{}, store.Unknown(fmt.Errorf("a part of it was done: %w", err)))
		case err != nil:
			c.done(lockcluster.Result{}, err)
		default:
			c.done(c.res, nil)
		}
	}
}

func (b *legacy) decideAll(ctx context.Context, calls []*call) error {
	if len(calls) == 0 {
		return nil
	}
	all := false
	for try := 1; ; try++ {
		r, err := b.decideRound(calls)
		if err != nil {
			return err
		}
		if r.conflict && b.shared && !all {
			all = true
			if err := b.refresh(ctx, needs{all: true}); err != nil {
				return err
			}
			continue
		}
		err = b.commit(ctx, calls, r)
		switch {
		case err == nil:
			return nil
		case try == decideTries:
			return store.Unavailable(fmt.Errorf("others kept changing the records: %w", err))
		case errors.Is(err, store.ErrTaken):
			if err := b.raise(ctx, b.fence, Claim{ID: b.wantID}); err != nil {
				return err
			}
			b.stale = true // what was fetched for the calls is older than the raise
			err = b.refresh(ctx, needs{})
		case errors.Is(err, store.ErrChanged) && !b.shared:
			// No other process can write to a locked file: another file took its place.
			err = &store.BrokenError{Err: store.Unavailable(err), Cause: err}
		case errors.Is(err, store.ErrChanged):
			n := needs{}
			for _, c := range r.changes {
				n.places = append(n.places, c.Place)
			}
			err = b.refresh(ctx, n)
		}
		if err != nil {
			return b.noteError(err)
		}
	}
}

// decideRound decides calls on an overlay of the image.
func (b *legacy) decideRound(calls []*call) (round, error) {
	var r round
	overlay := state.NewOverlay(b.img.mem.View())
	state.RaiseTokens(overlay, b.fence.Epoch)
	seen := map[lockcluster.RecordRef]bool{}
	for _, c := range calls {
		c.err = nil
		if c.fence.Less(b.fence) {
			c.err = store.Fenced(c.fence, b.fence.String())
			continue
		}
		if c.req == nil {
			continue
		}
		for _, ref := range b.decideOne(overlay, c) {
			if !seen[ref] {
				seen[ref] = true
				r.refs = append(r.refs, ref)
			}
		}
		r.conflict = r.conflict || hostConflict(c.res)
	}
	var err error
	r.changes, err = b.img.changes(overlay, r.refs)
	r.tokens = state.GetStats(overlay).LastToken
	return r, err
}

func hostConflict(res lockcluster.Result) bool {
	return res.Status == lockcluster.StatusHostConflict || slices.ContainsFunc(res.Results, hostConflict)
}

// decideOne decides one call and returns the records that it has touched.
func (b *legacy) decideOne(overlay *state.Overlay, c *call) []lockcluster.RecordRef {
	index := b.img.nextRevision()
	refuse := func(text string) []lockcluster.RecordRef {
		c.res = lockcluster.Result{Status: lockcluster.StatusInvalid, Index: index, Text: text}
		return nil
	}
	req, whole := b.withoutBlocked(c.req)
	if whole == nil {
		if text := b.img.blocked(c.needs.places); text != "" {
			return refuse(text)
		}
	}
	if copied, ok := req.(lockcluster.Mirror); ok && b.shared { // an earlier release may have copied other programs' keys
		copied.Documents = slices.DeleteFunc(slices.Clone(copied.Documents), foreign.Is)
		req = copied
	}
	sub := state.NewOverlay(overlay)
	a := state.Begin(sub, state.Env{Index: index, Term: c.fence.Term, Now: c.now, System: lockcluster.SystemLegacy, Track: true})
	c.res = a.Apply(req)
	refs := a.Touched()
	a.End()
	for _, ref := range refs {
		if ref.Namespace != b.ns {
			return refuse(fmt.Sprintf("the legacy system covers namespace %q only", b.ns))
		}
		if b.img.foreign[store.Place{Kind: ref.Kind, Key: ref.Key}] && state.Revision(sub, ref.Namespace, ref.Kind, ref.Key) != 0 {
			return refuse(fmt.Sprintf("key %q in the legacy Redis belongs to another program: use another key, or delete it in that Redis", ref.Key))
		}
		if !readsBack(sub, ref) {
			return refuse(fmt.Sprintf("%q cannot be kept in Atlantis's format: its value does not say the same as its key", ref.Key))
		}
	}
	sub.Flush(overlay)
	if whole != nil {
		c.res.Results = whole(c.res.Results)
	}
	c.res.Locks = append(slices.Clone(c.released), c.res.Locks...)
	return refs
}

// withoutBlocked leaves out of an import the records that are blocked; whole
// puts their answers where they belong.
func (b *legacy) withoutBlocked(req lockcluster.Request) (_ lockcluster.Request, whole func([]lockcluster.Result) []lockcluster.Result) {
	imp, ok := req.(lockcluster.Import)
	if !ok {
		return req, nil
	}
	var texts []string // by record, "" for one that is asked for
	left := lockcluster.Import{Namespace: imp.Namespace}
	ask := func(one lockcluster.Request) bool {
		text := b.img.blocked(needsOf(one).places)
		texts = append(texts, text)
		return text == ""
	}
	for _, l := range imp.Locks {
		if ask(l) {
			left.Locks = append(left.Locks, l)
		}
	}
	for _, c := range imp.CommandLocks {
		if ask(c) {
			left.CommandLocks = append(left.CommandLocks, c)
		}
	}
	for _, d := range imp.Documents {
		if ask(d) {
			left.Documents = append(left.Documents, d)
		}
	}
	return left, func(answers []lockcluster.Result) []lockcluster.Result {
		if len(answers) == 0 { // refused as a whole
			return answers
		}
		var all []lockcluster.Result
		for _, text := range texts {
			if text != "" {
				all = append(all, lockcluster.Result{Status: lockcluster.StatusInvalid, Text: text})
				continue
			}
			all, answers = append(all, answers[0]), answers[1:]
		}
		return all
	}
}

// commit writes the changes of a round to the store, and then to the image.
func (b *legacy) commit(ctx context.Context, calls []*call, r round) error {
	all := append(slices.Clone(r.changes), b.img.pendingChanges(r.changes)...)
	if len(all) == 0 {
		return nil
	}
	if b.slot == nil {
		return b.commitOne(ctx, r, all)
	}
	return b.commitBySlot(ctx, calls[0], r, all)
}

func (b *legacy) commitOne(ctx context.Context, r round, changes []store.Change) error {
	if err := b.store.Commit(ctx, b.fence, b.wantID, r.tokens, changes); err != nil {
		return b.noteError(err)
	}
	entries := make(map[store.Place]store.Entry, len(changes))
	for _, c := range changes {
		entries[c.Place] = c.New
	}
	b.img.update(entries, r.tokens)
	return nil
}

// commitBySlot commits the changes of one request slot by slot. A transaction
// is never split.
func (b *legacy) commitBySlot(ctx context.Context, c *call, r round, changes []store.Change) error {
	groups := map[int][]store.Change{}
	var order []int
	asked := map[int]bool{}
	for i, ch := range changes {
		slot := b.slot(ch.Place)
		if groups[slot] == nil {
			order = append(order, slot)
		}
		groups[slot] = append(groups[slot], ch)
		if i < len(r.changes) {
			asked[slot] = true
		}
	}
	if len(asked) > 1 && isTxn(c.req) {
		c.res = lockcluster.Result{
			Status: lockcluster.StatusInvalid, Index: c.res.Index, Text: fmt.Sprintf("the records of this transaction lie in %d hash slots "+
				"of the Redis Cluster, which cannot change them together: change them one by one", len(asked)),
		}
		return nil
	}
	for i, slot := range order {
		err := b.commitOne(ctx, r, groups[slot])
		if err == nil {
			continue
		}
		if i > 0 && !errors.Is(err, store.ErrChanged) && !errors.Is(err, store.ErrTaken) {
			b.stale = true
			return store.Unknown(fmt.Errorf("%d of %d parts of it were done: %w", i, len(order), err))
		}
		c.keepReleased(groups, order[:i])
		c.partly = c.partly || i > 0
		return err
	}
	return nil
}

// keepReleased keeps the locks that the commits of slots have released for the
// answer: the next attempt does not find them any more.
func (c *call) keepReleased(groups map[int][]store.Change, slots []int) {
	for _, slot := range slots {
		for _, ch := range groups[slot] {
			i := slices.IndexFunc(c.res.Locks, func(l lockcluster.Lock) bool {
				return ch.New.Value == nil && ch.Place == store.Place{Kind: lockcluster.RecordLock, Key: l.Key.Text()}
			})
			if i >= 0 && !slices.ContainsFunc(c.released, func(l lockcluster.Lock) bool { return l.Key == c.res.Locks[i].Key }) {
				c.released = append(c.released, c.res.Locks[i])
			}
		}
	}
}

func isTxn(req lockcluster.Request) bool {
	if r, ok := req.(lockcluster.Routed); ok {
		req = r.Request
	}
	_, ok := req.(lockcluster.Txn)
	return ok
}
