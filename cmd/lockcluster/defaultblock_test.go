package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

const enabledBlock = `locks:
  timeout: 30s
  retries: 3
enhanced-locking:
  enabled: true
  backend: boltdb
  compatibility-mode: true
  priority-queue: false
  deadlock-detection: false
  retries: false
  metrics: true
  migration:
    validation-mode: false
    traffic-percentage: 0
    fallback-enabled: true
`

func writeEnabledBlock(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "node.yaml")
	if err := os.WriteFile(file, []byte(enabledBlock), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// at returns a function that runs a command line against the node.
func (s *serverRun) at(t *testing.T) func(line string) answer {
	t.Helper()
	return func(line string) answer {
		a := lockclusterCommand(t, append(strings.Fields(line), "--endpoints", s.grpc)...)
		t.Logf("lockcluster %s: %s", line, a)
		return a
	}
}

// The default block with enabled: true serves locks, and enhanced-locking.retries takes effect.
func TestEnabledBlockAloneWithRetries(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	s := startServer(t, "server", "--node-id", "n1", "--data-dir", t.TempDir(), "--config", writeEnabledBlock(t),
		"--grpc-addr", testutil.FreeAddr(t), "--http-addr", testutil.FreeAddr(t), "--resp-addr", testutil.FreeAddr(t))
	s.waitServing(t)
	run := s.at(t)
	run("locks acquire "+key+" --pull 1").want(t, 0, key)
	run("config set enhanced-locking.retries=true locks.retries=1").want(t, 0, "true")
	start := time.Now()
	run("locks acquire "+key+" --pull 2").want(t, 3, "#1")
	if took := time.Since(start); took < 900*time.Millisecond {
		t.Errorf("refused after %s, without the pause before a retry", took)
	}

	run("config set locks.retries=10").want(t, 0, "10")
	run("locks release "+key+" --pull 1").want(t, 0, "released")
	run("locks acquire "+key+" --owner ci --ttl 2s").want(t, 0, key)
	run("locks acquire "+key+" --pull 2 --timeout 1m").want(t, 0, key)
}

// Beside Atlantis's file the same block leaves the locks there, and the running node can be checked.
func TestEnabledBlockWithLegacyStore(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "atlantis.db")
	copyFile(t, filepath.Join(fixtures, "atlantis-0.47.1.db"), file)
	s := startServer(t, append(serverArguments(t, t.TempDir()), "--config", writeEnabledBlock(t), "--legacy-boltdb", file)...)
	run := s.at(t)
	testutil.WaitFor(t, startTimeout, func() bool { return strings.Contains(run("migration status").stdout, "0 % of the keys") })
	run("locks get Big-Co/mono.repo/./prod/").want(t, 0, "Big-Co/mono.repo")
	if !strings.Contains(s.log.String(), "boltdb has no effect beside a legacy system") {
		t.Errorf("the log does not name the ignored backend: %s", s.log)
	}

	run("config validate --enhanced-locking").want(t, 0, "the running configuration is valid").want(t, 0, "mode gradual")
	run("cluster switch enhanced --dry-run").want(t, 0, "rollback rehearsed").want(t, 0, "would go ahead")
	run("cluster switch enhanced --dry-run -o json").want(t, 0, `"preflight"`).want(t, 0, `"dry_run": true`)
	run("config set enhanced-locking.migration.switch-criteria.min-successful-operations=5").want(t, 0, "5")
	run("cluster switch enhanced --dry-run").want(t, 1, "PRE-FLIGHT").want(t, 1, "criteria")
}
