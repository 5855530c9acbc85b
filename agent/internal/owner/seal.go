package owner

import (
	"context"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// sealPause follows when no replica has taken a copy.
const sealPause = 30 * time.Second

// sealer keeps a copy of a pull request's plans on another replica.
type sealer struct {
	mark    string // of the files, while they are current and hold a plan
	early   bool   // they were marked before Atlantis was idle
	repack  bool   // the files may have changed since they were packed, without a new mark
	confirm bool   // the holder must confirm its copy again: a dead process stays registered for its grace period
	job     *sealJob
	failed  []string // the processes that are not offered a copy again before retryAt
	retryAt time.Time
}

// sealJob packs and copies in the background, so that the next command does not wait for it.
type sealJob struct {
	cancel context.CancelFunc
	done   chan struct{}
	seal   ledger.Seal // complete when done is closed
	err    error
}

// stopSealing abandons the job, and returns when it no longer reads the files.
func (s *sealer) stopSealing() {
	if s.job != nil {
		s.job.cancel()
		<-s.job.done
		s.job = nil
	}
}

// sealed reports whether the stored seal describes the current files.
func (p *pull) sealed() bool { return p.state.Seal.Mark == p.mark && !p.repack }

// copyTarget returns the replica that should get a copy now, if one is missing.
func (p *pull) copyTarget() (target ledger.Replica, ok bool) {
	if p.mark == "" {
		return target, false
	}
	var candidates []ledger.Replica
	p.m.Mirror.Read(func(v *ledger.View) {
		for _, r := range v.Replicas {
			if r.Boot != p.m.Self.Boot && r.Paths == p.m.Self.Paths && !r.Stopping && !slices.Contains(p.failed, r.Boot) {
				candidates = append(candidates, r) // in random order
			}
		}
	})
	holder := slices.IndexFunc(candidates, func(r ledger.Replica) bool { return r.Boot == p.state.Seal.Holder })
	if len(candidates) == 0 || holder >= 0 && p.sealed() && !p.confirm {
		return target, false
	}
	return candidates[max(holder, 0)], true
}

// tendSeal completes a job, and starts one if a copy is missing. pending reports that a copy is still being made.
func (p *pull) tendSeal(ctx context.Context) (pending bool, err error) {
	if p.job != nil {
		select {
		case <-p.job.done:
		default:
			return true, nil
		}
		if err := p.completeSealing(ctx); err != nil {
			return false, err
		}
	} else if time.Now().After(p.retryAt) {
		p.failed = nil
	}
	target, missing := p.copyTarget()
	if missing {
		p.startSealing(ctx, target)
	}
	return missing, nil
}

// completeSealing stores the seal of a finished job. A failed copy is no error: the pull request goes on without one.
func (p *pull) completeSealing(ctx context.Context) (err error) {
	job := p.job
	if p.stopSealing(); job.err != nil {
		p.failed, p.retryAt = append(p.failed, job.seal.Holder), time.Now().Add(sealPause)
		p.m.Metrics.copyFailures.Inc()
		p.log.Warn("could not copy the plans to another replica: a takeover would plan again", "error", job.err)
	} else {
		p.state.Seal, p.repack, p.confirm = job.seal, false, false
		_, err = p.save(ctx)
	}
	return err
}

func (p *pull) startSealing(ctx context.Context, target ledger.Replica) {
	ctx, cancel := context.WithCancel(ctx)
	job := &sealJob{cancel: cancel, done: make(chan struct{}), seal: ledger.Seal{Mark: p.mark, Holder: target.Boot}}
	if p.job = job; p.sealed() {
		job.seal.Digest = p.state.Seal.Digest
	}
	go func() {
		defer p.wake()
		defer close(job.done)
		if job.seal.Digest != "" && p.m.Carrier.Copy(ctx, job.seal.Digest, target) == nil {
			return
		}
		if job.seal.Digest, job.err = p.m.Carrier.Pack(ctx, p.id); job.err == nil {
			job.err = p.m.Carrier.Copy(ctx, job.seal.Digest, target)
		}
	}()
}

// restore replaces the files with the sealed archive if that is current, and reports whether it did.
func (p *pull) restore(ctx context.Context, mark string) (bool, error) {
	if p.state.Seal.Mark != mark {
		return false, nil
	}
	if err := p.m.Disk.Remove(p.id.Repo, p.id.Number); err != nil {
		return false, err
	}
	if err := p.m.Carrier.Restore(ctx, p.id, p.state.Seal.Digest); err != nil {
		p.log.Warn("could not restore the plans", "error", err)
		return false, ctx.Err()
	}
	p.m.Metrics.restored.Inc()
	return true, nil
}

// sweepArchives deletes the archives that no seal names.
func (m *Manager) sweepArchives(ctx context.Context) {
	states, _, err := m.Store.States(ctx)
	if err != nil {
		return // until the next sweep
	}
	var digests []string
	for _, state := range states {
		if state.Seal.Digest != "" {
			digests = append(digests, state.Seal.Digest)
		}
	}
	if err := m.Carrier.Keep(digests); err != nil {
		m.Log.Warn("could not delete old archives", "error", err)
	}
}
