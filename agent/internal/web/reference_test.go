package web

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/carry"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/owner"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
	"github.com/lockcluster/lockcluster/internal/manual"
)

const metricsIntro = `# Agent metrics

Each agent serves these at ` + "`/metrics`" + ` on Atlantis's port, with ` + "`lockcluster_agent_process_*`" + ` for its CPU, memory and file descriptors.
[High availability](../HIGH-AVAILABILITY.md#metrics) lists the label values. See also the [nodes' metrics](node-metrics.md).

`

func TestReferenceOfMetrics(t *testing.T) {
	registry, mirror := prometheus.NewRegistry(), ledger.NewMirror()
	manager := owner.New(owner.Config{
		Store: &ledger.Store{}, Mirror: mirror, Metrics: owner.NewMetrics(registry), VCS: vcs.New(vcs.Config{}, registry),
		Carrier: carry.New(&archive.Store{}, ledger.Replica{}, mirror, &peer.Network{}),
	})
	New(Config{Manager: manager, Atlantis: &child.Client{}, Registry: registry}).webhooks.WithLabelValues("stored")
	table, err := manual.MetricsTable(registry)
	if err != nil {
		t.Fatal(err)
	}
	manual.CheckReference(t, "agent-metrics.md", metricsIntro+table)
}
