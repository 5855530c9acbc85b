package agent_test

import (
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Webhooks reach the owner through any agent. When the owner dies, the other replica plans again and applies.
func TestTwoReplicas(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true}).pair()
	first := f.Open("a")
	first.Expect("Plan made")
	owner, other := f.sides(first)
	second := f.Open("a")
	second.Expect("locked by an unapplied plan from pull #1")
	f.await(second, other.Name, agent.StateReady) // the least loaded replica

	owner.Kill()
	first.ExpectNotice(textReplanning, textFilesLost)
	first.Expect("Plan made")
	first.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.ExpectApplied(first.Change("a"))

	first.Close().Expect("Locks and plans deleted")
	second.Comment("atlantis plan").Expect("Plan made")
	second.Comment("atlantis unlock").Expect("have been unlocked")
	testutil.WaitFor(t, patience, func() bool {
		pulls, err := f.pulls()
		locks, _ := other.Locks()
		return err == nil && len(pulls) == 1 && len(locks) == 0
	})
}
