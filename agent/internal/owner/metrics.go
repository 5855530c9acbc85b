package owner

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// Metrics are those of a [Manager].
type Metrics struct {
	factory                    promauto.Factory
	events                     *prometheus.CounterVec
	lost, interrupted, replans prometheus.Counter
	restored, copyFailures     prometheus.Counter
}

// NewMetrics registers the metrics.
func NewMetrics(registry prometheus.Registerer) *Metrics {
	f := promauto.With(registry)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: "lockcluster_agent_" + name, Help: help})
	}
	m := &Metrics{
		factory: f,
		events: f.NewCounterVec(prometheus.CounterOpts{
			Name: "lockcluster_agent_events_total", Help: "Webhooks that this replica removed from the inbox, by outcome.",
		}, []string{"outcome"}),
		lost:         counter("plans_lost_total", "Takeovers that had to discard the plans of a pull request."),
		interrupted:  counter("applies_interrupted_total", "Takeovers that found an apply with an unknown outcome."),
		restored:     counter("plans_restored_total", "Takeovers that restored the plans of a pull request from an archive."),
		copyFailures: counter("plan_copy_failures_total", "Failed attempts to copy the plans of a pull request to another replica."),
		replans:      counter("replans_total", "Commands that the agent issued by itself."),
	}
	for _, outcome := range []rules.Outcome{rules.Delivered, rules.Refused, rules.Expired, rules.Unreadable, rules.Unknown, rules.Dropped, rules.Rejected, rules.Forbidden} {
		m.events.WithLabelValues(string(outcome))
	}
	return m
}

func (m *Metrics) observe(manager *Manager) {
	gauge := func(name, help string, value func(*ledger.View) int) {
		m.factory.NewGaugeFunc(prometheus.GaugeOpts{Name: "lockcluster_agent_" + name, Help: help}, func() (n float64) {
			manager.Mirror.Read(func(v *ledger.View) { n = float64(value(v)) })
			return n
		})
	}
	gauge("pulls", "Pull requests that this replica owns.", func(v *ledger.View) int { return v.Load()[manager.Self.Name] })
	gauge("archive_bytes", "Size of the plan archives on this replica.", func(*ledger.View) int { return int(manager.Carrier.Used()) })
	gauge("disk_shortage", "Space in the data and plan directories. 0: enough; 1: little; 2: full or not writable.", func(v *ledger.View) int {
		return int(v.Replicas[manager.Self.Name].Shortage)
	})
	gauge("unexplained_command_seconds", "Longest time for which a command has shown no sign of life, without proof of its end.", func(*ledger.View) (n int) {
		manager.atlantis.record(func(c *rules.Census) { n = int(c.Unexplained().Seconds()) })
		return n
	})
	gauge("replicas", "Running replicas. Every agent reports the same number.", func(v *ledger.View) int { return len(v.Replicas) })
	gauge("inbox_entries", "Webhooks and orders that wait for their owner. Every agent reports the same number.", (*ledger.View).Pending)
}
