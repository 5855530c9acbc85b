package backends_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/backends/backendtest"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// enhancedSystem is a node of an enhanced lock system in the form of a legacy one. It has none
// of the methods that are for a store.
type enhancedSystem struct {
	backends.Backend
	node backendtest.Node
}

func (r enhancedSystem) Do(ctx context.Context, _ backends.Fence, _ time.Time, req lockcluster.Request) (lockcluster.Result, error) {
	return r.node.Do(ctx, lockcluster.RequestID{}, req)
}

func (r enhancedSystem) Read(ctx context.Context, f func(r state.Reader), _ ...lockcluster.RecordRef) error {
	return r.node.Read(ctx, func(s state.Reader, _ uint64) { f(s) })
}

func (r enhancedSystem) View(ctx context.Context) (*state.View, error) { return r.node.View(ctx) }

// TestRaft: the cluster keeps to the same suites as the other systems, on the
// leader and through a follower.
func TestRaft(t *testing.T) {
	c := clustertest.Start(t, clustertest.Options{})
	leader := c.Leader()
	n := 0
	for name, id := range map[string]string{"Leader": leader, "Follower": c.Followers()[0]} {
		t.Run(name, func(t *testing.T) {
			backendtest.Run(t, func(*testing.T) backendtest.Harness {
				n++
				return backendtest.Harness{Backend: enhancedSystem{node: c.Node(id)}, Namespace: fmt.Sprintf("ns%d", n)}
			})
			backendtest.RunEnhanced(t, func(*testing.T) backendtest.Enhanced {
				n++
				return backendtest.Enhanced{Node: c.Node(id), Namespace: fmt.Sprintf("ns%d", n)}
			})
		})
	}
}
