package owner

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// errorPause follows a step that failed for a reason other than the cluster, such as the disk.
	errorPause = 5 * time.Second
	// lingerTime is how long a pull request without status and locks keeps its owner, for an API call that needs one.
	lingerTime = 10 * time.Second
)

// errHandedOver ends the goroutine of a pull request that was released or forgotten.
var errHandedOver = errors.New("handed over")

// pull is one ownership of a pull request.
type pull struct {
	activity
	sealer
	waiter
	m        *Manager
	id       ledger.PullID
	fence    ledger.Fence
	log      *slog.Logger
	cancel   context.CancelFunc
	requests chan request

	// Only the pull request's goroutine uses what follows.
	state     ledger.State
	handled   []uint64  // revisions of removed entries that the mirror may still show
	moveTo    string    // the replica that an operator has chosen
	slot      bool      // holds a token of Manager.replans
	refreshed bool      // the files were marked again for the handover
	unsettled bool      // has finished, and its files are not marked yet
	replanned time.Time // when a plan of the agent's own stored its result, until Atlantis has finished it
	emptyAt   time.Time // since when it has neither status nor locks
}

func newPull(m *Manager, fence ledger.Fence, cancel context.CancelFunc) *pull {
	return &pull{
		activity: activity{changed: make(chan struct{}, 1)}, m: m, id: fence.Pull, fence: fence, cancel: cancel,
		log: m.Log.With("repo", fence.Pull.Repo, "pull", fence.Pull.Number), requests: make(chan request),
		waiter: waiter{outcomes: map[uint64]lockcluster.Result{}, awaiting: map[uint64]context.CancelFunc{}},
	}
}

// Fence implements [front.Pull].
func (p *pull) Fence() ledger.Fence { return p.fence }

// end ends the ownership, and reports whether nothing of it is left in this process or in Atlantis.
func (p *pull) end(idle time.Time) bool {
	p.cancel()
	p.update(func() { p.ended = true })
	p.finish(idle)
	return p.is(func() bool { return p.exited && !p.isDirty })
}

func (p *pull) run(ctx context.Context) {
	defer p.update(func() { p.ended, p.exited = true, true })
	defer p.freeSlot()
	defer p.stopSealing()
	for {
		progress, err := p.step(ctx)
		switch {
		case errors.Is(err, errHandedOver) || ctx.Err() != nil:
			return
		case errors.Is(err, ledger.ErrFenced):
			p.log.Warn("another replica has taken over the pull request")
			return
		case err != nil:
			p.log.Error("cannot work on the pull request: retrying", "error", err)
			ledger.Sleep(ctx, errorPause)
		case !progress:
			select {
			case <-ctx.Done():
			case <-p.changed:
			case r := <-p.requests:
				r.answer <- p.admit(ctx, r)
			}
		}
	}
}

// step does the most urgent thing that can be done now, and reports whether there was one. Calls to the cluster are
// retried until they succeed, so an unreachable cluster suspends the pull request.
func (p *pull) step(ctx context.Context) (progress bool, err error) {
	if !p.serving() {
		return true, p.takeOver(ctx)
	}
	if p.is(func() bool { return len(p.stored)+len(p.refusals) > 0 }) {
		return true, p.recordResults(ctx)
	}
	if p.finish(p.m.atlantis.idleAt()) || p.unsettled {
		return true, p.settle(ctx)
	}
	if len(p.state.Running) == 0 && !p.m.Settings.PolicyChecks && p.lingering() { // a policy check follows the plan's result
		p.update(func() { p.sole = false })
		return true, p.markFiles(ctx)
	}
	if progress, err := p.tendQueue(ctx); progress || err != nil {
		return progress, err
	}
	copying, err := p.tendSeal(ctx)
	if err != nil {
		return false, err
	}
	inbox, successor, leaving := p.look()
	p.refreshed = p.refreshed && leaving
	starting := p.starting()
	p.repostRefusal()
	patience := quietPatience
	if p.m.Settings.PolicyChecks {
		patience = policyPatience
	}
	urgent := slices.IndexFunc(inbox, func(e ledger.Entry) bool { return e.Urgent })
	switch {
	case leaving && !p.dirty() && !copying && !p.refreshed:
		return true, p.refresh(ctx)
	case leaving && !p.dirty() && !copying:
		return true, p.handOver(ctx, successor)
	case !p.m.Responsive():
		return false, nil
	case urgent >= 0 && (inbox[urgent].Order != "" || urgent == 0 && !starting || p.replanning() || leaving):
		return true, p.handle(ctx, inbox[urgent])
	case leaving || starting:
		return false, nil
	case len(inbox) > 0 && !p.behindReplan(inbox[0]):
		return true, p.handle(ctx, inbox[0])
	case len(p.state.Notices) > 0 && (p.state.Notices[0].User == "" || p.quiet(quietPatience)):
		return true, p.postNotice(ctx)
	case len(p.state.Todo) > 0 && len(p.state.Running) == 0 && !p.state.ApplyUnknown && p.quiet(patience) && p.takeSlot():
		return true, p.issue(ctx)
	case !p.emptyAt.IsZero() && !p.dirty() && len(p.state.Todo) == 0 && (p.state.Closed || time.Since(p.emptyAt) > lingerTime):
		return true, p.forget(ctx)
	}
	return false, nil
}

