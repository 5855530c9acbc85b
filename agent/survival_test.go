package agent_test

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// survivalAge is the time after the end of a plan from which it must survive its replica.
const survivalAge = 20 * time.Second

// Plans survive the loss of a busy replica and its disk, also after policy checks, second pushes and partial applies.
// LOCKCLUSTER_AGENT_PULLS sets the size. LOCKCLUSTER_FULL selects Terraform, and kills after survivalAge at the
// latest; otherwise the test waits for the copies, so that a loaded machine passes.
func TestEveryEndedPlanSurvives(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	full, count := os.Getenv("LOCKCLUSTER_FULL") != "", sizeFrom(t, "LOCKCLUSTER_AGENT_PULLS", 4)
	projects := numbered(2 * count)
	f := newFleet(t, atlantistest.Options{
		Projects: projects, StandIn: !full, PolicyChecks: true, HookDelay: 500 * time.Millisecond,
	}).onEqualPaths()
	f.agentFlags = append(f.agentFlags, "--grace=8s")
	f.pair()

	type history struct {
		*atlantistest.Pull
		projects        []string
		pushed, partial bool
	}
	pulls, owned := make([]*history, count), map[string]int{}
	for i := range pulls {
		pulls[i] = &history{projects: projects[2*i : 2*i+2]}
	}
	planned := func(p *history) {
		p.Expect("Ran Plan for 2 projects", "1 to add")
		p.Expect("Ran Policy Check")
	}
	const users = 4 // at work at the same time
	for batch := range slices.Chunk(pulls, users) {
		for _, p := range batch {
			p.Pull = f.Open(p.projects...)
		}
		for _, p := range batch {
			planned(p)
			owner := f.await(p.Pull, "", agent.StateReady).Owner
			p.pushed, p.partial = owned[owner]%4 < 2, owned[owner]%2 == 0 // the same mix on each replica
			owned[owner]++
		}
		for _, p := range batch {
			if p.pushed {
				p.Push(p.projects...)
			}
		}
		for _, p := range batch {
			if p.pushed {
				planned(p)
			}
		}
		for _, p := range batch {
			if p.partial {
				p.Comment("atlantis apply -d " + p.projects[0]).Expect("Apply complete!")
			}
		}
	}
	ended, plans := time.Now(), len(f.Ran(atlantistest.Plan))
	testutil.WaitFor(t, patience, func() bool {
		listed, _ := f.pulls()
		listed = slices.DeleteFunc(listed, func(p agent.Pull) bool { return p.State != agent.StateReady || p.PlanCopies == 0 })
		return len(listed) == count || full && time.Since(ended) >= survivalAge
	})

	victim, survivor := f.replica("a"), f.replica("b")
	if owned["b"] > owned["a"] {
		victim, survivor = survivor, victim
	}
	victim.Kill()
	t.Logf("killed the owner of %d of %d pull requests %.1f s after the last command", owned[victim.Name], count, time.Since(ended).Seconds())
	if err := os.RemoveAll(f.DataDir(victim.Name)); err != nil {
		t.Fatal(err)
	}
	f.SendTo(survivor.URL)
	var changes []string
	for batch := range slices.Chunk(pulls, users) {
		for _, p := range batch {
			p.Comment("atlantis apply")
		}
		for _, p := range batch {
			p.Expect("Apply complete!")
			changes = append(changes, p.Change(p.projects[0]), p.Change(p.projects[1]))
		}
	}
	slices.Sort(changes)
	if applied := slices.Sorted(slices.Values(f.Ran(atlantistest.Apply))); !slices.Equal(applied, changes) {
		t.Fatalf("applied %q, want %q", applied, changes)
	}
	f.expectPlanCount(plans)
	t.Logf("%d projects applied once each, without a new plan; %s", len(changes), loadAverage())
}
