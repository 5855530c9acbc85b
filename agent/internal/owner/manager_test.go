package owner

import (
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

func TestRestartedOwnerKeepsItsPullsDuringAShortage(t *testing.T) {
	id := ledger.PullID{Host: "forge.example", Repo: "acme/infra", Number: 1}
	replicas := map[string]ledger.Replica{"a": {Name: "a", Boot: "A2", Shortage: space.Low}, "b": {Name: "b", Boot: "B"}}
	for former, want := range map[ledger.Owner]string{{Name: "a", Boot: "A1"}: "a", {Name: "a"}: "b", {}: "b"} {
		for name, self := range replicas {
			m := &Manager{Config: Config{Self: self}}
			mine, _ := m.share(&ledger.View{Replicas: replicas, Owners: map[ledger.PullID]ledger.Owner{id: former}}, nil)
			if (len(mine) == 1) != (name == want) {
				t.Errorf("after %+v, %s claims %v; want %s to claim it", former, name, mine, want)
			}
		}
	}
}
