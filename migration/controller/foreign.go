package controller

import (
	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/foreign"
)

// withoutForeign returns r without the copies of other programs' keys that an earlier release
// made. A legacy Redis neither accepts nor lists them, so they are no difference between the systems.
func withoutForeign(r state.Reader, m *lockcluster.Migration) state.Reader {
	if m.Legacy != KindRedis {
		return r
	}
	var copies []lockcluster.RecordRef
	state.Keys(r, m.Namespace, lockcluster.RecordDocument, "", func(key string) bool {
		if foreign.Is(*state.GetDocument(r, m.Namespace, key)) {
			copies = append(copies, lockcluster.RecordRef{Namespace: m.Namespace, Kind: lockcluster.RecordDocument, Key: key})
		}
		return true
	})
	if len(copies) == 0 {
		return r
	}
	rest := state.NewOverlay(r)
	a := state.Begin(rest, state.Env{System: lockcluster.SystemLegacy})
	for i := range copies {
		a.Apply(lockcluster.Mirror{Namespace: m.Namespace, Deletes: copies[i : i+1]})
	}
	a.End()
	return rest
}
