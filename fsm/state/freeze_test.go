package state_test

import (
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

func freeze() lockcluster.SetMaintenance {
	return lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: "default", Workspace: "prod", Actor: "ops", Reason: "year end", Freeze: true}}
}

func freezeRecords(t *testing.T) *state.Mem {
	t.Helper()
	r := newKeepRig(t)
	r.want(lockcluster.StatusApplied, freeze())
	return r.mem
}

func TestFreezeIsListedAndNeedsLevelReplicas(t *testing.T) {
	listed := false
	state.Maintenances(freezeRecords(t).View(), "default", func(m *lockcluster.Maintenance) bool {
		listed = m.Freeze
		return true
	})
	if level := command.LevelOf(freeze()); !listed || level != command.LevelReplicas {
		t.Errorf("listed as a freeze: %t; level %d", listed, level)
	}
}
