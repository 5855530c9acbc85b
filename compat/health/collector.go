package health

import (
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
)

// Figures are the operations that one node has decided since it started.
type Figures struct {
	Start   time.Time // of the node's recorder: it tells a restarted node from the one before
	Systems map[lockcluster.System]SystemFigures
}

// SystemFigures are the operations of one system.
type SystemFigures struct {
	Operations map[string]OperationTotals
	Errors     uint64
	Micros     int64            // their durations together
	Durations  map[int32]uint32 // operations by bucket; a count wraps around
}

// Figures returns what r has observed since it was made.
func (r *Recorder) Figures() Figures {
	f := Figures{Start: r.start.Round(0), Systems: map[lockcluster.System]SystemFigures{}}
	for _, s := range []lockcluster.System{lockcluster.SystemEnhanced, lockcluster.SystemLegacy} {
		all := &r.of(s).all
		one := SystemFigures{Operations: r.Totals(s), Errors: all.errors.Load(), Micros: all.sum.Load(), Durations: map[int32]uint32{}}
		for i := range all.counts {
			if n := all.counts[i].Load(); n > 0 {
				one.Durations[int32(i)] = n // there are few buckets
			}
		}
		if len(one.Durations) > 0 {
			f.Systems[s] = one
		}
	}
	return f
}

// Collector adds up the figures that the nodes of a cluster report. Each report
// has everything since its node started, so that one that is lost or repeated
// falsifies nothing. It is safe for concurrent use.
type Collector struct {
	window *Recorder

	mu    sync.Mutex            // guards nodes
	nodes map[string]nodeReport // the latest of each
}

type nodeReport struct {
	Figures
	at time.Time
}

// reportGap is the longest time between two reports of a node whose difference counts as
// recent. Nodes report to the leader alone: one that leads again has old reports.
const reportGap = 15 * time.Second

// NewCollector returns a collector without figures.
func NewCollector() (*Collector, error) {
	window, err := NewRecorder(nil)
	return &Collector{window: window, nodes: map[string]nodeReport{}}, err
}

// Collect takes over the figures of a node. The window gets what has happened
// since the node's report before; the first report, and one after a long time, only count in
// the totals, because nobody knows when their operations were. A report that is older than
// the node's latest adds nothing, but the next one counts even after a long time.
func (c *Collector) Collect(node string, now Figures) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.nodes[node]
	if now.precedes(before.Figures) {
		now = before.Figures
	}
	c.nodes[node] = nodeReport{now, time.Now()}
	if time.Since(before.at) > reportGap {
		return
	}
	if !before.Start.Equal(now.Start) {
		before = nodeReport{}
	}
	for s, figures := range now.Systems {
		if of := c.window.of(s); of != nil {
			of.slot(c.window.slotNow()).add(figures, before.Systems[s])
		}
	}
}

// precedes reports whether f was taken before later, from the same recorder.
func (f Figures) precedes(later Figures) bool {
	if !f.Start.Equal(later.Start) {
		return false
	}
	for s, l := range later.Systems {
		one := f.Systems[s]
		if one.Errors < l.Errors || one.Micros < l.Micros {
			return true
		}
		for op, n := range l.Operations {
			if one.Operations[op].Count < n.Count {
				return true
			}
		}
	}
	return false
}

// add adds the operations between two reports.
func (s *slot) add(now, before SystemFigures) {
	for i, n := range now.Durations {
		if i >= 0 && int(i) < buckets {
			s.counts[i].Add(n - before.Durations[i])
		}
	}
	s.errors.Add(now.Errors - before.Errors)
	s.sum.Add(now.Micros - before.Micros)
}

// Window is [Recorder.Window] for the whole cluster.
func (c *Collector) Window(s lockcluster.System, length time.Duration) Window {
	return c.window.Window(s, length)
}

// Totals returns what system s did on all nodes since each has started.
func (c *Collector) Totals(s lockcluster.System) map[string]OperationTotals {
	c.mu.Lock()
	defer c.mu.Unlock()
	totals := map[string]OperationTotals{}
	for _, figures := range c.nodes {
		for op, n := range figures.Systems[s].Operations {
			sum := totals[op]
			totals[op] = OperationTotals{Count: sum.Count + n.Count, Errors: sum.Errors + n.Errors}
		}
	}
	return totals
}
