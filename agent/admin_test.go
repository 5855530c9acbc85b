package agent_test

import (
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// "pulls interrupt" signals a hung plan's Terraform once, skips the remaining projects and discards the plans.
// It never touches an apply.
func TestInterruptEndsOnlyAPlan(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Projects: []string{"a", "b", "c", "d"}})
	f.start("a")
	hung, unrelated := f.Hold(atlantistest.Plan, "b"), f.Hold(atlantistest.Plan, "d")
	bystander := f.Open("d")
	unrelated.Wait()
	pull := f.Open("a", "b", "c")
	hung.Wait()
	pull.Comment("atlantis plan -d b")
	f.awaitCommands(pull, "autoplan", "plan")

	interrupted := make(chan error, 1)
	go func() { // it waits for the end of the plan
		_, err := f.nodes.Run(t.Context(), "pulls", "interrupt", nameOf(pull), "--timeout="+patience.String())
		interrupted <- err
	}()
	testutil.WaitFor(t, patience, func() bool { return len(f.Ran(atlantistest.Interrupt)) > 0 })
	unrelated.Release()
	bystander.Expect("1 to add")
	hung.Release() // Terraform has shut down
	if err := <-interrupted; err != nil {
		t.Fatal(err)
	}
	pull.SkipTo("Ran Plan for dir: `b`")
	f.awaitPull(pull, atRest)
	f.expectRan(atlantistest.Plan, bystander.Change("d"), pull.Change("a"), pull.Change("b"), pull.Change("b"))
	f.expectCommandFailure("refused", "pulls", "interrupt", nameOf(pull))
	f.expectNoApply(pull, "a")

	applying := f.Hold(atlantistest.Apply, "b")
	pull.Comment("atlantis apply -d b")
	applying.Wait()
	f.expectCommandFailure("refused", "pulls", "interrupt", nameOf(pull))
	applying.Release()
	pull.Expect("Apply complete!")
	f.ExpectApplied(pull.Change("b"))
	f.expectRan(atlantistest.Interrupt, pull.Change("b"))
}

// An unreadable state record affects only its own pull request in "pulls list".
func TestListSurvivesAnUnreadableRecord(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true})
	f.start("a")
	damaged, intact := f.Open("a"), f.Open("b")
	damaged.Expect("1 to add")
	intact.Expect("1 to add")
	id := ledger.PullID{Host: f.await(damaged, "a", agent.StateReady).Host, Repo: atlantistest.RepoName, Number: damaged.Number}
	c, err := client.New(client.Config{Endpoints: f.nodes.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	damage := lockcluster.PutDocument{
		Namespace: lockcluster.AgentNamespace(lockcluster.DefaultNamespace), Key: "state/" + id.Key(), Value: []byte(`{"Plans":7}`),
	}
	f.awaitPull(damaged, func(got agent.Pull) bool { // repeated, because the owner may still be saving the record
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, damage); err != nil {
			t.Fatal(err)
		}
		return got.State == agent.StateNeedsPlan && strings.Contains(got.Reason, "cannot be read")
	})
	f.await(intact, "a", agent.StateReady)

	damaged.Comment("atlantis plan").Expect("1 to add")
	f.await(damaged, "a", agent.StateReady)
}
