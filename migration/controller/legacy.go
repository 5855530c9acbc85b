package controller

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/fsm/state"
	pb "github.com/lockcluster/lockcluster/migration/controller/controllerpb"
)

// legacy is the way to the legacy system: opened here, or on the node that has
// it. The system is opened when it is first needed and after it was lost.
type legacy struct {
	c *Controller

	suspect atomic.Bool // an operation has failed: ask whether it has to be opened again

	turn    chan struct{} // full while somebody uses what follows, also while the system is opened
	backend backends.Backend
	closed  bool
	failed  error // why it could not be opened last
	retryAt time.Time

	views remoteViews
}

// reopenPause is between two tries to open a legacy system.
const reopenPause = 250 * time.Millisecond

// local returns the system that this node has, opening it if need be.
func (l *legacy) local(ctx context.Context) (backends.Backend, error) {
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, unopened(ctx.Err())
	}
	defer func() { <-l.turn }()
	switch {
	case l.closed:
		return nil, lockcluster.ErrClosed
	case l.c.cfg.Attached == nil:
		return nil, fmt.Errorf("%w: node %s has no legacy system: start it with --legacy-boltdb or --legacy-redis", lockcluster.ErrLegacyUnavailable, l.c.cfg.NodeID)
	case l.another() != nil:
		return nil, l.another()
	case l.backend != nil && (!l.suspect.Load() || canServe(l.backend.Check(backends.WithStore(ctx, "")))):
		l.suspect.Store(false)
		return l.backend, nil
	case time.Now().Before(l.retryAt):
		return nil, l.failed
	}
	if l.backend != nil {
		_ = l.backend.Close() // it is broken: its error was told when it broke
		l.backend = nil
	}
	b, err := l.c.cfg.Attached.Open(ctx)
	if err != nil {
		if l.failed == nil || !errors.Is(l.failed, err) && l.failed.Error() != unopened(err).Error() {
			l.c.log.Warn("the legacy system cannot be opened", "kind", l.c.cfg.Attached.Kind, "err", err)
		}
		l.failed, l.retryAt = unopened(err), time.Now().Add(reopenPause)
		return nil, l.failed
	}
	l.suspect.Store(false)
	l.backend, l.failed = b, nil
	return b, nil
}

// another returns an error if this node was started with another legacy system
// than the attached one, whose locks it would not know.
func (l *legacy) another() error {
	m, attached := l.c.state.Load(), l.c.cfg.Attached
	if m.Legacy == "" || m.Legacy == attached.Kind && m.Namespace == attached.Namespace {
		return nil
	}
	return fmt.Errorf("%w: this node was started with another legacy system (%s, namespace %s) than the one that is attached (%s, namespace %s)",
		lockcluster.ErrLegacyUnavailable, attached.Kind, attached.Namespace, m.Legacy, m.Namespace)
}

func unopened(err error) error { return fmt.Errorf("%w: %w", lockcluster.ErrLegacyUnavailable, err) }

// use calls f with the system that this node has, and a context that asks for
// the attached store, unless ctx asks for another one. After a failure the system
// is looked at, and opened again if need be, before it is used once more.
func (l *legacy) use(ctx context.Context, f func(ctx context.Context, b backends.Backend) error) error {
	b, err := l.local(ctx)
	if err != nil {
		return err
	}
	switch backends.StoreOf(ctx) {
	case backends.AnyStore:
		ctx = backends.WithStore(ctx, "")
	case "":
		ctx = backends.WithStore(ctx, l.c.storeID())
	}
	err = f(ctx, b)
	if errors.Is(err, lockcluster.ErrFollowed) {
		return err // it is well: it is not ours
	}
	if errors.Is(err, lockcluster.ErrLegacyUnavailable) || errors.Is(err, lockcluster.ErrClosed) {
		l.suspect.Store(true)
	}
	if errors.Is(err, lockcluster.ErrClosed) && !errors.Is(err, lockcluster.ErrLegacyUnavailable) && l.c.ctx.Err() == nil {
		return fmt.Errorf("%w: it is being opened again", lockcluster.ErrLegacyUnavailable) // nothing was done; this node goes on
	}
	return err
}

