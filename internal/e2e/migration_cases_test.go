package e2e

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// While no majority of the cluster answers, nobody is told that the legacy system has given him a lock: another
// leader may go on without that system. When the majority is back, who asks again gets it, and both systems are equal.
func TestShadowWithoutAMajority(t *testing.T) {
	testutil.Long(t)
	onBoth(t, func(t *testing.T, kind string) {
		r := startLegacyCluster(t, kind, "")
		r.mode(t, "shadow")
		leader := r.Leader(t)
		if kind == kindBolt {
			leader = r.leadAt(t, legacyHost) // the file is beside the leader: nothing else is needed for a decision
		}
		c := r.dial(t, leader.GRPC)
		if _, _, err := c.GetLock(t.Context(), lockcluster.DefaultNamespace, "acme/a/b/c/"); err != nil { // connected
			t.Fatal(err)
		}
		acquire := func(ctx context.Context, i int) (lockcluster.Result, error) {
			key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/down", Path: fmt.Sprintf("d%d", i), Workspace: "default"}
			return c.Do(ctx, lockcluster.RequestID{}, acquireRequest(key, 1))
		}
		const requests = 3
		var followers []*Node
		for _, n := range r.All {
			if n != leader {
				n.Signal(syscall.SIGSTOP)
				followers = append(followers, n)
			}
		}
		for i := range requests {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			if res, err := acquire(ctx, i); err == nil {
				t.Errorf("request %d was answered %s", i, res.Status)
			}
			cancel()
		}
		for _, n := range followers {
			n.Signal(syscall.SIGCONT)
		}
		r.WaitServing(t)
		for i := range requests {
			testutil.WaitFor(t, time.Minute, func() error {
				res, err := acquire(t.Context(), i)
				if err == nil && !res.Status.Done() {
					t.Errorf("request %d again: %s", i, res.Status)
				}
				return err
			})
		}
		if s := r.settleShadow(t); s.Shadow.Compared+s.Shadow.Skipped != s.Shadow.Operations || s.Shadow.Total > 0 {
			t.Errorf("%+v", s.Shadow)
		}
		r.settleMirror(t)
		for _, d := range differences("the legacy store", r.readLegacy(t), "the enhanced store", r.readEnhanced(t)) {
			t.Error(d)
		}
	})
}

// leadAt has that node lead.
func (r *legacyCluster) leadAt(t testing.TB, id string) (leader *Node) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		if leader = r.Leader(t); leader.ID == id {
			return nil
		}
		_, err := r.Run(t.Context(), "cluster", "transfer-leader", id)
		return fmt.Errorf("%s leads: %w", leader.ID, err)
	})
	return leader
}
