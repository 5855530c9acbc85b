package agent_test

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The tests in this file need the agent to find the end of a command while its Atlantis is never idle.

// failAtForge gives a command that ends without a result, because Atlantis cannot read the pull request.
func failAtForge(p *atlantistest.Pull, comment string) {
	p.Forge.FailNextRead()
	p.Comment(comment).Expect("502")
}

func expectCheckedPlan(p *atlantistest.Pull) {
	p.Expect("1 to add")
	p.Expect("Ran Policy Check")
}

// A successor repeats the plan that was reviewed, not an earlier one that had no result.
func TestPlanWithoutResultIsNotRepeated(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true}).pair()
	pull := f.Open("a")
	pull.Expect("1 to add")
	failAtForge(pull, "atlantis plan -- -destroy")
	pull.Comment("atlantis plan").Expect("1 to add")
	owner, other := f.sides(pull)

	owner.Kill()
	pull.ExpectNotice(textReplanning)
	pull.Expect("1 to add", "0 to destroy")
	f.await(pull, other.Name, agent.StateReady)
	pull.Comment("atlantis apply").Expect("1 added")
	f.ExpectApplied(pull.Change("a"))
	f.expectPlanCount(3)
}

// Without autoplan, a waiter's turn repeats the plan that was queued, and nothing for the opening of the pull request.
func TestQueueRepeatsTheTargetedPlan(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{StandIn: true, Files: fakeforge.Files{"a/other.tf": `resource "terraform_data" "not_targeted" {}`}})
	f.atlantisFlags = []string{"--disable-autoplan"}
	r := f.start("a")
	holder, waiter := f.Open("a"), f.Open("a", "b")
	holder.Comment("atlantis plan").Expect("2 to add")
	waiter.Comment("atlantis plan -d a -- -target=terraform_data.change").Expect(position(1))

	holder.Close()
	waiter.ExpectNotice(textTurn)
	waiter.Expect("Ran Plan for dir: `a`", "1 to add")
	f.await(waiter, "a", agent.StateReady)
	f.expectRan(atlantistest.Plan, holder.Change("a"), waiter.Change("a"))
	r.expectLocks(t, "a#2")
}

// A close is not cleaned up again after a reopening, even if an earlier plan had no result.
func TestReopenedPullKeepsItsLocksAndStatus(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Automerge: true})
	r := f.start("a")
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	failAtForge(pull, "atlantis plan")
	pull.Close().Expect("Locks and plans deleted")
	pull.Reopen().Comment("atlantis plan").Expect("Ran Plan for 2 projects")
	r.endApply() // an idle Atlantis would trigger a clean-up that is still due
	f.WaitIdle()
	f.await(pull, "a", agent.StateReady)
	r.expectLocks(t, "a#1", "b#1")

	pull.Comment("atlantis plan -d a").Expect("1 to add")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	pull.ExpectUnmerged()
	pull.Comment("atlantis apply -d b").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"), pull.Change("b"))
	pull.ExpectMerged()
}

// A plan whose result missed a paused agent is not applied on the policy check of the plan before it.
func TestPlanThatEndsDuringAPauseIsDiscarded(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, PolicyChecks: true, Automerge: true})
	r := f.start("a", "--grace="+patience.String())
	pull := f.Open("a")
	expectCheckedPlan(pull)
	planning := f.Hold(atlantistest.Plan, "a")
	pull.Comment("atlantis plan -d a -- -destroy")
	planning.Wait()
	r.Signal(syscall.SIGSTOP)
	planning.Release()
	pull.Expect("1 to destroy")
	r.awaitOutput(t, "writing results") // Atlantis has given up, and skips the policy check
	r.Signal(syscall.SIGCONT)

	f.await(pull, "a", agent.StateNeedsPlan)
	pull.Comment("atlantis apply")
	pull.SkipTo(textApplyRefused)
	f.expectNoApply(pull, "a")
	f.ExpectApplied()
	expectCheckedPlan(pull.Comment("atlantis plan"))
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
}

// After a mistyped apply and a finished one, the death of the owner changes nothing on the pull request.
func TestFinishedApplyIsNotReportedAsInterrupted(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true}).pair()
	pull := f.Open("a")
	pull.Expect("1 to add")
	pull.Comment("atlantis apply -p typo").Expect("Apply Error")
	f.awaitPull(pull, atRest)
	pull.Comment("atlantis apply").Expect("Apply complete!")
	owner, other := f.sides(pull)

	owner.Kill()
	f.await(pull, other.Name, agent.StateReady)
	pull.Comment("atlantis help").Expect("Terraform Pull Request Automation") // the next reply: no notice, no plan
	if check := pull.Forge.Status(applyCheck); check.State != "success" {
		t.Errorf("the apply check is %+v", check)
	}
	f.ExpectApplied(pull.Change("a"))
	f.expectPlanCount(1)
	other.expectLocks(t, "a#1")
}

