package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The request of a killed "locks acquire --wait" leaves the queue. That of a running one, which
// began earlier and so has outlived the same time limit, stays and gets the lock.
func TestKilledWaiterLeavesTheQueue(t *testing.T) {
	testutil.Long(t)
	const key = "acme/infra/./default/"
	d := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1))
	d.do(t, "cluster", "feature", "enable", "priority-queuing").want(t, 0, "")
	d.do(t, "locks", "acquire", key, "--pull=1").want(t, 0, "acquired")
	queued := func(user string) bool { return strings.Contains(d.do(t, "locks", "queue", key).stdout, user) }
	wait := func(user string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), binary, "locks", "acquire", key, "--wait", "--owner", user, "--user", user, "--endpoints", d.endpoints())
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		testutil.WaitFor(t, startTimeout, func() bool { return queued(user) })
		return cmd
	}
	running, killed := wait("running"), wait("killed")
	_ = killed.Process.Kill()
	_ = killed.Wait()

	testutil.WaitFor(t, startTimeout, func() bool { return !queued("killed") })
	d.do(t, "locks", "release", key, "--pull=1").want(t, 0, "released")
	if err := running.Wait(); err != nil {
		t.Fatalf("the running waiter did not get the lock: %v", err)
	}
}
