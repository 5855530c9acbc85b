package owner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

const (
	retryPause = 200 * time.Millisecond
	// An effect that keeps failing is logged after complainAfter, and then at intervals of complainEvery.
	complainAfter = 5 * time.Second
	complainEvery = time.Minute
)

// execute performs effects, and those of their responses. It fails only when the ownership ends.
func (p *pull) execute(ctx context.Context, effects []rules.Effect) error {
	for ; len(effects) > 0; effects = effects[1:] {
		response, err := p.retry(ctx, effects[0])
		if err != nil {
			return err
		}
		if response != nil {
			effects = append(effects, p.step(response)...)
		}
	}
	return nil
}

// retry performs an effect until it succeeds, so an unreachable cluster suspends the pull request.
func (p *pull) retry(ctx context.Context, effect rules.Effect) (rules.Event, error) {
	for complain := time.Now().Add(complainAfter); ctx.Err() == nil; ledger.Sleep(ctx, retryPause) {
		response, err := p.perform(ctx, effect)
		if err == nil || errors.Is(err, ledger.ErrFenced) {
			return response, err
		}
		if time.Now().After(complain) && p.m.Mirror.Current() { // the heartbeat reports an unreachable cluster
			p.log.Error("cannot work on the pull request: retrying", "effect", fmt.Sprintf("%T", effect), "error", err)
			complain = time.Now().Add(complainEvery)
		}
	}
	return nil, ctx.Err()
}

// perform makes one attempt, and returns the response if the effect has one.
func (p *pull) perform(ctx context.Context, effect rules.Effect) (_ rules.Event, err error) {
	store, fence := p.m.Store, p.Fence()
	switch e := effect.(type) {
	case rules.Inspect:
		return p.inspect(ctx)
	case rules.ReadStatus:
		return p.status(ctx)
	case rules.Load:
		return p.load(ctx, e.Entry)
	case rules.Save:
		err = p.save(ctx, e.Done)
	case rules.Discard:
		err = store.ChangeStatus(ctx, fence, p.id, ledger.DiscardAll)
	case rules.CleanUp:
		err = store.CleanUp(ctx, fence)
	case rules.Join:
		return p.join(ctx, e.Wait)
	case rules.Leave:
		err = p.leave(ctx, e.Ticket)
	case rules.LeaveQueues:
		err = store.LeaveQueues(ctx, fence, p.id)
	case rules.Release:
		_, err = store.Write(ctx, fence, lockcluster.Release{Namespace: store.Namespace, Text: e.Lock.Key.Text(), Guard: lockcluster.Guard{Token: e.Lock.Token}})
	case rules.ReleaseClosed:
		return p.releaseClosed(ctx, e)
	case rules.Sync:
		err = p.m.Mirror.Sync(ctx, store)
	case rules.HandOver:
		p.log.Info("handing over the pull request", "to", e.To)
		err = store.Release(ctx, fence, e.To)
	case rules.Forget:
		err = store.Forget(ctx, fence)
	case rules.Send:
		return p.send(ctx, e)
	case rules.Relay:
		return p.relay(ctx, e)
	case rules.Post:
		p.startPost(ctx, e.Notice)
	case rules.FailChecks:
		p.startFailing(ctx, e.Checks)
	case rules.StopFailing:
		p.stopFailing()
	case rules.Admit:
		p.admit(e.Refusal)
	case rules.Signal:
		return p.signal(e.Order), nil
	case rules.Mark:
		if err := p.m.Disk.Mark(p.id.Repo, p.id.Number, e.Mark); err != nil {
			p.log.Warn("could not mark the files: a restart will plan again", "error", err)
		}
	case rules.RemoveFiles:
		err = p.removeFiles(ctx)
	case rules.Restore:
		return rules.Restored{Status: e.Status, Err: p.restore(ctx)}, ctx.Err()
	case rules.Repair:
		p.repair(ctx, e.Digest)
	case rules.Copy:
		p.startCopy(ctx, e.Seal)
	case rules.StopCopy:
		p.stopCopy()
	case rules.Account:
		p.m.Metrics.events.WithLabelValues(string(e.Outcome)).Inc()
		p.log.Info("handled a webhook", "delivery", e.Entry.Delivery, "outcome", string(e.Outcome))
	case rules.TookOver:
		p.tookOver(e)
	default:
		err = errors.ErrUnsupported
	}
	return nil, err
}

func (p *pull) save(ctx context.Context, done []ledger.Entry) error {
	if _, err := p.m.Store.Save(ctx, p.Fence(), &p.rules.State, done...); err != nil {
		return err
	}
	for _, e := range done {
		p.removed = append(p.removed, e.Revision)
	}
	return nil
}

func (p *pull) status(ctx context.Context) (rules.Status, error) {
	status, err := p.m.Store.Status(ctx, p.id)
	return rules.Status{Status: status, Projects: status.Decoded().Projects}, err
}

// inspect takes an unreadable state for none, so the plans are discarded and nothing is repeated.
func (p *pull) inspect(ctx context.Context) (rules.Event, error) {
	state, err := p.m.Store.State(ctx, p.id)
	if errors.Is(err, lockcluster.ErrInvalid) {
		p.log.Error("replacing the pull request's record: it needs a new plan", "error", err)
		state = ledger.State{}
	} else if err != nil {
		return nil, err
	}
	status, err := p.status(ctx)
	if err != nil {
		return nil, err
	}
	return rules.Inspected{State: state, Status: status, Marked: p.verifiedMark(ctx, state.Seal, status)}, ctx.Err()
}

func (p *pull) tookOver(e rules.TookOver) {
	if e.PlansLost {
		p.m.Metrics.lost.Inc()
	}
	if e.ApplyInterrupted {
		p.m.Metrics.interrupted.Inc()
		p.log.Error("an apply was interrupted and its outcome is unknown: check the infrastructure")
	}
	p.log.Info("took over the pull request", "files_current", e.FilesCurrent, "apply_unknown", p.rules.State.ApplyUnknown, "replans", len(p.rules.State.Todo))
}