// First and second plans, with and without policy checks, survive a busy replica and its disk.
func TestPlansSurviveABusyReplica(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for _, policies := range []bool{false, true} {
		t.Run(fmt.Sprintf("policies=%t", policies), func(t *testing.T) {
			t.Parallel()
			projects := numbered(3)
			f := newFleet(t, atlantistest.Options{StandIn: true, PolicyChecks: policies, Projects: projects}).onEqualPaths()
			owner := f.start("a")
			planned := func(p *atlantistest.Pull) *atlantistest.Pull {
				if p.Expect("1 to add"); policies {
					p.Expect("Ran Policy Check")
				}
				return p
			}
			var pulls []*atlantistest.Pull
			for _, project := range projects {
				pulls = append(pulls, planned(f.Open(project)))
			}
			f.SendTo(f.start("b").URL)
			planned(pulls[1].Comment("atlantis plan"))
			planned(pulls[2].Push(projects[2]))
			for _, pull := range pulls {
				f.awaitCopy(pull)
			}

			owner.Kill()
			if err := os.RemoveAll(f.DataDir("a")); err != nil {
				t.Fatal(err)
			}
			var changes []string
			for i, pull := range pulls {
				pull.Comment("atlantis apply").Expect("Apply complete!")
				changes = append(changes, pull.Change(projects[i]))
			}
			f.ExpectApplied(changes...)
			f.expectPlanCount(len(pulls) + 2)
		})
	}
}

// A move, a drain and SIGTERM hand over a pull request with its plans while another one's apply keeps running.
func TestFinishedPullLeavesABusyReplica(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true}).onEqualPaths()
	a := f.start("a")
	pull := f.Open("a")
	pull.Expect("1 to add")
	f.SendTo(f.start("b").URL)

	pull.Comment("atlantis plan").Expect("1 to add")
	f.run("pulls", "move", nameOf(pull), "--to=b", "--timeout="+patience.String())

	pull.Comment("atlantis plan").Expect("1 to add")
	f.expectCommandFailure("not completed yet", "replicas", "drain", "b", "--timeout=3s") // the apply stays
	f.await(pull, "a", agent.StateReady)
	f.run("replicas", "drain", "b", "--undo")

	pull.Comment("atlantis plan").Expect("1 to add")
	a.Signal(syscall.SIGTERM)
	f.await(pull, "b", agent.StateReady)
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
	f.expectPlanCount(4)
	if a.Exited() {
		t.Error("the replica has not waited for its apply")
	}
}

// With policy checks, each waiter gets its turn while the replica stays busy.
func TestQueueHandsOffWithPolicyChecks(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{StandIn: true, PolicyChecks: true, Automerge: true})
	f.start("a")
	pulls := []*atlantistest.Pull{f.Open("a")}
	expectCheckedPlan(pulls[0])
	for n := 1; n < 3; n++ {
		pulls = append(pulls, f.Open("a"))
		pulls[n].Expect(position(n))
	}
	var changes []string
	for n, pull := range pulls {
		if n > 0 {
			pull.ExpectNotice(textTurn)
			expectCheckedPlan(pull)
		}
		f.expectHolder(pull, "a")
		pull.Comment("atlantis apply").Expect("Apply complete!")
		pull.ExpectMerged()
		changes = append(changes, pull.Change("a"))
	}
	f.expectRan(atlantistest.Policy, changes...)
	f.ExpectApplied(changes...)
}

// A waiter keeps its place if Atlantis declines its unlock, at once or after starting it.
func TestDeclinedUnlockKeepsThePlaceInTheQueue(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for name, c := range map[string]struct{ flag, reply string }{
		"command": {"--allow-commands=plan,apply", `unknown command "unlock"`},
		"label":   {"--disable-unlock-label=keep", "Not allowed to unlock"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := queueFleet(t, atlantistest.Options{})
			f.atlantisFlags = []string{c.flag}
			f.start("a")
			holder := f.Open("a")
			f.expectTurn(holder, "a")
			waiter := f.Open("a")
			waiter.Expect(position(1))
			waiter.Forge.Label("keep")
			waiter.Comment("atlantis unlock").Expect(c.reply)
			f.await(waiter, "a", agent.StateNeedsPlan)
			f.Open("a").Expect(position(2))
			holder.Close()
			f.expectHandoff(waiter, "a")
		})
	}
}
