package rules

import (
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// Seals and disk marks of released agents stay valid.
func TestMarkIsStable(t *testing.T) {
	status := ledger.Status{Revision: 7, Locks: []lockcluster.Lock{{Token: lockcluster.Token{Epoch: 1, Counter: 5}}}}
	if got, want := MarkOf(&ledger.State{Generation: "G"}, status), "752c0d243720b86aa11f74f762522ec5"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
