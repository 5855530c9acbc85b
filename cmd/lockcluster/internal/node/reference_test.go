package node

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/manual"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
)

const metricsIntro = `# Node metrics

Each node serves these at ` + "`/metrics`" + ` on its HTTP port, with the standard Go and process metrics.
The audit metric needs a cluster key, and the certificate metric your own certificate.
See also [monitoring](../operations/monitoring.md) and the [agent's metrics](agent-metrics.md).

`

func TestReferenceOfMetrics(t *testing.T) {
	settings := nodeSettings(t)
	settings.ClusterKeyFile = filepath.Join(t.TempDir(), "cluster.key")
	if err := os.WriteFile(settings.ClusterKeyFile, []byte(auth.NewKey().Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := settings.Complete(); err != nil {
		t.Fatal(err)
	}
	s := &settingSite{t: t, run: startRunner(t, settings)}
	s.run.registry.MustRegister(rpc.NewCertificateExpiry(time.Now))
	testutil.WaitFor(t, 30*time.Second, func() error { return s.try("enhanced-locking.priority-queue", "true") })
	held := s.acquire("default")
	if res := s.do(s.wait(held, "waiter")); res.Status != lockcluster.StatusWaiting {
		t.Fatalf("wait: %s %s", res.Status, res.Text)
	}
	var table string
	testutil.WaitFor(t, 30*time.Second, func() error {
		view, err := s.run.locks().View(t.Context())
		if err != nil {
			return err
		}
		s.run.migration.locks.Read(view)
		table, err = manual.MetricsTable(s.run.registry)
		return err
	})
	manual.CheckReference(t, "node-metrics.md", metricsIntro+table)
}
