package backends

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const (
	queueMax    = 1024             // calls that may wait
	batchMax    = 64               // calls that are decided together
	waitDefault = 30 * time.Second // of a caller whose context has no deadline
)

// legacy is a [Backend] over a store: the lock rules over an image of it.
type legacy struct {
	kind, ns string
	store    store.Store
	timeout  time.Duration
	shared   bool                  // other processes may write to the store
	slot     func(store.Place) int // nil: any changes can be committed together
	mem      *state.Mem            // the image's records
	calls    chan *call            // to the worker
	closing  context.Context       // ends the worker
	close    context.CancelFunc    // of closing
	done     chan struct{}         // closed when the worker has ended
	failed   atomic.Pointer[store.BrokenError]
	storeID  atomic.Pointer[string] // the store's id, as it was read last
	closed   sync.Once
	closeErr error

	// The rest is the worker's own.
	img    *image
	fence  Fence
	raised bool   // by this backend
	wantID string // the store's, as it was asked for when the fence was raised
	stale  bool   // the image must be loaded before it is used
}

// call is a request to the worker.
type call struct {
	ctx    context.Context // the caller's, for its deadline
	needs  needs
	fence  Fence
	now    time.Time
	req    lockcluster.Request // nil: no request
	raise  bool                // the fence
	claim  Claim               // with raise
	visit  func(*image)        // called when the needs are met
	strict bool                // fails with errNoToken, see assigntoken.go

	phase    atomic.Int32
	answer   chan answer // holds one
	res      lockcluster.Result
	err      error
	released []lockcluster.Lock // by earlier attempts
	partly   bool               // an earlier attempt has committed a part of it
}

type answer struct {
	res lockcluster.Result
	err error
}

// The phases of a call.
const (
	callWaits   = 0
	callTaken   = 1 // the worker has begun
	callDropped = 2 // the caller has given up
)

func newLegacy(kind, ns string, s store.Store, bucket func(store.Place) string, timeout time.Duration) *legacy {
	b := &legacy{
		kind: kind, ns: ns, store: s, timeout: timeout, calls: make(chan *call, queueMax), done: make(chan struct{}),
		img: newImage(kind, ns, bucket, time.Now()), stale: true,
	}
	b.mem = b.img.mem
	b.storeID.Store(new(string))
	b.closing, b.close = context.WithCancel(context.Background())
	return b
}

// start loads the image, unless the store is shared and loaded when it is
// needed, and starts the worker. After an error the store is closed.
func (b *legacy) start(ctx context.Context) (Backend, error) {
	if !b.shared {
		if err := b.refresh(ctx, needs{}); err != nil {
			b.close()
			return nil, errors.Join(err, b.store.Close())
		}
	}
	go b.work()
	return b, nil
}

// Kind implements [Backend].
func (b *legacy) Kind() string { return b.kind }

// Do implements [Backend].
func (b *legacy) Do(ctx context.Context, f Fence, now time.Time, req lockcluster.Request) (lockcluster.Result, error) {
	if ns := command.NamespaceOf(req); ns != b.ns {
		return lockcluster.Result{}, fmt.Errorf("%w: the legacy system covers namespace %q, the request %T is of %q", lockcluster.ErrInvalid, b.ns, req, ns)
	}
	return b.ask(ctx, &call{fence: f, now: now, req: req, needs: needsOf(req)})
}

// Raise implements [Backend].
func (b *legacy) Raise(ctx context.Context, f Fence) error {
	_, err := b.ask(ctx, &call{fence: f, raise: true, claim: Claim{ID: StoreOf(ctx)}})
	return err
}

// View implements [Backend].
func (b *legacy) View(ctx context.Context) (*state.View, error) {
	if !b.shared {
		return b.mem.View(), errors.Join(b.usable(), b.otherStore(ctx))
	}
	var view *state.View
	err := b.readFresh(ctx, "", needs{all: true}, func(m *image) { view = m.mem.View() })
	if err != nil {
		return nil, err
	}
	return view, nil
}

// Read implements [Backend].
func (b *legacy) Read(ctx context.Context, f func(r state.Reader), together ...lockcluster.RecordRef) error {
	if b.shared {
		r := &lazyReader{b: b, ctx: ctx}
		r.prefetch(together)
		f(r)
		return r.err
	}
	if err := errors.Join(b.usable(), b.otherStore(ctx)); err != nil {
		return err
	}
	b.mem.Read(func(r state.Reader, _ uint64) { f(r) })
	return nil
}

