// Package owner decides which pull requests this replica owns, and delivers their events to Atlantis.
//
// Each owned pull request has one goroutine, which executes what package rules decides. See agent/DESIGN.md.
package owner

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/carry"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

const (
	// tick is the resolution of all timers of this package.
	tick = 500 * time.Millisecond
	// claimPatience is how long a pull request waits for the least loaded replica before any other takes it.
	claimPatience = 3 * time.Second
	claimTimeout  = 3 * time.Second
	sweepInterval = time.Minute
	drainPatience = 15 * time.Second
	// replansMax limits the plans that the agent runs by itself at one time.
	replansMax = 4
)

// Config configures a [Manager].
type Config struct {
	Store    *ledger.Store
	Mirror   *ledger.Mirror
	Self     ledger.Replica
	Grace    time.Duration
	Disk     *child.Disk
	Settings child.Settings
	Carrier  *carry.Carrier
	VCS      *vcs.Client
	Metrics  *Metrics
	Log      *slog.Logger
	// PriorityLabels gives the priority in the queues to pull requests with these labels.
	PriorityLabels map[string]lockcluster.Priority
}

// Manager runs the pull requests of one replica.
type Manager struct {
	Config
	atlantis monitor
	stopping atomic.Bool
	calls    apiCalls
	viewers  atomic.Int64  // requests for the page of a lock
	replans  chan struct{} // one token for each plan of the agent's own
	failures chan failure  // for the poller

	unconfirmed unconfirmed

	mu sync.Mutex // guards pulls
	// pulls keeps a pull request after its ownership has ended, until Atlantis has finished its commands. It is not
	// claimed again before: a Redis command does not say under which ownership it was started.
	pulls map[ledger.PullID]*pull
}

// New returns a manager that owns nothing before [Manager.Run].
func New(cfg Config) *Manager {
	m := &Manager{Config: cfg, replans: make(chan struct{}, replansMax), failures: make(chan failure, failuresMax), pulls: map[ledger.PullID]*pull{}}
	m.unconfirmed.keys = map[string]struct{}{}
	cfg.Metrics.observe(m)
	return m
}

// Run claims and serves pull requests until ctx ends. It needs [Manager.WatchAtlantis].
func (m *Manager) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { m.claim(ctx) })
	tasks.Go(func() { m.sweepHistories(ctx) })
	tasks.Go(func() { m.pollClosed(ctx) })
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for ticked := false; ; {
		changed := m.Mirror.Read(func(v *ledger.View) { m.reconcile(ctx, v, &tasks, ticked) })
		select {
		case <-ctx.Done():
			return
		case <-changed:
			ticked = false
		case <-ticker.C:
			ticked = true
		}
	}
}

// reconcile starts and ends pull requests as the view says, and wakes those that may have work.
func (m *Manager) reconcile(ctx context.Context, v *ledger.View, tasks *sync.WaitGroup, wakeAll bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, p := range m.pulls {
		if o := v.Owners[id]; o.Revision != p.Fence().Revision || o.Boot != m.Self.Boot { // a Redis that has lost data repeats revisions
			p.cancel()
			select {
			case <-p.done:
				if m.atlantis.activity(id) == rules.Ended {
					delete(m.pulls, id)
				}
			default:
			}
		} else if wakeAll || len(v.Inbox[id]) > 0 {
			p.wake()
		}
	}
	for id, o := range v.Owners {
		if o.Boot == m.Self.Boot && m.pulls[id] == nil {
			owned, cancel := context.WithCancel(ctx)
			p := newPull(m, ledger.Fence{Pull: id, Revision: o.Revision}, cancel)
			m.pulls[id] = p
			tasks.Go(func() {
				defer close(p.done)
				p.run(owned)
				p.reclaim(ctx)
				p.reportOpenChecks(ctx)
			})
		}
	}
}

// claim takes the pull requests that have no running owner. It also deletes the files of closed ones, so that it
// never does both at once.
func (m *Manager) claim(ctx context.Context) {
	orphaned := map[ledger.PullID]time.Time{}
	for swept := time.Now(); ; {
		var mine map[ledger.PullID]ledger.Owner
		changed := m.Mirror.Read(func(v *ledger.View) { mine, orphaned = m.share(v, orphaned) })
		for id, previous := range mine {
			if m.stopping.Load() || !m.Mirror.Current() || !m.Responsive() {
				break
			}
			limited, cancel := context.WithTimeout(ctx, claimTimeout)
			_, err := m.Store.Claim(limited, id, previous, m.Self)
			if cancel(); err != nil {
				break // the heartbeat reports an unreachable cluster
			}
		}
		if time.Since(swept) > sweepInterval {
			m.sweep(ctx)
			m.sweepArchives(ctx)
			swept = time.Now()
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(tick):
		}
	}
}

