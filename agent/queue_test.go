package agent_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// queueFleet has priority-queuing on, and no other feature. It runs Terraform only at full size.
func queueFleet(t testing.TB, opts atlantistest.Options) *fleet {
	t.Helper()
	opts.RunSteps = !opts.StandIn && os.Getenv("LOCKCLUSTER_FULL") == ""
	f := newFleet(t, opts)
	f.run("cluster", "feature", "enable", "priority-queuing")
	return f
}

// expectTurn waits for a successful plan, and checks that the pull request then holds exactly these locks of all.
func (f *fleet) expectTurn(p *atlantistest.Pull, projects ...string) {
	f.t.Helper()
	if reply := p.Expect("Ran Plan"); strings.Contains(reply, "Plan Error") || strings.Contains(reply, "Plan Failed") {
		f.t.Fatalf("#%d was not planned:\n%s", p.Number, reply)
	}
	f.expectHolder(p, projects...)
}

// expectHandoff is [fleet.expectTurn] for a waiter, whose plan is announced.
func (f *fleet) expectHandoff(p *atlantistest.Pull, projects ...string) {
	f.t.Helper()
	p.ExpectNotice(textTurn)
	f.expectTurn(p, projects...)
}

func (f *fleet) expectHolder(p *atlantistest.Pull, projects ...string) {
	f.t.Helper()
	locks, err := f.replica(f.await(p, "", agent.StateReady).Owner).Locks()
	for _, project := range projects {
		if !slices.Contains(locks, fmt.Sprintf("%s#%d", project, p.Number)) {
			f.t.Fatalf("#%d does not hold %s: %q (error: %v)", p.Number, project, locks, err)
		}
	}
}

func position(n int) string { return fmt.Sprintf("queued at position %d", n) }

func TestQueuePlansEachInTurn(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{}).pair()
	pulls := []*atlantistest.Pull{f.Open("a")}
	f.expectTurn(pulls[0], "a")
	for n := 1; n < 10; n++ {
		pulls = append(pulls, f.Open("a"))
		pulls[n].Expect("held by pull request #1", position(n))
	}
	if status, page := call(t, http.MethodGet, f.replica("a").URL+"/lock?id=acme%252Finfra%252Fa%252Fdefault%252F", nil, ""); status != http.StatusOK {
		t.Errorf("the lock's page: %d %s", status, page)
	}
	f.expectTurn(pulls[0].Comment("atlantis plan"), "a") // the holder keeps its lock
	f.expectTurn(pulls[0].Push("a"), "a")
	pulls[1].Push("a").Expect(position(1)) // a waiter keeps its place
	pulls[2].Close()
	pulls[3].Comment("atlantis unlock").Expect("unlocked")
	f.awaitPull(pulls[4], func(got agent.Pull) bool { return len(got.Waits) == 1 && got.Waits[0].Position == 2 })

	pulls[0].Close()
	f.expectHandoff(pulls[1], "a")
	if plans := f.Ran(atlantistest.Plan); plans[len(plans)-1] != pulls[1].Change("a") {
		t.Fatalf("planned %q, want %s last", plans, pulls[1].Change("a"))
	}
	owner, _ := f.sides(pulls[1])
	owner.Kill() // it has the holder and some waiters
	pulls[1].ExpectNotice(textReplanning)
	f.expectTurn(pulls[1], "a")
	pulls[1].Comment("atlantis unlock")
	for _, pull := range pulls[4:] {
		f.expectHandoff(pull, "a")
		pull.Close()
	}
	f.expectPlanCount(3 + 2 + 6)
}

// Labels and an operator reorder the queue, and a plan that fails passes the lock on.
func TestQueuePriorities(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{Files: fakeforge.Files{"atlantis.yaml": `version: 3
projects: [{dir: a, workflow: w}]
workflows: {w: {plan: {steps: [{run: '[ "$PULL_NUM" != 4 ] && rig-step plan'}]}}}
`}})
	f.start("a", "--priority-label=hotfix=high")
	holder := f.Open("a")
	f.expectTurn(holder, "a")
	var waiters []*atlantistest.Pull
	for n := range 3 {
		waiters = append(waiters, f.Open("a"))
		waiters[n].Expect(position(n + 1))
	}
	plain, labelled, failing := waiters[0], waiters[1], waiters[2]
	event := labelled.Forge.Comment("atlantis plan")
	event.Body = bytes.Replace(event.Body, []byte(`"issue":{`), []byte(`"issue":{"labels":[{"name":"hotfix"}],`), 1)
	f.Forge.Send(t.Context(), f.Forge.Webhook(), event)
	labelled.Expect("is queued")
	f.run("pulls", "priority", nameOf(failing), "critical")
	for n, pull := range []*atlantistest.Pull{failing, labelled, plain} {
		f.awaitPull(pull, func(got agent.Pull) bool { return len(got.Waits) == 1 && got.Waits[0].Position == n+1 })
	}

	holder.Close()
	failing.ExpectNotice(textTurn)
	failing.Expect("exit status 1")
	f.expectHandoff(labelled, "a")
	labelled.Close()
	f.expectHandoff(plain, "a")
}

// With automerge a refusal discards the other plans, so a pull request waits for all its directories together.
func TestQueueWithAutomergeAndOverlaps(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{Projects: []string{"a", "b", "c"}, Automerge: true}).pair()
	sets := [][]string{{"b"}, {"a", "b"}, {"a", "c"}, {"b", "c"}}
	pulls := []*atlantistest.Pull{f.Open("b")}
	f.expectTurn(pulls[0], "b")
	for _, set := range sets[1:] {
		pull := f.Open(set...)
		pull.Expect("is queued")
		f.awaitPull(pull, func(got agent.Pull) bool { return len(got.Waits) > 0 && got.State == agent.StateNeedsPlan })
		pulls = append(pulls, pull)
	}
	var changes []string
	for done := 0; done < len(pulls); done++ {
		next := 0
		if done > 0 { // #3 and #4 may come in either order
			testutil.WaitFor(t, patience, func() bool {
				listed, _ := f.pulls()
				i := slices.IndexFunc(listed, func(p agent.Pull) bool { return p.State == agent.StateReady && !pulls[p.Pull-1].Forge.Merged() })
				if i >= 0 {
					next = listed[i].Pull - 1
				}
				return i >= 0 && len(listed[i].Waits) == 0 && slices.Contains(f.Ran(atlantistest.Plan), pulls[next].Change(sets[next][0])) &&
					slices.Contains(f.Ran(atlantistest.Plan), pulls[next].Change(sets[next][1]))
			})
			f.expectHandoff(pulls[next], sets[next]...)
		}
		for _, project := range sets[next] {
			pulls[next].Comment("atlantis apply -d " + project).Expect("Apply complete!")
			changes = append(changes, pulls[next].Change(project))
		}
		pulls[next].ExpectMerged()
	}
	f.ExpectApplied(changes...)
}

func TestQueueReportsDeadlock(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{})
	f.run("cluster", "feature", "enable", "deadlock-detection")
	f.start("a")
	first, second := f.Open("a"), f.Open("b")
	f.expectTurn(first, "a")
	f.expectTurn(second, "b")
	first.Push("b").Expect(position(1))
	second.Push("a").Expect(position(1)) // the cycle closes when it takes b again
	second.ExpectNotice("left the queue (deadlock)", "#1", "#2")
	second.Comment("atlantis unlock")
	f.expectHandoff(first, "a", "b")
}
