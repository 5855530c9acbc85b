package controller

import (
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// newSiteWithoutStore starts a new cluster in which n2 has these settings, n3 has unrelated ones and no node
// has a legacy store. It checks that every node refuses a lock and says why.
func newSiteWithoutStore(t *testing.T, settings map[string]string, mode string) *site {
	t.Helper()
	s := newSite(t, map[string]func(*Config){
		"n1": func(cfg *Config) { cfg.Attached = nil },
		"n2": func(cfg *Config) { cfg.Settings = settings },
		"n3": func(cfg *Config) { cfg.Settings = map[string]string{"locks.timeout": "60s"} },
	})
	want := "mode " + mode + " needs a legacy store"
	for _, id := range s.Running() {
		s.Eventually(id+" says why it grants nothing", func() bool {
			got := s.try(id, acquire("acme/app", 7))
			if !strings.HasPrefix(got, "error: ") {
				t.Fatalf("%s answered %s", id, got)
			}
			return strings.Contains(got, want)
		})
		if err := s.ctl(id).CheckLegacy(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("health check of %s: %v", id, err)
		}
	}
	return s
}

// A new cluster whose mode needs a legacy store grants nothing while no node has one.
func TestStartModeWithoutStoreGrantsNothing(t *testing.T) {
	testutil.Long(t)
	const prefix = "enhanced-locking."
	for _, c := range []struct {
		mode     string
		settings map[string]string
	}{
		{"legacy", map[string]string{prefix + "migration.mode": "legacy"}},
		{"gradual", map[string]string{prefix + "enabled": "true", prefix + "migration.traffic-percentage": "10"}},
		{"blue-green", toEnhanced},
		{"shadow", map[string]string{prefix + "enabled": "false", prefix + "migration.mode": "shadow"}},
	} {
		t.Run(c.mode, func(t *testing.T) { newSiteWithoutStore(t, c.settings, c.mode) })
	}
}

// Such a cluster starts to serve when a node is restarted with the store, or without the mode.
func TestStartModeWithoutStoreIsFixedByARestart(t *testing.T) {
	testutil.Long(t)
	shadow := map[string]string{"enhanced-locking.migration.mode": "shadow"}
	t.Run("with the store", func(t *testing.T) {
		s := newSiteWithoutStore(t, shadow, "shadow")
		s.restart("n2", func(cfg *Config) { cfg.Attached, cfg.Settings = s.bolt(s.file), shadow })
		s.inMode(lockcluster.ModeShadow)
		s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	})
	t.Run("without the mode", func(t *testing.T) {
		s := newSiteWithoutStore(t, shadow, "shadow")
		s.restart("n2", func(cfg *Config) { cfg.Settings = nil })
		s.Eventually("the cluster is founded", s.ctl("n2").isFounded)
		s.inMode(lockcluster.ModeEnhanced)
		s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	})
}
