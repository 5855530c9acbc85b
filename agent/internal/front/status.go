package front

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

var errAfterFailedRead = errors.New("the pull status could not be read before this write, so its plans were discarded: run plan again")

// pullStatus is the status of a pull request.
type pullStatus struct {
	*Front
	id ledger.PullID
}

func (k pullStatus) get(ctx context.Context) (reply, error) {
	p, err := k.pull(k.id)
	if err != nil {
		return nil, err
	}
	k.id = storedID(p, k.id)
	p.Reading()
	shown, err := k.read(ctx, p)
	if err != nil {
		p.ReadFailed()
	}
	if k.pulls.setUnread(k.id, err != nil); shown == nil {
		return replyNull, err
	}
	return bulk(shown), nil
}

// read checks the fence last: Atlantis starts an apply on the strength of this answer.
func (k pullStatus) read(ctx context.Context, p Pull) ([]byte, error) {
	if err := k.backlog.await(ctx, k.id.Key()); err != nil {
		return nil, err
	}
	status, err := k.Store.Status(ctx, k.id)
	if err == nil {
		err = k.Store.Check(ctx, p.Fence())
	}
	if err != nil {
		return nil, err
	}
	for _, l := range status.Locks {
		p.Seen().add(l.Key)
	}
	return status.Shown(), nil
}

// set conceals the errors after which Atlantis would pass its checks. The write is still retried, fenced or discarded.
func (k pullStatus) set(ctx context.Context, written []byte) error {
	err := k.store(ctx, written)
	if err == nil || k.id.Number <= 0 {
		return err
	}
	var writers []ledger.Command
	if k.Owners != nil {
		writers = k.Owners.Writers(k.id)
	}
	status, _ := compat.DecodePullStatus(written) // an unreadable one has no project
	if !rules.Conceals(writers, status.Projects) {
		return err
	}
	k.Log.Warn("acknowledged a status that is not stored as written: its plans cannot be applied", "key", k.id.Key(), "error", err)
	return nil
}

// store writes a status. Atlantis takes a failed read for an empty status, and after a failed write it skips the policy
// check. In both cases the results are kept, but no plan stays applicable, and the error prevents an automerge.
func (k pullStatus) store(ctx context.Context, written []byte) error {
	p, err := k.pull(k.id)
	if err != nil {
		return err
	}
	if k.id.Number > 0 && !pullstatus.IsStatus(written) {
		k.Log.Error("a pull status has an unknown format, so its plans are not tied to their locks: use a tested version of Atlantis", "key", k.id.Key())
	}
	written, k.id = withStoredHost(written, p, k.id), storedID(p, k.id)
	unread, kept := k.pulls.take(k.id)
	released := slices.Collect(maps.Keys(kept))
	var outcome error
	err = k.backlog.run(ctx, k.id.Key(), p, func(ctx context.Context, late bool) error {
		stored := Stored{Written: written, Released: released}
		err := k.Store.ChangeStatus(ctx, p.Fence(), k.id, func(old ledger.Status) (value []byte) {
			value, outcome = pullstatus.Write(p.Seen().untie(old.Stored, written), written, old.Locks)
			if unread {
				outcome = errAfterFailedRead
			}
			if stored.Index, stored.Discarded = old.Index, late || outcome != nil; stored.Discarded {
				return pullstatus.DiscardAll(value)
			}
			return value
		})
		if err != nil {
			return err
		}
		p.Stored(stored)
		return k.handOver(ctx, p.Fence(), kept)
	})
	if err != nil {
		return err
	}
	return outcome
}

// handOver frees the locks that a plan has released and not taken again.
func (k pullStatus) handOver(ctx context.Context, fence ledger.Fence, kept map[string]lockcluster.Token) error {
	for text, token := range kept {
		req := lockcluster.Release{Namespace: k.Store.Namespace, Text: text, Guard: lockcluster.Guard{Token: token}}
		if _, err := k.Store.Write(ctx, fence, req); err != nil {
			return err
		}
		delete(kept, text)
	}
	return nil
}

// del deletes the status: the pull request is closed, or a plan has found no project.
func (k pullStatus) del(ctx context.Context) (reply, error) {
	p, err := k.pull(k.id)
	if err != nil {
		return nil, err
	}
	k.id = storedID(p, k.id)
	k.pulls.take(k.id)
	return count(1), k.backlog.run(ctx, k.id.Key(), p, func(ctx context.Context, _ bool) error {
		if k.id.Number > 0 {
			if err := k.Store.LeaveQueues(ctx, p.Fence(), k.id); err != nil {
				return err
			}
		}
		return k.Store.ChangeStatus(ctx, p.Fence(), k.id, func(ledger.Status) []byte { return nil })
	})
}