func (l *legacy) close() error {
	l.views.rounds.Close()
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	l.closed = true
	if l.backend == nil {
		return nil
	}
	err := l.backend.Close()
	l.backend = nil
	return err
}

// here reports whether this node reaches the legacy system of m by itself.
func (l *legacy) here(m *lockcluster.Migration) bool {
	return m.LegacyHost == "" || m.LegacyHost == l.c.cfg.NodeID
}

// do has the legacy system decide req.
func (l *legacy) do(ctx context.Context, m *lockcluster.Migration, fence backends.Fence, req lockcluster.Request) (res lockcluster.Result, err error) {
	if !l.here(m) {
		return l.callDo(ctx, m, fence, req)
	}
	return l.write(ctx, fence, time.Now(), req)
}

// write has the legacy system of this node decide req for whoever leads by
// fence.
func (l *legacy) write(ctx context.Context, fence backends.Fence, now time.Time, req lockcluster.Request) (res lockcluster.Result, err error) {
	l.c.step("write")
	err = l.use(ctx, func(ctx context.Context, b backends.Backend) error {
		res, err = b.Do(ctx, fence, now, req)
		return err
	})
	if errors.Is(err, lockcluster.ErrFenced) {
		l.c.log.Warn("the legacy system refused a write: another leader or epoch has taken over", "fence", fmt.Sprintf("%d.%d", fence.Term, fence.Epoch))
	}
	return res, err
}

// raise makes the legacy system refuse every fence below.
func (l *legacy) raise(ctx context.Context, m *lockcluster.Migration, fence backends.Fence) error {
	_, err := l.host(m).Raise(ctx, &pb.RaiseRequest{Store: l.store(ctx), Fence: fenceToPB(fence)})
	return err
}

