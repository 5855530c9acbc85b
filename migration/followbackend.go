package migration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// followRevision is the first revision of a followed record; see package
// backends for why it is that large.
const followRevision = 1 << 52

// FollowedFile is an atlantis.db that an Atlantis owns, as a backend. It can be
// read. It is not written to, nor kept from its Atlantis, before the cutover:
// [FollowedFile.Take], or the first copy of what the enhanced system decides.
type FollowedFile struct {
	file, namespace string

	taking sync.Mutex // one Take at a time

	mu      sync.Mutex // guards what follows
	owned   backends.Backend
	source  *BoltFollow
	version string // that the image has
	image   *fileImage
	update  func(context.Context, *Plan) error // of the image
	bad     []backends.UnreadableRecord
	closed  bool
}

// OpenFollowed reads the file once, so that a file that is none is told now. The error wraps
// [backends.ErrInUse] if an Atlantis has a file that cannot be read.
func OpenFollowed(ctx context.Context, file, namespace string) (*FollowedFile, error) {
	image := &fileImage{mem: state.NewMem(), revision: followRevision + uint64(time.Now().UnixMicro())} // after 1970
	f := &FollowedFile{file: file, namespace: namespace, source: FollowBolt(file, ""), image: image, update: newClusterCopy(image, namespace).follow}
	if _, err := f.View(ctx); err != nil {
		if taken := f.MayTake(ctx); errors.Is(taken, lockcluster.ErrFollowed) {
			err = fmt.Errorf("%w: %w", err, backends.ErrInUse)
		}
		_ = f.source.Close() // the first error counts
		return nil, err
	}
	return f, nil
}

// Kind implements [backends.Backend].
func (f *FollowedFile) Kind() string { return "boltdb" }

// Do implements [backends.Backend]. Only a copy makes it own the file: copies
// come only when Atlantis no longer decides.
func (f *FollowedFile) Do(ctx context.Context, fence backends.Fence, now time.Time, req lockcluster.Request) (lockcluster.Result, error) {
	b, err := f.takeOwnership()
	if _, copies := req.(lockcluster.Mirror); copies && err != nil {
		if err = f.Take(ctx); err == nil {
			b, err = f.takeOwnership()
		}
	}
	if err != nil {
		return lockcluster.Result{}, err
	}
	return b.Do(ctx, fence, now, req)
}

// Raise implements [backends.Backend].
func (f *FollowedFile) Raise(ctx context.Context, fence backends.Fence) error {
	b, err := f.takeOwnership()
	if err != nil {
		return err
	}
	return b.Raise(ctx, fence)
}

// Identity implements [backends.Backend]: the marks of a file are its owner's
// to read.
func (f *FollowedFile) Identity(ctx context.Context) (backends.Identity, error) {
	b, err := f.takeOwnership()
	if err != nil {
		return backends.Identity{}, err
	}
	return b.Identity(ctx)
}

// Adopt implements [backends.Backend].
func (f *FollowedFile) Adopt(ctx context.Context, fence backends.Fence, c backends.Claim) error {
	b, err := f.takeOwnership()
	if err != nil {
		return err
	}
	return b.Adopt(ctx, fence, c)
}

// Check implements [backends.Backend]: a file that can be read is well.
func (f *FollowedFile) Check(ctx context.Context) error {
	if b, err := f.takeOwnership(); err == nil {
		return b.Check(ctx)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.freshen(ctx)
}

// takeOwnership returns the file as one that this process owns.
func (f *FollowedFile) takeOwnership() (backends.Backend, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.closed:
		return nil, lockcluster.ErrClosed
	case f.owned == nil:
		return nil, fmt.Errorf("%w: %w", lockcluster.ErrLegacyUnavailable, lockcluster.ErrFollowed)
	}
	return f.owned, nil
}

