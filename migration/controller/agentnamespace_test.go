package controller

import (
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

// An agent namespace is written while the legacy system decides, and survives switches. Neither the
// legacy store nor an export gets its records.
func TestAgentNamespaceStaysInTheLog(t *testing.T) {
	const ns, key = lockcluster.DefaultNamespace, "github.com::bookkeeping/app::7" // a key that both would accept
	s := newHeldSite(t, lockcluster.ModeLegacy)
	s.want("n2", lockcluster.PutDocument{Namespace: lockcluster.AgentNamespace(ns), Key: key, Value: []byte("{}")}, lockcluster.StatusStored)
	check := func(when string) {
		t.Helper()
		_, leader := s.leader()
		var stored bool
		err := s.Node(s.Leader()).Read(t.Context(), func(r state.Reader, _ uint64) {
			stored = state.GetDocument(r, lockcluster.AgentNamespace(ns), key) != nil
		})
		if err != nil || !stored {
			t.Errorf("%s: the replicated state lacks the record: %v", when, err)
		}
		keys, err := s.raw.Keys(t.Context(), "*").Result()
		if err != nil || len(keys) == 0 || slices.ContainsFunc(keys, func(k string) bool { return strings.Contains(k, "bookkeeping") }) {
			t.Errorf("%s: the Redis has %q: %v", when, keys, err)
		}
		view, err := leader.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		plan, err := migration.PlanExport(view, ns)
		if err != nil || len(plan.Records) != 1 || len(plan.Skipped)+len(plan.Elsewhere) != 0 {
			t.Errorf("%s: the export is %+v, want the lock alone: %v", when, plan, err)
		}
	}
	check("in mode legacy")
	s.mustMode(lockcluster.ModeBlueGreen, nil)
	for _, system := range []lockcluster.System{lockcluster.SystemEnhanced, lockcluster.SystemLegacy} {
		s.mustSwitch(system)
		check("after the switch to " + system.String())
	}
}
