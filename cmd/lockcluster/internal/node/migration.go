package node

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
	"github.com/lockcluster/lockcluster/migration/controller"
	"github.com/lockcluster/lockcluster/rpc"
)

// migration is the node's part of the migration between two lock systems: the controller,
// and on the leader the watch over the health of both.
type migrationRunner struct {
	controller *controller.Controller
	options    atomic.Pointer[bridge.Options] // the replicated settings
	known      chan struct{}                  // closed when options are the cluster's
	warned     bool                           // that nobody can take a lock; only applySettings uses it
	once       sync.Once                      // closes known
	recorder   *health.Recorder
	monitor    *health.Monitor
	rollback   *health.RollbackController
	legacy     legacyWatch
	locks      *health.LockMetrics
	logger     *slog.Logger

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func newMigration(s config.Server, peers *rpc.Peers, reportGrants func(string, lockcluster.RecordKind, string), reg prometheus.Registerer, logger *slog.Logger) (*migrationRunner, error) {
	recorder, err := health.NewRecorder(reg)
	if err != nil {
		return nil, err
	}
	collector, err := health.NewCollector() // of all nodes, while this one leads
	if err != nil {
		return nil, err
	}
	metrics, err := health.NewMigrationMetrics(reg)
	if err != nil {
		return nil, err
	}
	locks, err := health.NewLockMetrics(reg)
	if err != nil {
		return nil, err
	}
	r := &migrationRunner{known: make(chan struct{}), recorder: recorder, locks: locks, logger: logger}
	options := bridge.Decode(s.Settings.Replicated())
	r.options.Store(&options)
	r.controller = controller.Open(controller.Config{
		NodeID: s.NodeID, Calls: peers, Attached: attached(s), Settings: s.Settings.Replicated(), Recorder: recorder, Collector: collector, Metrics: metrics,
		Granted: reportGrants, Logger: logger, Health: r.health, Unfit: func() string { return r.rollback.Unfit() },
		Window: func() time.Duration { return r.options.Load().Rollback.Window },
	})
	r.legacy.check, r.legacy.tell, r.legacy.logger = r.controller.CheckLegacy, metrics.LegacyUnreachable, logger.With("node_id", s.NodeID)
	r.monitor = health.NewMonitor(health.MonitorConfig{
		Source: collector, Divergences: func() uint64 { return r.controller.Divergences() },
	})
	r.rollback, err = health.NewRollbackController(health.RollbackConfig{
		Source: r.monitor, Switcher: switcher{r.controller}, Enhanced: switcher{r.controller}.enhanced,
		Policy: policyOf(bridge.Decode(nil)), Metrics: metrics, OnEvent: r.tell,
	})
	return r, err
}

// attachFollow is the value of --legacy-attach for a file that an Atlantis owns.
const attachFollow = "follow"

// attached is the legacy system that the node's settings name, if any.
func attached(s config.Server) *controller.Attached {
	o := backends.Options{}
	switch {
	case s.LegacyBoltDB != "":
		o.Backend, o.Path = controller.KindBoltDB, s.LegacyBoltDB
	case s.LegacyRedis != "":
		o.Backend, o.URL = controller.KindRedis, s.LegacyRedis
	default:
		return nil
	}
	ns, err := backends.NamespaceOf(o)
	if err != nil {
		ns = lockcluster.DefaultNamespace // the settings were checked; opening tells
	}
	open := func(ctx context.Context) (backends.Backend, error) { return backends.Open(ctx, o) }
	if s.LegacyBoltDB != "" && s.LegacyAttach == attachFollow {
		open = func(ctx context.Context) (backends.Backend, error) { return migration.OpenFollowed(ctx, o.Path, ns) }
	}
	return &controller.Attached{Kind: o.Backend, Namespace: ns, Open: open}
}

// start lets the migration work on the node.
func (r *migrationRunner) start(node engine) {
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	r.controller.Start(node)
	r.wg.Go(func() { r.monitor.Run(ctx) })
	r.wg.Go(func() { r.legacy.run(ctx) })
	r.wg.Go(func() { r.locks.Run(ctx, r.controller.View) })
	r.wg.Go(func() { r.rollback.MonitorAndRollback(ctx) })
	r.wg.Go(func() { r.controller.OnSettings(ctx, r.applySettings) })
}

func (r *migrationRunner) close() error {
	if r.cancel != nil {
		r.cancel()
	}
	r.wg.Wait()
	return r.controller.Close()
}

// checkEnabled returns an error if nobody can take a lock here: enhanced locking is turned off
// and there is no legacy system that could decide. A node that has just started waits until it
// knows.
func (r *migrationRunner) checkEnabled(ctx context.Context, node engine) error {
	select {
	case <-r.known:
	default:
		if err := node.Read(ctx, func(state.Reader, uint64) {}); err != nil { // it has a time limit
			return err
		}
		select {
		case <-r.known: // at any moment
		case <-ctx.Done():
			return fmt.Errorf("%w: this node does not know the cluster's settings yet", lockcluster.ErrNoLeader)
		}
	}
	if r.disabled() {
		return errDisabled
	}
	return nil
}

func (r *migrationRunner) disabled() bool {
	return r.options.Load().Disabled && r.controller.Migration().Legacy == ""
}

// applySettings takes over the replicated settings that the node itself goes by.
func (r *migrationRunner) applySettings(settings map[string]string) {
	options := bridge.Decode(settings)
	r.options.Store(&options)
	if r.disabled() && !r.warned {
		r.logger.Warn("nobody can take a lock here", "reason", errDisabled)
	}
	r.warned = r.disabled()
	r.once.Do(func() { close(r.known) })
	r.recorder.Pause(!options.Features[bridge.FeatureMetrics])
	r.legacy.pause(!options.Features[bridge.FeatureHealth])
	r.rollback.SetPolicy(policyOf(options))
}

func policyOf(o bridge.Options) health.RollbackPolicy {
	return health.RollbackPolicy{
		Enabled: o.Rollback.Automatic, Threshold: o.Rollback.Threshold, Window: o.Rollback.Window,
		MinSamples: uint64(max(o.Rollback.MinSamples, 0)), CheckInterval: o.Rollback.CheckInterval,
		Cooldown: o.Rollback.Cooldown, P95Ratio: o.Rollback.P95Ratio,
	}
}

func (r *migrationRunner) tell(e health.RollbackEvent) {
	if e.Failed != "" {
		r.logger.Error("the automatic rollback failed; this leader does not try it again until a person has switched, the next one tries once", "reason", e.Reason, "err", e.Failed,
			"advice", "lockcluster migration status, then lockcluster cluster switch legacy")
		return
	}
	r.logger.Warn("rolled back to the legacy system", "reason", e.Reason)
}

// switcher lets the health watch roll back.
type switcher struct{ controller *controller.Controller }

// State implements [health.Switcher].
func (s switcher) State() bool { return s.controller.Leads() && s.enhanced() }

// enhanced reports whether the enhanced system decides beside a legacy one.
func (s switcher) enhanced() bool {
	m := s.controller.Migration()
	return m.Legacy != "" &&
		(m.Mode == lockcluster.ModeBlueGreen && m.Active == lockcluster.SystemEnhanced || m.Mode == lockcluster.ModeGradual)
}

// Rollback implements [health.Switcher].
func (s switcher) Rollback(ctx context.Context, reason string) error {
	_, err := s.controller.Switch(ctx, lockcluster.SwitchRequest{To: lockcluster.SystemLegacy.String(), Reason: reason})
	return err
}

// migrationServer is the migration as the gRPC server serves it.
type migrationServer struct {
	migration *migrationRunner
	node      engine
	refused   error // of a change of the system that decides; nil: it is possible
}

// Switch implements [rpc.Migration].
func (d migrationServer) Switch(ctx context.Context, req lockcluster.SwitchRequest) (lockcluster.SwitchResult, error) {
	if d.refused != nil {
		return lockcluster.SwitchResult{}, d.refused
	}
	return d.migration.controller.Switch(ctx, req)
}

// SetMode implements [rpc.Migration].
func (d migrationServer) SetMode(ctx context.Context, req lockcluster.ModeRequest) (lockcluster.ModeResult, error) {
	if d.refused != nil {
		return lockcluster.ModeResult{}, d.refused
	}
	return d.migration.controller.SetMode(ctx, req)
}

// MigrationStatus implements [rpc.Migration].
func (d migrationServer) MigrationStatus(ctx context.Context) ([]byte, error) {
	s, err := d.migration.status(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(s)
}

// Compare implements [rpc.Migration].
func (d migrationServer) Compare(ctx context.Context) ([]byte, error) {
	out, err := d.migration.controller.Compare(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(out)
}

// ClearMismatches implements [rpc.Migration].
func (d migrationServer) ClearMismatches(ctx context.Context) error {
	return d.migration.controller.ClearMismatches(ctx)
}