// Take makes the file this process's own, so that no Atlantis can start on it;
// refused with [lockcluster.ErrFollowed] while one has it.
func (f *FollowedFile) Take(ctx context.Context) error {
	f.taking.Lock()
	defer f.taking.Unlock()
	if _, err := f.takeOwnership(); err == nil || errors.Is(err, lockcluster.ErrClosed) {
		return err
	}
	b, err := backends.Open(ctx, backends.Options{Backend: "boltdb", Path: f.file, Namespace: f.namespace})
	switch {
	case errors.Is(err, backends.ErrInUse):
		return fmt.Errorf("%w: %w", lockcluster.ErrLegacyUnavailable, lockcluster.ErrFollowed)
	case err != nil:
		return fmt.Errorf("%w: %w", lockcluster.ErrLegacyUnavailable, err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return errors.Join(lockcluster.ErrClosed, b.Close())
	}
	f.owned = b
	return nil
}

// MayTake returns nil if [FollowedFile.Take] could have the file now, else why not.
// It takes nothing: a lock that it gets is shared, and let go at once.
func (f *FollowedFile) MayTake(context.Context) error {
	if _, err := f.takeOwnership(); err == nil || errors.Is(err, lockcluster.ErrClosed) {
		return err
	}
	file, err := os.OpenFile(f.file, os.O_RDWR, 0) // as its owner needs it
	if err != nil {
		return fmt.Errorf("%w: open the legacy database: %w", lockcluster.ErrLegacyUnavailable, err)
	}
	defer func() { _ = file.Close() }() // lets the lock go; nothing was written
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	switch {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return fmt.Errorf("%w: %w", lockcluster.ErrLegacyUnavailable, lockcluster.ErrFollowed)
	case err != nil:
		return fmt.Errorf("%w: ask for the lock of %s: %w", lockcluster.ErrLegacyUnavailable, f.file, err)
	}
	return nil
}

// ReleaseFile gives the file back to its Atlantis, after a cutover that was given up.
func (f *FollowedFile) ReleaseFile() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.owned == nil {
		return nil
	}
	err := f.owned.Close()
	f.owned = nil
	return err
}

// Read implements [backends.Backend].
func (f *FollowedFile) Read(ctx context.Context, visit func(r state.Reader), _ ...lockcluster.RecordRef) error {
	view, err := f.View(ctx)
	if err == nil {
		visit(view)
	}
	return err
}

// View implements [backends.Backend].
func (f *FollowedFile) View(ctx context.Context) (*state.View, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.owned != nil {
		return f.owned.View(ctx)
	}
	if err := f.freshen(ctx); err != nil {
		return nil, err
	}
	return f.image.mem.View(), nil
}

// Unreadable implements [backends.Backend].
func (f *FollowedFile) Unreadable(ctx context.Context) ([]backends.UnreadableRecord, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.owned != nil {
		return f.owned.Unreadable(ctx)
	}
	return f.bad, nil
}

// Close implements [backends.Backend].
func (f *FollowedFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	err := f.source.Close()
	if f.owned != nil {
		err = errors.Join(err, f.owned.Close())
	}
	return err
}

// freshen takes over what has changed in the file; the caller holds mu. Records
// that have not changed keep their tokens and revisions.
func (f *FollowedFile) freshen(ctx context.Context) error {
	version, err := f.source.Version(ctx)
	if err != nil || version == f.version {
		return err
	}
	src, version, err := f.source.Read(ctx)
	if err != nil {
		return err
	}
	plan, err := BuildPlan(src, PlanOptions{Namespace: f.namespace})
	if err != nil {
		return err
	}
	if err := f.update(ctx, plan); err != nil {
		return fmt.Errorf("read the legacy database: %w", err)
	}
	f.version, f.bad = version, []backends.UnreadableRecord{}
	for _, q := range plan.Quarantined {
		f.bad = append(f.bad, backends.UnreadableRecord{Bucket: q.Bucket, Key: q.Key, Reason: q.Reason})
	}
	for _, c := range plan.Conflicts {
		f.bad = append(f.bad, backends.UnreadableRecord{Bucket: BucketLocks, Key: c.Identity, Reason: c.Reason})
	}
	return nil
}

// fileImage is what a followed file holds, as records of the lock rules.
type fileImage struct {
	mem      *state.Mem
	revision uint64 // of the last change
}

// Do implements [Doer].
func (i *fileImage) Do(_ context.Context, _ lockcluster.RequestID, req lockcluster.Request) (res lockcluster.Result, err error) {
	i.revision++
	i.mem.Update(i.revision, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: i.revision, Term: 1, Now: time.Now(), System: lockcluster.SystemLegacy})
		res = a.Apply(req)
		a.End()
	})
	return res, nil
}