// look returns the pull request's inbox, and whether it should go to another replica.
func (p *pull) look() (inbox []ledger.Entry, successor string, leaving bool) {
	self := p.m.Self.Name
	p.m.Mirror.Read(func(v *ledger.View) {
		p.handled = slices.DeleteFunc(p.handled, func(revision uint64) bool {
			return !slices.ContainsFunc(v.Inbox[p.id], func(e ledger.Entry) bool { return e.Revision == revision })
		})
		inbox = slices.DeleteFunc(slices.Clone(v.Inbox[p.id]), func(e ledger.Entry) bool { return slices.Contains(p.handled, e.Revision) })
		if p.moveTo != "" && (p.moveTo == self || !slices.Contains(v.Available(), p.moveTo)) {
			p.moveTo = ""
		}
		leaving = v.Drained[self] && len(v.Available()) > 0 && !slices.Contains(v.Available(), self)
	})
	if p.moveTo != "" {
		return inbox, p.moveTo, true
	}
	return inbox, self, leaving || p.m.Stopping()
}

// save stores the state, and removes the entries from the inbox with it. It returns the log index.
func (p *pull) save(ctx context.Context, done ...ledger.Entry) (index uint64, err error) {
	if err := p.cancelStale(ctx); err != nil {
		return 0, err
	}
	p.update(func() {
		p.waits, p.priority = slices.Clone(p.state.Queue.Waits), p.state.Priority()
		p.planning = slices.ContainsFunc(p.state.Running, isPlan)
	})
	err = ledger.Retry(ctx, func() (err error) {
		index, err = p.m.Store.Save(ctx, p.fence, &p.state, done...)
		return err
	})
	for _, e := range done {
		if err == nil {
			p.handled = append(p.handled, e.Revision)
		}
	}
	return index, err
}

func (p *pull) status(ctx context.Context) (status ledger.Status, err error) {
	err = ledger.Retry(ctx, func() (err error) {
		status, err = p.m.Store.Status(ctx, p.id)
		return err
	})
	return status, err
}

func (p *pull) cleanUp(ctx context.Context) error {
	return ledger.Retry(ctx, func() error { return p.m.Store.CleanUp(ctx, p.fence) })
}

// refresh prepares the last copy before a handover. A replica may have just started or died, one that failed to take
// a copy may have recovered, and an operator may have changed a lock or the mode.
func (p *pull) refresh(ctx context.Context) error {
	if err := p.m.Mirror.Sync(ctx, p.m.Store); err != nil {
		return err
	}
	p.refreshed, p.confirm, p.failed = true, true, nil
	return p.markFiles(ctx)
}

// handOver releases the pull request to the replica with that name. In place of this one it prefers the holder of the copy.
func (p *pull) handOver(ctx context.Context, to string) error {
	if to == p.m.Self.Name {
		p.m.Mirror.Read(func(v *ledger.View) {
			others := slices.DeleteFunc(v.Available(), func(name string) bool { return name == to })
			if holder := slices.IndexFunc(others, func(name string) bool { return v.Replicas[name].Boot == p.state.Seal.Holder }); holder >= 0 {
				to = others[holder]
			} else if len(others) > 0 {
				to = others[p.id.Number%len(others)]
			}
		})
	}
	if err := ledger.Retry(ctx, func() error { return p.m.Store.Release(ctx, p.fence, to) }); err != nil {
		return err
	}
	p.log.Info("handed over the pull request")
	return errHandedOver
}

func (p *pull) forget(ctx context.Context) error {
	p.stopSealing()
	if err := p.m.Disk.Remove(p.id.Repo, p.id.Number); err != nil {
		return err
	}
	if err := ledger.Retry(ctx, func() error { return p.m.Store.Forget(ctx, p.fence) }); err != nil {
		return err
	}
	return errHandedOver
}
