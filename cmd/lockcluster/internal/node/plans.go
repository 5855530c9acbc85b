package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

// planBinder is the locks as the API serves them. The Redis server ties a plan to its lock when
// Atlantis stores the result. planBinder does so before a release, for the plans that this misses:
// those that are still running, were imported, or were stored by an earlier version.
type planBinder struct {
	locks
	log *slog.Logger
}

// Do implements [rpc.Node].
func (b planBinder) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	var err error
	switch r := req.(type) {
	case lockcluster.ForceRelease:
		err = b.bind(ctx, true, oneLock(r.Namespace, r.Text))
	case lockcluster.Release:
		err = b.bind(ctx, false, oneLock(r.Namespace, r.Text))
	case lockcluster.ReleaseByPull:
		err = b.bind(ctx, false, pullLocks(r))
	}
	switch {
	case errors.Is(err, lockcluster.ErrNoSpace), errors.Is(err, lockcluster.ErrOverloaded), errors.Is(err, lockcluster.ErrInvalid):
		// A release must work when a document is refused: the disk or the queue is full, or the status is too large.
		b.log.Warn("could not discard the plan of a released lock: comment \"atlantis unlock\" on its pull request", "error", err)
	case err != nil:
		return lockcluster.Result{}, fmt.Errorf("discard the plan before the release: %w", err)
	}
	return b.locks.Do(ctx, id, req)
}

// selection returns locks of one pull request.
type selection func(state.Reader) []lockcluster.Lock

func oneLock(namespace, text string) selection {
	return func(r state.Reader) []lockcluster.Lock {
		if l := state.GetLock(r, namespace, text); l != nil {
			return []lockcluster.Lock{*l}
		}
		return nil
	}
}

func pullLocks(of lockcluster.ReleaseByPull) selection {
	return func(r state.Reader) (held []lockcluster.Lock) {
		if of.Repo == "" || of.Pull <= 0 { // the filter would select other locks too
			return nil
		}
		state.ListLocks(r, of.Namespace, state.LockFilter{Repo: of.Repo, Pull: of.Pull}, func(l *lockcluster.Lock) bool {
			held = append(held, *l)
			return true
		})
		return held
	}
}

// bind ties plans to the selected locks. Only a forced release creates a missing status: programs
// that store statuses themselves release their own locks too, and expect none to appear.
func (b planBinder) bind(ctx context.Context, forced bool, selected selection) error {
	var put *lockcluster.PutDocument
	look := func(r state.Reader, _ uint64) { put = binding(r, forced, selected) }
	// An ordinary release pays for a read from the leader only if the local state shows an unbound plan.
	if !forced {
		if b.StaleRead(look); put == nil {
			return nil
		}
	}
	for ctx.Err() == nil {
		if err := b.Read(ctx, look); err != nil || put == nil {
			return err
		}
		// Not Do, which refuses documents while enhanced locking is off; a forced release works then.
		if res, err := b.do(ctx, lockcluster.RequestID{}, *put); err != nil || res.Status != lockcluster.StatusNotStored {
			return err
		}
	}
	return ctx.Err()
}

// binding returns the conditional write that ties plans to the selected locks; nil if none is needed.
func binding(r state.Reader, create bool, selected selection) *lockcluster.PutDocument {
	held := selected(r)
	if len(held) == 0 {
		return nil
	}
	key, ok := pullstatus.KeyOf(&held[0])
	if !ok {
		return nil
	}
	put := &lockcluster.PutDocument{Namespace: held[0].Key.Namespace, Key: key}
	if d := state.GetDocument(r, put.Namespace, key); d != nil {
		put.Value, put.Revision = pullstatus.Bind(d.Value, held...), d.Revision
	} else if create {
		put.Value, put.Condition = pullstatus.Bind(nil, held...), lockcluster.PutIfAbsent
	}
	if put.Value == nil {
		return nil
	}
	return put
}