// identity reads how the store is marked.
func (l *legacy) identity(ctx context.Context, m *lockcluster.Migration) (backends.Identity, error) {
	out, err := l.host(m).Identity(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	return backends.Identity{IDs: out.GetIds(), Fence: fenceFromPB(out.GetFence())}, err
}

// adopt gives the store its id.
func (l *legacy) adopt(ctx context.Context, m *lockcluster.Migration, fence backends.Fence, claim backends.Claim) error {
	_, err := l.host(m).Adopt(ctx, &pb.AdoptRequest{Store: l.store(ctx), Fence: fenceToPB(fence), Id: claim.ID, Over: claim.Over})
	return err
}

// whole returns all that the store holds that ctx asks for.
func (l *legacy) whole(ctx context.Context, m *lockcluster.Migration) (state.Reader, error) {
	if l.here(m) {
		return l.view(ctx, m)
	}
	r, mem := &remoteReader{ctx: ctx, l: l, m: m}, state.NewMem()
	mem.Update(1, 1, func(tx state.Tx) {
		r.Scan("", "", func(key string, value []byte) bool {
			tx.Put(key, value)
			return true
		})
	})
	return mem.View(), r.err
}

// canServe reports whether a system can be used that was checked with that result.
func canServe(err error) bool { return err == nil || errors.Is(err, backends.ErrEvicts) }

// check returns nil if the legacy system can serve, and [backends.ErrEvicts] if it can, but should not.
func (l *legacy) check(ctx context.Context, m *lockcluster.Migration) error {
	_, err := l.host(m).Check(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	return err
}

// CheckLegacy returns why the legacy system cannot decide about locks now, nil if
// it can, or if it does not decide about any.
func (c *Controller) CheckLegacy(ctx context.Context) error {
	if err := c.noStore(); err != nil {
		return err
	}
	m := c.Migration()
	if m.Legacy == "" || m.Decides(m.Namespace) == lockcluster.SystemEnhanced {
		return nil
	}
	err := c.legacy.check(ctx, &m)
	if errors.Is(err, backends.ErrEvicts) {
		c.log.Warn("the legacy system decides and may lose locks", "err", err)
		return nil
	}
	return err
}

// CheckWayBack returns why a switch back to the legacy system would fail now, nil if it would not, or
// if the enhanced system does not decide beside one.
func (c *Controller) CheckWayBack(ctx context.Context) error {
	m := c.Migration()
	if m.Legacy == "" || m.Mode == lockcluster.ModeEnhanced || m.Decides(m.Namespace) != lockcluster.SystemEnhanced {
		return nil
	}
	return c.legacy.check(ctx, &m)
}

// read calls f with the legacy system's present records; for together see [backends.Backend].
func (l *legacy) read(ctx context.Context, m *lockcluster.Migration, f func(r state.Reader), together ...lockcluster.RecordRef) error {
	if !l.here(m) {
		r := &remoteReader{ctx: ctx, l: l, m: m}
		f(r)
		return r.err
	}
	return l.use(l.settling(ctx, m), func(ctx context.Context, b backends.Backend) error { return b.Read(ctx, f, together...) })
}

// view returns a picture of all that the legacy system holds.
func (l *legacy) view(ctx context.Context, m *lockcluster.Migration) (view *state.View, err error) {
	if !l.here(m) {
		return l.callView(ctx, m)
	}
	err = l.use(l.settling(ctx, m), func(ctx context.Context, b backends.Backend) error {
		view, err = b.View(ctx)
		return err
	})
	return view, err
}

// settleTimeout bounds the question of a read that can do without its answer.
const settleTimeout = time.Second

// settling has reads on this node ask the leader, which writes, for the tokens of
// what a stock Atlantis has stored.
func (l *legacy) settling(ctx context.Context, m *lockcluster.Migration) context.Context {
	leader, addr := l.c.node.Leader()
	if addr == "" || leader == l.c.cfg.NodeID || l.c.currentTerm() != nil {
		return ctx
	}
	return backends.WithAssignToken(ctx, func(ctx context.Context, key string) error {
		limited, cancel := context.WithTimeout(ctx, settleTimeout)
		defer cancel()
		var err error
		if key == "" {
			_, err = l.c.at(addr).Digest(limited, &pb.DigestRequest{Store: l.c.storeID(), Namespace: m.Namespace})
		} else {
			_, err = l.c.at(addr).Get(limited, &pb.GetRequest{Store: l.c.storeID(), Key: []byte(key)})
		}
		return err
	})
}

// digest returns the content digest of all that the legacy system holds, and how
// many records that is.
func (l *legacy) digest(ctx context.Context, m *lockcluster.Migration) (digest []byte, records int, err error) {
	out, err := l.host(m).Digest(ctx, &pb.DigestRequest{Store: l.store(ctx), Namespace: m.Namespace})
	return out.GetDigest(), int(out.GetRecords()), err
}

// unreadable lists the stored records of the legacy system that are left alone.
func (l *legacy) unreadable(ctx context.Context, m *lockcluster.Migration) ([]backends.UnreadableRecord, error) {
	out, err := l.host(m).Unreadable(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	bad := []backends.UnreadableRecord{}
	for _, r := range out.GetRecords() {
		bad = append(bad, backends.UnreadableRecord{Bucket: r.GetBucket(), Key: r.GetKey(), Reason: r.GetReason()})
	}
	return bad, err
}

// Unreadable lists the stored records of the legacy system that cannot be read
// and are left alone; none without a legacy system.
func (c *Controller) Unreadable(ctx context.Context) ([]backends.UnreadableRecord, error) {
	m := c.Migration()
	if m.Legacy == "" {
		return []backends.UnreadableRecord{}, nil
	}
	return c.legacy.unreadable(ctx, &m)
}

// take makes a followed legacy system the cluster's own; of any other it is that
// already.
func (l *legacy) take(ctx context.Context, m *lockcluster.Migration) error {
	_, err := l.host(m).Take(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	return err
}

// mayTake returns why take would fail now; it takes nothing. The error wraps
// [lockcluster.ErrFollowed] if an Atlantis has the file, also one that cannot be opened here.
func (l *legacy) mayTake(ctx context.Context, m *lockcluster.Migration) error {
	_, err := l.host(m).MayTake(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	return err
}

// releaseFile gives a followed legacy system back to its Atlantis.
func (l *legacy) releaseFile(ctx context.Context, m *lockcluster.Migration) error {
	_, err := l.host(m).ReleaseFile(ctx, &pb.LegacyRequest{Store: l.store(ctx)})
	return err
}
