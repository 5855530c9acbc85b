package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
	"github.com/lockcluster/lockcluster/migration/controller"
)

// errDisabled refuses clients where the settings leave the locks to Atlantis's own store.
var errDisabled = fmt.Errorf("%w: enhanced locking is turned off and no legacy system is attached, so Atlantis has to keep its locks itself: "+
	"attach its store with --legacy-boltdb FILE or --legacy-redis URL, or turn enhanced locking on: lockcluster config set enhanced-locking.enabled=true", lockcluster.ErrRefused)

// locks is what the servers serve: the enhanced system itself, or the migration controller in
// front of it while the cluster has a legacy system. An administrator may attach one at
// any time, so the log has the last word: it refuses what another system decides.
type locks struct {
	engine
	controller *controller.Controller
	migration  *migrationRunner
}

func (r *runner) locks() locks { return locks{r.node, r.migration.controller, r.migration} }

// Do implements [rpc.Node] and [resp.System].
func (l locks) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if command.TypeOf(req).Permission == lockcluster.RoleClient && !command.IsBookkeeping(req) {
		if err := l.migration.checkEnabled(ctx, l.engine); err != nil {
			if errors.Is(err, errDisabled) { // enabling it does not help while the mode lacks its store
				err = cmp.Or(l.controller.CheckLegacy(ctx), err)
			}
			return lockcluster.Result{}, err
		}
	}
	acquire, is := req.(lockcluster.Acquire)
	if !is {
		return l.do(ctx, id, req)
	}
	o := l.migration.options.Load()
	limit := o.AcquireLimit()
	if at, ok := ctx.Deadline(); ok && time.Until(at) <= limit {
		return l.do(ctx, id, acquire)
	}
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	res, err := l.do(limited, id, acquire)
	if err != nil && ctx.Err() == nil && limited.Err() != nil {
		err = fmt.Errorf("%w (locks.timeout allows %v, and locks.retries that time %d times again)", err, o.AcquireTimeout, o.AcquireRetries)
	}
	return res, err
}

func (l locks) do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if l.controller.Needed() {
		return l.controller.Do(ctx, id, req)
	}
	start := time.Now()
	res, err := l.engine.Do(ctx, id, req)
	if err == nil && (res.Status == lockcluster.StatusNotActive || res.Status == lockcluster.StatusResolved) {
		return l.controller.Do(ctx, id, req)
	}
	if (err == nil || controller.IsFailure(ctx, start, err)) && !command.IsBookkeeping(req) {
		l.migration.recorder.Observe(lockcluster.SystemEnhanced, migration.OperationOf(req), time.Since(start), err != nil)
	}
	return res, err
}

// Read implements [rpc.Node] and [resp.System].
func (l locks) Read(ctx context.Context, f func(r state.Reader, index uint64)) error {
	if l.controller.Needed() {
		return l.controller.Read(ctx, f)
	}
	moved := false
	err := l.engine.Read(ctx, func(r state.Reader, index uint64) {
		if moved = !state.DecidesAlone(r); !moved {
			f(r, index)
		}
	})
	if err == nil && moved {
		return l.controller.Read(ctx, f)
	}
	return err
}

// View implements [rpc.Node] and [resp.System].
func (l locks) View(ctx context.Context) (*state.View, error) {
	if !l.controller.Needed() {
		if view, err := l.engine.View(ctx); err != nil || state.DecidesAlone(view) {
			return view, err
		}
	}
	return l.controller.View(ctx)
}

// StaleView implements [rpc.Node]. While the legacy system decides, the node's state is a
// copy of it that may be behind for ever.
func (l locks) StaleView() (*state.View, time.Duration) {
	view, age := l.engine.StaleView()
	if m := state.GetMigration(view); m.Decides(m.Namespace) == lockcluster.SystemLegacy {
		return nil, 0
	}
	return view, age
}
