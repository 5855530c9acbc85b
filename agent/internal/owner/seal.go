package owner

import (
	"context"
	"errors"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// startCopy packs and copies in the background, so that the next command does not wait for it.
func (p *pull) startCopy(ctx context.Context, seal ledger.Seal) {
	p.stopCopy()
	if p.rules.Phase == rules.Leaving {
		ctx = space.ForMove(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	done, sealed := make(chan struct{}), p.rules.State.Seal.Digest
	p.stopCopy = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		err := p.copy(ctx, &seal, sealed)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			seal.Digest = ""
			p.m.Metrics.copyFailures.Inc()
			p.log.Warn("could not copy the plans to another replica: a takeover would plan again", "error", err)
		}
		p.observe(rules.Copied{Seal: seal})
	}()
}

// copy completes a seal. No command has run since the archive sealed was made, if there is one, so it is never replaced
// by one that lacks some of its files.
func (p *pull) copy(ctx context.Context, seal *ledger.Seal, sealed string) (err error) {
	replicas := p.m.Mirror.Replicas()
	to := slices.IndexFunc(replicas, func(r ledger.Replica) bool { return r.Boot == seal.Holder })
	if to < 0 {
		return errors.New("the replica has stopped")
	}
	if seal.Digest != "" && p.m.Carrier.Copy(ctx, seal.Digest, replicas[to]) == nil {
		return nil
	}
	if seal.Digest != "" {
		err = p.m.Carrier.Recover(ctx, p.id, seal.Digest)
	} else if sealed != "" { // its status or locks have changed
		err = p.m.Carrier.CheckPresent(ctx, p.id, sealed)
	}
	if err == nil && seal.Digest == "" {
		seal.Digest, err = p.m.Carrier.Pack(ctx, p.id)
	}
	if err != nil {
		return err
	}
	return p.m.Carrier.Copy(ctx, seal.Digest, replicas[to])
}

func (p *pull) restore(ctx context.Context) error {
	err := p.m.Carrier.Restore(ctx, p.id, p.rules.State.Seal.Digest)
	if err != nil {
		p.log.Warn("could not restore the plans", "error", err)
	} else {
		p.m.Metrics.restored.Inc()
	}
	return err
}

// sweepArchives deletes the archives that no seal names. That of an unreadable state could not be restored.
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