// share returns the pull requests that this replica should claim, and since when each one without an owner has had
// none. All replicas compute the same distribution from the same view.
func (m *Manager) share(v *ledger.View, before map[ledger.PullID]time.Time) (mine map[ledger.PullID]ledger.Owner, orphaned map[ledger.PullID]time.Time) {
	mine, orphaned = map[ledger.PullID]ledger.Owner{}, map[ledger.PullID]time.Time{}
	var ids []ledger.PullID
	consider := func(id ledger.PullID) {
		if _, owned := v.OwnerOf(id); !owned && orphaned[id].IsZero() {
			if ids, orphaned[id] = append(ids, id), before[id]; orphaned[id].IsZero() {
				orphaned[id] = time.Now()
			}
		}
	}
	for id := range v.Owners {
		consider(id)
	}
	for id := range v.Inbox {
		consider(id)
	}
	available := v.Available()
	if len(ids) == 0 || len(available) == 0 || v.Replicas[m.Self.Name].Boot != m.Self.Boot {
		return mine, orphaned
	}
	slices.SortFunc(ids, func(a, b ledger.PullID) int { return strings.Compare(a.Key(), b.Key()) })
	load := v.Load()
	// After a common outage or restart, the first replica back gives the others a grace period to return.
	young := time.Since(v.Replicas[m.Self.Name].Since) < m.Grace
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		to := v.Owners[id].Name // a restarted owner has the files
		if _, running := v.Replicas[to]; young && to != "" && !running {
			continue
		}
		if !slices.Contains(available, to) && !restarted(v, v.Owners[id]) {
			to = slices.MinFunc(available, func(a, b string) int { return load[a] - load[b] })
		}
		load[to]++
		overdue := time.Since(orphaned[id]) > claimPatience && slices.Contains(available, m.Self.Name)
		if m.pulls[id] == nil && (to == m.Self.Name || overdue) {
			mine[id] = v.Owners[id]
		}
	}
	return mine, orphaned
}

// sweep deletes the files of pull requests that were closed under another owner, and during a shortage of all that
// have another owner. Files that no agent has marked stay.
func (m *Manager) sweep(ctx context.Context) {
	stored, err := m.Disk.Pulls()
	v, viewErr := m.Store.View(ctx)
	if err != nil || viewErr != nil {
		return // until the next sweep
	}
	open := map[child.Pull]bool{}
	for id := range v.Owners {
		if owner, owned := v.OwnerOf(id); !owned || owner.Boot == m.Self.Boot || v.Replicas[m.Self.Name].Shortage == space.None {
			open[child.Pull{Repo: id.Repo, Number: id.Number}] = true
		}
	}
	for _, p := range m.all() {
		open[child.Pull{Repo: p.id.Repo, Number: p.id.Number}] = true
	}
	for _, p := range stored {
		if open[p] || m.Disk.Marked(p.Repo, p.Number) == "" {
			continue
		}
		if err := m.Disk.Remove(p.Repo, p.Number); err != nil {
			m.Log.Warn("could not delete the files of a closed pull request", "repo", p.Repo, "pull", p.Number, "error", err)
		}
	}
}

func (m *Manager) all() []*pull {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make([]*pull, 0, len(m.pulls))
	for _, p := range m.pulls {
		all = append(all, p)
	}
	return all
}

func (m *Manager) find(id ledger.PullID) *pull {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pulls[id] == nil {
		id, _ = id.Among(m.Settings.Forges, maps.Keys(m.pulls))
	}
	return m.pulls[id]
}

// Stop ends the deliveries. Each pull request is handed over when Atlantis has finished its commands.
func (m *Manager) Stop() {
	m.stopping.Store(true)
	for _, p := range m.all() {
		p.wake()
	}
}

// Stopping reports whether [Manager.Stop] has been called.
func (m *Manager) Stopping() bool { return m.stopping.Load() }

// Drain waits until nothing is owned or running after [Manager.Stop], or ctx ends. If the cluster stays unreachable,
// it waits only for running commands.
func (m *Manager) Drain(ctx context.Context) {
	for heard := time.Now(); (len(m.all()) > 0 || m.calls.running.Load() > 0) && ledger.Sleep(ctx, busyPoll); {
		if m.Mirror.Current() {
			heard = time.Now()
		} else if time.Since(heard) > drainPatience && m.atlantis.idleAt().After(heard) && m.calls.running.Load() == 0 {
			return
		}
	}
}

// Applying reports whether Atlantis may be running a command that changes infrastructure.
func (m *Manager) Applying() bool {
	return m.calls.unanswered.Load() > 0 || slices.ContainsFunc(m.all(), func(p *pull) bool { return p.gate.Load().Applying })
}
