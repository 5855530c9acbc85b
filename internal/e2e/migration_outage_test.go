package e2e

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Requests that fail while there is no quorum cause a rollback afterwards, whichever node is elected.
func TestRollbackAfterLostQuorum(t *testing.T) {
	testutil.Long(t)
	r := startLegacyCluster(t, "redis", "")
	r.set(t, map[string]string{"automatic-rollback": "true", "rollback-check-interval": checkEvery.String()})
	r.switchTo(t, "enhanced")
	<-time.After(slotWidth + 2*checkEvery)
	leader := r.Leader(t)
	if !r.load(t, leader, "acme/outage", 41) {
		t.Fatal("a lock was not granted")
	}
	c := r.dial(t, leader.GRPC)
	signalFollowers := func(sig syscall.Signal) {
		for _, n := range r.All {
			if n != leader {
				n.Signal(sig)
			}
		}
	}
	signalFollowers(syscall.SIGSTOP)
	defer signalFollowers(syscall.SIGCONT)
	testutil.WaitFor(t, time.Minute, func() bool { return strings.Contains(leader.metrics(t), "\nlockcluster_raft_is_leader 0") })
	testutil.WaitFor(t, time.Minute, func() bool {
		var wg sync.WaitGroup
		for i := range 80 {
			wg.Go(func() { r.failsSoon(c, i) })
		}
		wg.Wait()
		var failed int
		_, rest, _ := strings.Cut(leader.metrics(t), "\n"+`atlantis_lock_errors_total{mode="enhanced"} `)
		_, err := fmt.Sscan(rest, &failed)
		return err == nil && failed >= 80
	})
	signalFollowers(syscall.SIGCONT)
	testutil.WaitFor(t, 40*time.Second, func() bool { return r.rollbacks(t) > 0 })
}
