package cli

import (
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/migration/controller"
)

func TestPreflight(t *testing.T) {
	check := func(s *controller.Status, settings map[string]string, want string) {
		t.Helper()
		var states []string
		for _, item := range preflight(s, settings) {
			states = append(states, item.State)
		}
		if got := strings.Join(states, " "); got != want {
			t.Errorf("got %s, want %s: %v", got, want, preflight(s, settings))
		}
	}
	s := &controller.Status{
		Legacy:   controller.LegacyStatus{Kind: "boltdb"},
		Switches: []controller.Change{{From: "blue-green enhanced", To: "blue-green legacy", Error: "refused"}},
	}
	check(s, map[string]string{
		"enhanced-locking.priority-queue": "true", "enhanced-locking.metrics": "false", "enhanced-locking.migration.automatic-rollback": "true",
	}, "todo manual todo todo manual todo manual manual")

	s.Shadow.Compared, s.Switches[0].Error, s.Health = 1, "", &controller.Health{}
	s.Health.Answer.LegacyLatency.Samples, s.Health.Answer.MinSamples = 50, 50
	check(s, nil, "ok ok ok ok ok ok manual manual")
}
