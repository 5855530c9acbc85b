package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The configuration blocks of the enhanced locking proposal start a node as they stand, and
// mean what they say: by default Atlantis's own store stays in charge.
func TestBlocksOfTheProposal(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for _, c := range []struct{ name, block, mode string }{
		{"default", "enhanced-locking:\n  enabled: false\n  backend: boltdb\n  compatibility-mode: true\n", "mode legacy · active system legacy"},
		{"shadow", "enhanced-locking:\n  migration:\n    mode: \"shadow\"\n    validation-enabled: true\n    comparison-logging: true\n    traffic-percentage: 0\n", "mode shadow · active system legacy"},
		{"gradual", "enhanced-locking:\n  migration:\n    mode: \"gradual\"\n    traffic-percentage: 10\n    canary-criteria:\n      - project-name: \"test-project\"\n      - workspace: \"staging\"\n", "mode gradual · active system by key"},
		{"blue-green", "enhanced-locking:\n  migration:\n    mode: \"blue-green\"\n    active-system: legacy\n    health-check-enabled: true\n    automatic-rollback: true\n    rollback-threshold: 0.05\n", "mode blue-green · active system legacy"},
	} {
		dir := t.TempDir()
		config, file := filepath.Join(dir, "node.yaml"), filepath.Join(dir, "atlantis.db")
		if err := os.WriteFile(config, []byte("locks:\n  timeout: 30s\n  retries: 3\n"+c.block), 0o600); err != nil {
			t.Fatal(err)
		}
		copyFile(t, filepath.Join(fixtures, "atlantis-0.47.1.db"), file)
		s := startServer(t, append(serverArguments(t, filepath.Join(dir, "n1")), "--config", config, "--legacy-boltdb", file)...)
		testutil.WaitFor(t, startTimeout, func() bool {
			return strings.Contains(lockclusterCommand(t, "migration", "status", "--endpoints", s.grpc).stdout, c.mode)
		})
		lockclusterCommand(t, "locks", "get", "Big-Co/mono.repo/./prod/", "--endpoints", s.grpc).want(t, 0, "Big-Co/mono.repo")
		s.stop(t, os.Interrupt)
	}

	// Without Atlantis's store nobody gets a lock that Atlantis does not know of.
	config := filepath.Join(t.TempDir(), "node.yaml")
	if err := os.WriteFile(config, []byte("enhanced-locking: {enabled: false, backend: boltdb, compatibility-mode: true}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	arguments := serverArguments(t, filepath.Join(t.TempDir(), "n1"))
	s := startServer(t, append(arguments, "--config", config)...)
	s.waitServing(t)
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).want(t, 1, "Atlantis has to keep its locks itself")
	s.stop(t, os.Interrupt)
	// The cluster has the setting, so a node without it grants nothing either, from its start.
	s = startServer(t, arguments...)
	testutil.WaitFor(t, startTimeout, func() bool {
		a := lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc)
		if a.code == 0 {
			t.Fatalf("granted after a restart: %s", a)
		}
		return strings.Contains(a.stderr, "Atlantis has to keep its locks itself")
	})
	lockclusterCommand(t, "cluster", "status", "--endpoints", s.grpc).want(t, 0, "mode disabled")
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).want(t, 1, "Atlantis has to keep its locks itself")
	lockclusterCommand(t, "config", "set", "enhanced-locking.enabled=true", "--endpoints", s.grpc).want(t, 0, "mode enhanced")
	testutil.WaitFor(t, startTimeout, func() bool {
		return lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).code == 0
	})
	// What a node's file says later does nothing, and is not shown as if it did.
	if err := os.WriteFile(config, []byte("locks: {timeout: 7m}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if a := lockclusterCommand(t, "config", "mapping", "--config", config, "--endpoints", s.grpc).want(t, 0, "locks.timeout"); strings.Contains(a.stdout, "7m") {
		t.Errorf("the cluster has another timeout: %s", a)
	}
}
