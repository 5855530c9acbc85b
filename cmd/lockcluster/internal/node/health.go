package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/backends/embedded"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/internal/kept"
	"github.com/lockcluster/lockcluster/rpc"
)

// Names of the checks that the status treats specially.
const (
	checkDisk     = "disk"
	checkSecurity = "security"
	checkLegacy   = "legacy"
	checkRollback = "rollback"
)

const (
	// lossShown is how long a node warns that its Redis has lost locks.
	lossShown = 24 * time.Hour
	// watchEvery and watchTimeout pace the checks that need I/O.
	watchEvery   = time.Second
	watchTimeout = 2 * time.Second
)

// checks defines the node's health for /readyz, the gRPC health service, the role in the Redis
// INFO, the status and the page. A check that is not advisory takes the node out of a load
// balancer, so it fails only if the node can grant no lock. No check does I/O.
func (r *runner) checks() []rpc.Check {
	checks := []rpc.Check{
		{Name: "cluster", Run: func(context.Context) error { return r.node.Ready() }},
		{Name: "store", Run: r.checkStore},
		{Name: checkDisk, Advisory: true, Run: func(context.Context) error { return r.node.DiskFull() }},
		{Name: "data", Advisory: true, Run: r.checkData},
		{Name: "unlocks", Advisory: true, Run: r.checkUnlocks},
		{Name: checkRollback, Advisory: true, Run: r.checkRollback},
		// Without it requests wait and fail on every node alike: to take all of
		// them away would only hide their errors.
		{Name: checkLegacy, Advisory: true, Run: r.checkLegacyStore},
	}
	if r.security.certificates != nil {
		checks = append(checks, rpc.Check{Name: "certificate", Advisory: true, Run: r.security.checkCertificate},
			rpc.Check{Name: checkSecurity, Advisory: true, Run: r.security.checkRequired})
	}
	if r.audit != nil {
		checks = append(checks, rpc.Check{Name: "audit", Advisory: true, Run: r.audit.Check})
	}
	return checks
}

// checkStore fails while the configuration leaves the cluster without a store for locks.
func (r *runner) checkStore(context.Context) error {
	var disabled error
	if r.migration.disabled() {
		disabled = errDisabled
	}
	return cmp.Or(r.migration.controller.CheckStore(), disabled)
}

// checkLegacyStore fails while the legacy system decides and is unusable. A missing one is reported by checkStore.
func (r *runner) checkLegacyStore(ctx context.Context) error {
	if r.migration.controller.Migration().Legacy == "" {
		return nil
	}
	return r.migration.legacy.last(ctx)
}

// checkData fails after the Redis of backend redis has lost acknowledged writes.
func (r *runner) checkData(context.Context) error {
	node, ok := r.node.(*embedded.Node)
	if !ok || time.Since(node.LostAt()) > lossShown {
		return nil
	}
	return fmt.Errorf("the Redis lost acknowledged writes (noticed at %sZ), so locks may be missing: plan open pull requests again before applying them",
		node.LostAt().UTC().Format(time.DateTime))
}

// checkRollback fails after an automatic rollback until the next switch or change of mode,
// and while a rollback has failed or would fail.
func (r *runner) checkRollback(context.Context) error {
	m := r.migration.controller.Migration()
	if why, ok := strings.CutPrefix(m.Reason, health.AutomaticRollback); ok && !m.GateClosed {
		return fmt.Errorf("the cluster rolled back to the legacy system automatically: %s; fix the cause, then switch again or change the mode", why)
	}
	if r.migration.rollback.Status().State == health.RollbackFrozen {
		return errors.New(`the automatic rollback failed: see "lockcluster migration status", then run "lockcluster cluster switch legacy"`)
	}
	if err := r.health.wayBack.Load(); err != nil && *err != nil {
		return fmt.Errorf("the legacy system cannot be used, so there is no way back to it: %w", *err)
	}
	return nil
}

// healthWatch does the I/O of the checks in the background.
type healthWatch struct {
	kept    kept.Table
	wayBack atomic.Pointer[error] // why a switch to the legacy system would fail

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func (r *runner) startHealthWatch() error {
	h := &r.health
	ctx, cancel := context.WithCancel(context.Background())
	h.cancel = cancel
	h.repeat(ctx, r.forgetReleased)
	h.repeat(ctx, func(ctx context.Context) {
		var err error
		if !r.migration.legacy.paused.Load() {
			err = r.migration.controller.CheckWayBack(ctx)
		}
		h.wayBack.Store(&err)
	})
	return r.registry.Register(h.kept.Metric())
}

// repeat calls f at every interval until ctx ends.
func (h *healthWatch) repeat(ctx context.Context, f func(context.Context)) {
	h.wg.Go(func() {
		for {
			select {
			case <-time.After(watchEvery):
			case <-ctx.Done():
				return
			}
			limited, cancel := context.WithTimeout(ctx, watchTimeout)
			f(limited)
			cancel()
		}
	})
}

func (h *healthWatch) stop() {
	if h.cancel != nil {
		h.cancel()
	}
	h.wg.Wait()
}