// Unreadable implements [Backend].
func (b *legacy) Unreadable(ctx context.Context) ([]UnreadableRecord, error) {
	var all []UnreadableRecord
	_, err := b.ask(ctx, &call{needs: needs{all: true}, visit: func(m *image) { all = m.unreadable() }})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// Check implements [Backend].
func (b *legacy) Check(ctx context.Context) error {
	if err := b.usable(); err != nil {
		return err
	}
	want := StoreOf(ctx)
	id, err := b.store.Check(ctx, want != "")
	if err != nil && !errors.Is(err, ErrEvicts) {
		return err
	}
	return cmp.Or(Claim{ID: want}.Refuses(id), err)
}

// usable returns an error if the backend cannot be used any more.
func (b *legacy) usable() error {
	if err := b.failed.Load(); err != nil {
		return store.Unavailable(fmt.Errorf("an earlier write failed (%w), and it is not used any more until it is opened again", err.Cause))
	}
	if b.closing.Err() != nil {
		return lockcluster.ErrClosed
	}
	return nil
}

// Close implements [Backend].
func (b *legacy) Close() error {
	b.closed.Do(func() {
		b.close()
		<-b.done
		b.closeErr = b.store.Close()
	})
	return b.closeErr
}

// ask sends c to the worker and waits for the answer until ctx ends.
func (b *legacy) ask(ctx context.Context, c *call) (lockcluster.Result, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, waitDefault)
		defer cancel()
	}
	c.ctx, c.answer = ctx, make(chan answer, 1)
	if err := b.usable(); err != nil {
		return lockcluster.Result{}, err
	}
	select {
	case b.calls <- c:
	default:
		return lockcluster.Result{}, fmt.Errorf("%w: %d requests wait for the legacy store", lockcluster.ErrOverloaded, queueMax)
	}
	select {
	case a := <-c.answer:
		return a.res, a.err
	case <-ctx.Done():
		if c.phase.CompareAndSwap(callWaits, callDropped) {
			return lockcluster.Result{}, store.Unavailable(ctx.Err())
		}
		return lockcluster.Result{}, store.Unknown(ctx.Err())
	case <-b.done:
		select { // it may have been the last call of the worker
		case a := <-c.answer:
			return a.res, a.err
		default:
			return lockcluster.Result{}, lockcluster.ErrClosed
		}
	}
}

func (c *call) done(res lockcluster.Result, err error) { c.answer <- answer{res, err} }

// work is the worker: it processes all waiting calls as one batch, until Close.
func (b *legacy) work() {
	defer close(b.done)
	for {
		select {
		case <-b.closing.Done():
			return
		case c := <-b.calls:
			b.process(b.batch(c))
		}
	}
}

// batch returns first and the calls that wait behind it.
func (b *legacy) batch(first *call) []*call {
	var all []*call
	add := func(c *call) {
		if c.phase.CompareAndSwap(callWaits, callTaken) {
			all = append(all, c)
		}
	}
	for add(first); len(all) < batchMax; {
		select {
		case c := <-b.calls:
			add(c)
		default:
			return all
		}
	}
	return all
}

// process answers calls in order. Those between two changes of the fence are one
// batch.
func (b *legacy) process(calls []*call) {
	for len(calls) > 0 {
		n := 0
		for n < len(calls) && !b.mustRaise(calls[n]) {
			n++
		}
		if n > 0 {
			b.processBatch(calls[:n])
			calls = calls[n:]
			continue
		}
		first := calls[0]
		claim := first.claim
		if !first.raise {
			claim.ID = StoreOf(first.ctx)
		}
		ctx, cancel := b.bounded(calls[:1])
		err := b.raise(ctx, first.fence, claim)
		cancel()
		if first.raise || err != nil {
			first.done(lockcluster.Result{}, err)
			calls = calls[1:]
		}
	}
}

// mustRaise reports whether the store's fence is to be raised before c.
func (b *legacy) mustRaise(c *call) bool {
	if c.raise || c.req == nil {
		return c.raise
	}
	id := StoreOf(c.ctx)
	return !b.raised || b.fence.Less(c.fence) || id != "" && id != b.wantID
}

func (b *legacy) raise(ctx context.Context, f Fence, c Claim) error {
	if err := b.usable(); err != nil {
		return err
	}
	if b.raised && f.Less(b.fence) {
		return store.Fenced(f, b.fence.String())
	}
	changed, err := b.store.Raise(ctx, f, c)
	if b.shared && (changed || err != nil || !b.raised || c.ID != b.wantID) {
		b.stale = true // not after every raise: requests wait for a switch's
	}
	if err != nil {
		return b.noteError(err)
	}
	if b.fence, b.raised, b.wantID = f, true, c.ID; c.ID != "" {
		b.storeID.Store(&c.ID)
	}
	b.img.epoch = f.Epoch
	return nil
}

// noteError records what an error of the store requires of later calls, and
// returns it.
func (b *legacy) noteError(err error) error {
	var broken *store.BrokenError
	if errors.As(err, &broken) {
		b.failed.CompareAndSwap(nil, broken)
	}
	if errors.Is(err, lockcluster.ErrOutcomeUnknown) || errors.Is(err, lockcluster.ErrOtherStore) {
		// Raising the fence again keeps a delayed commit from being carried out.
		b.stale, b.raised = true, false
	}
	return err
}

// refresh reads from the store what n needs, and updates the image.
func (b *legacy) refresh(ctx context.Context, n needs) error {
	var c store.Content
	var err error
	switch {
	case b.stale || b.shared && n.all:
		if c, err = b.store.Load(ctx); err != nil {
			return b.noteError(err)
		}
		b.stale = false
		b.storeID.Store(&c.ID)
		b.img.replace(c)
	case b.shared:
		if c, err = b.store.Fetch(ctx, b.img.related(n.places)); err != nil {
			return b.noteError(err)
		}
		b.storeID.Store(&c.ID)
		b.img.update(c.Entries, c.Tokens)
	}
	if b.raised && b.fence.Less(c.Fence) {
		return store.Fenced(b.fence, c.Fence.String())
	}
	return nil
}
