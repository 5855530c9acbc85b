package cluster

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// metrics are this node's numbers. Labels never hold keys, owners or addresses.
type metrics struct {
	registerer prometheus.Registerer // may be nil
	registry   *prometheus.Registry  // holds all metrics; registered as one collector

	isLeader, term, commit, applied, snapshotAge prometheus.Gauge
	inFlight, diskFree, diskShortage             prometheus.Gauge
	forwarded, mismatch                          prometheus.Counter
	batch, apply                                 prometheus.Histogram
	waited                                       *prometheus.HistogramVec
	waits                                        *prometheus.CounterVec
	sessionsExpired                              prometheus.Counter
	store                                        *prometheus.HistogramVec
	storeOps                                     map[storage.Op]prometheus.Observer
}

var diskBuckets = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5}

func newMetrics(r prometheus.Registerer, leaderChanges, droppedLines func() uint64) (*metrics, error) {
	m := &metrics{registerer: r, registry: prometheus.NewRegistry()}
	auto := promauto.With(m.registry)
	gauge := func(name, help string) prometheus.Gauge {
		return auto.NewGauge(prometheus.GaugeOpts{Name: "lockcluster_" + name, Help: help})
	}
	counter := func(name, help string) prometheus.Counter {
		return auto.NewCounter(prometheus.CounterOpts{Name: "lockcluster_" + name, Help: help})
	}
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return auto.NewHistogram(prometheus.HistogramOpts{Name: "lockcluster_" + name, Help: help, Buckets: buckets})
	}
	m.isLeader = gauge("raft_is_leader", "1 while this node leads.")
	m.term = gauge("raft_term", "Raft term.")
	m.commit = gauge("raft_commit_index", "Log index up to which this node knows the log to be committed.")
	m.applied = gauge("raft_applied_index", "Log index up to which this node has applied the log.")
	m.snapshotAge = gauge("raft_entries_since_snapshot", "Log entries since the newest snapshot.")
	m.inFlight = gauge("raft_proposals_in_flight", "Log entries proposed by this node that are not completed yet.")
	m.diskFree = gauge("disk_free_bytes", "Space left for the data directory, the node's reserve included.")
	m.diskShortage = gauge("disk_shortage", "0: enough space; 1: little, snapshots are taken early; 2: full, documents are refused unless a majority has space.")
	m.forwarded = counter("forwarded_requests_total", "Requests that this node has sent on to the leader.")
	m.mismatch = counter("state_hash_mismatch_total", "Comparisons in which another node had a different state.")
	m.batch = histogram("raft_batch_commands", "Commands in one log entry.", prometheus.ExponentialBuckets(1, 2, 13))
	m.apply = histogram("raft_apply_seconds", "Time to apply one log entry.", diskBuckets)
	counterFunc := func(name, help string, f func() uint64) {
		auto.NewCounterFunc(prometheus.CounterOpts{Name: "lockcluster_" + name, Help: help}, func() float64 { return float64(f()) })
	}
	counterFunc("raft_leader_changes_total", "Leaders this node has seen since its start.", leaderChanges)
	counterFunc("log_lines_dropped_total", "Log lines of the node dropped because they could not be written fast enough.", droppedLines)
	m.waited = auto.NewHistogramVec(prometheus.HistogramOpts{
		Name: "lockcluster_lock_wait_seconds", Help: "How long requests have waited that got their locks, by priority. The leader counts: add up the nodes.",
		Buckets: []float64{.1, 1, 5, 15, 60, 300, 900, 1800, 3600, 4 * 3600, 24 * 3600},
	}, []string{"priority"})
	for p := lockcluster.PriorityLow; p <= lockcluster.PriorityCritical; p++ {
		m.waited.WithLabelValues(p.String())
	}
	m.waits = auto.NewCounterVec(prometheus.CounterOpts{
		Name: "lockcluster_waits_ended_total", Help: "Requests that wait no more, by how that ended: granted is a lock that was handed over. The leader counts: add up the nodes.",
	}, []string{"result"})
	for _, s := range waitResults {
		m.waits.WithLabelValues(s.String())
	}
	m.sessionsExpired = counter("sessions_expired_total", "Sessions that their clients did not keep alive. The leader counts: add up the nodes.")
	m.store = auto.NewHistogramVec(prometheus.HistogramOpts{
		Name: "lockcluster_raft_fsync_seconds", Help: "Time of one durable write, by store operation.", Buckets: diskBuckets,
	}, []string{"op"})
	m.storeOps = map[storage.Op]prometheus.Observer{}
	for _, op := range []storage.Op{storage.OpAppend, storage.OpTruncate, storage.OpStable} {
		m.storeOps[op] = m.store.WithLabelValues(string(op)) // looking it up costs as much as observing
	}
	if r == nil {
		return m, nil
	}
	if err := r.Register(m.registry); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}
	return m, nil
}

// waitResults are the usual ends of a waiting request.
var waitResults = []lockcluster.Status{
	lockcluster.StatusGranted, lockcluster.StatusTimedOut, lockcluster.StatusCancelled, lockcluster.StatusDeadlock, lockcluster.StatusRefused, lockcluster.StatusHostConflict,
}

func (m *metrics) observeWaits(ended []state.EndedTicket) {
	for i := range ended {
		e := &ended[i]
		m.waits.WithLabelValues(e.Result.Status.String()).Inc()
		if e.Result.Status == lockcluster.StatusGranted {
			m.waited.WithLabelValues(e.Priority.String()).Observe(max(0, e.Waited.Seconds())) // the next leader's clock may be behind
		}
	}
}

func (m *metrics) observeStore(op storage.Op, d time.Duration) {
	if o := m.storeOps[op]; o != nil { // a snapshot is many small buffered writes
		o.Observe(d.Seconds())
	}
}

// observeRaft copies raft's numbers into the gauges.
func (m *metrics) observeRaft(n *Node) {
	leads := 0.0
	if n.raft.State() == raft.Leader {
		leads = 1
	}
	applied, _ := n.machine.position()
	m.isLeader.Set(leads)
	m.term.Set(float64(n.raft.CurrentTerm()))
	m.commit.Set(float64(n.raft.CommitIndex()))
	m.applied.Set(float64(applied))
	m.snapshotAge.Set(float64(applied - min(applied, n.disk.SnapshotIndex())))
}

func (m *metrics) close() {
	if m.registerer != nil {
		m.registerer.Unregister(m.registry)
	}
}
