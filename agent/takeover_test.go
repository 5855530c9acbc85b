package agent_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// deliver sends an event to the webhook URL, and fails the test unless it is acknowledged.
func (f *fleet) deliver(event fakeforge.Event) string {
	f.t.Helper()
	d := f.Forge.Send(f.t.Context(), f.Forge.Webhook(), event)
	if d.Err != nil {
		f.t.Fatal(d.Err)
	}
	return d.Response
}

// expectCommandFailure runs the command line, which must fail with that text.
func (f *fleet) expectCommandFailure(text string, args ...string) {
	f.t.Helper()
	if _, err := f.nodes.Run(f.t.Context(), args...); err == nil || !strings.Contains(err.Error(), text) {
		f.t.Errorf("lockcluster %s: got %v, want a failure with %q", strings.Join(args, " "), err, text)
	}
}

// expectReplicas compares the running replicas, each as "NAME STATE PULLS".
func (f *fleet) expectReplicas(want ...string) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		var replicas []agent.Replica
		err := json.Unmarshal([]byte(f.run("replicas", "list", "-o", "json")), &replicas)
		var got []string
		for _, r := range replicas {
			got = append(got, fmt.Sprint(r.Name, " ", r.State, " ", r.Pulls))
		}
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("replicas are %q, want %q", got, want)
		}
		return err
	})
}

func TestInterruptedApplyWaitsForAPerson(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		kill    func(*testing.T, *replica)
		proceed func(*fleet, *atlantistest.Pull)
	}{
		"Atlantis killed, resumed": {
			func(t *testing.T, r *replica) { r.signalAtlantis(t, syscall.SIGKILL) },
			func(f *fleet, p *atlantistest.Pull) {
				f.run("pulls", "resume", nameOf(p))
				p.ExpectNotice(textReplanning)
			},
		},
		"agent killed, planned": {
			func(_ *testing.T, r *replica) { r.Kill() },
			func(_ *fleet, p *atlantistest.Pull) { p.Comment("atlantis plan") },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true}).pair()
			pull := f.Open("a")
			pull.Expect("Plan made")
			owner, other := f.sides(pull)
			f.expectCommandFailure("is not waiting for a person", "pulls", "resume", nameOf(pull))
			hold := f.Hold(atlantistest.Apply, "a")
			pull.Comment("atlantis apply -d a")
			hold.Wait()
			c.kill(t, owner)
			f.await(pull, other.Name, agent.StateApplyUnknown)
			hold.Release()
			testutil.WaitFor(t, patience, owner.Exited)
			pull.ExpectNotice(textApplyUnknown)
			f.awaitCheck(pull, applyCheck, "failure")
			pull.Comment("atlantis apply -d a").ExpectNotice(textApplyRefused, textApplyUnknown)

			f.start(owner.Name) // its old files change nothing
			f.run("pulls", "move", nameOf(pull))
			pull.Comment("atlantis apply -d a").ExpectNotice(textApplyRefused, textApplyUnknown)
			f.await(pull, owner.Name, agent.StateApplyUnknown)
			if plans := f.Ran(atlantistest.Plan); len(plans) != 1 {
				t.Fatalf("planned %q without a person", plans)
			}
			other.expectLocks(t, "a#1")

			c.proceed(f, pull)
			pull.Expect("Plan made")
			f.await(pull, owner.Name, agent.StateReady)
			f.ExpectApplied(pull.Change("a"))
			pull.ExpectUnmerged()
			pull.Comment("atlantis apply -d a").Expect("Apply complete!")
			pull.ExpectMerged()
		})
	}
}

// Atlantis refuses a second plan until it has updated the checks of the first, which it does after storing the result.
func TestCommandWaitsForTheEndOfAReplan(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true}).pair()
	pull := f.Open("a")
	pull.Expect("Plan made")
	owner, _ := f.sides(pull)
	hold := f.Hold(atlantistest.Plan, "a")
	owner.Kill()
	pull.ExpectNotice(textReplanning)
	hold.Wait()
	pull.Comment("atlantis plan")
	f.Forge.DelayStatuses(300 * time.Millisecond)
	hold.Release()
	pull.Expect("Plan made")
	pull.Expect("Plan made")
}

func TestReplanRepeatsWhatWasRequested(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{Projects: []string{"a", "b", "c"}, Files: fakeforge.Files{"atlantis.yaml": `version: 3
projects: [{dir: a, workflow: w}, {dir: b, workflow: w}, {dir: c, workflow: w}]
workflows:
  w:
    plan:
      steps:
      - run: rig-step plan && printf 'Plan by %s with (%s)' "$USER_NAME" "$COMMENT_ARGS" | tr -d '\\'
    apply: {steps: [run: rig-step apply]}
`}})
	f.atlantisFlags = []string{"--executable-name=infra"}
	pull := f.pair().Open("a", "b", "c")
	pull.Expect("Ran Plan for 3 projects")
	targeted := pull.Forge.Comment(`infra plan -d b -- -target=x.y -var 'v=one two'`)
	targeted.Body = bytes.ReplaceAll(targeted.Body, []byte(fakeforge.Author), []byte("colleague"))
	f.deliver(targeted)
	const targetedPlan = "Plan by colleague with (-target=x.y,-var,v=one two)"
	pull.Expect(targetedPlan)
	pull.Comment("infra apply -d a").Expect("Ran Apply")
	owner, other := f.sides(pull)
	before := len(f.Ran(atlantistest.Plan))

	hold := f.Hold(atlantistest.Plan, "b")
	owner.Kill()
	pull.Comment("infra apply -d b") // before the takeover
	pull.ExpectNotice(textReplanning)
	pull.ExpectNotice(textApplyRefused, "being planned again")
	pull.Expect("dir: `c`", "Plan by "+fakeforge.Author+" with ()")
	hold.Wait()
	pull.Comment("infra apply -d c") // during the last plan
	hold.Release()
	pull.Expect("dir: `b`", targetedPlan)
	pull.ExpectNotice(textApplyRefused, "requested before the current plan")
	f.await(pull, other.Name, agent.StateReady)
	if got, want := f.Ran(atlantistest.Plan)[before:], []string{pull.Change("c"), pull.Change("b")}; !slices.Equal(got, want) {
		t.Errorf("planned %q again, want %q", got, want)
	}
	f.ExpectApplied(pull.Change("a"))
	pull.Comment("infra apply -d c").Expect("Ran Apply")
	f.ExpectApplied(pull.Change("a"), pull.Change("c"))
}

func TestDrainMoveAndCancel(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	const cancelled = "Cancelled all queued operations"
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle = true // a drain waits for applies
	f.start("a")
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	f.expectCommandFailure("no other replica", "replicas", "drain", "a")
	f.expectCommandFailure("no other replica", "pulls", "move", nameOf(pull))
	f.expectCommandFailure(`no replica "b"`, "pulls", "move", nameOf(pull), "--to=b")
	f.expectCommandFailure("know no pull request", "pulls", "move", atlantistest.RepoName+"#9")
	f.expectCommandFailure("use REPO#NUMBER", "pulls", "resume", "1")
	f.start("b")
	f.expectReplicas("a ready 1", "b ready 0")

	// A drain waits for the running apply, and lets cancel through.
	applying, planning := f.Hold(atlantistest.Apply, "a"), f.Hold(atlantistest.Plan, "b")
	pull.Comment("atlantis apply -d a")
	applying.Wait()
	f.expectCommandFailure("not completed yet", "replicas", "drain", "a", "--timeout=3s")
	f.expectReplicas("a drained 1", "b ready 0")
	pull.Comment("atlantis cancel").Expect(cancelled)
	applying.Release()
	pull.Expect("Apply complete!")
	f.run("replicas", "drain", "a")
	pull.ExpectNotice(textReplanning)

	// Cancel overtakes and drops a comment that waits for the agent's own plan.
	planning.Wait()
	pull.Comment("atlantis plan -d b").Comment("atlantis cancel")
	pull.ExpectNotice("was not run, because it was cancelled")
	pull.Expect(cancelled)
	planning.Release()
	pull.Expect("Plan made")
	f.await(pull, "b", agent.StateReady)
	f.expectPlanCount(3)

	// A drained replica takes nothing, also after a restart.
	f.replica("a").stop(t)
	f.start("a")
	second := f.Open("a")
	second.Expect("locked by an unapplied plan from pull #1")
	f.expectReplicas("a drained 0", "b ready 2")
	f.expectCommandFailure("is drained", "pulls", "move", nameOf(pull), "--to=a")
	f.run("replicas", "drain", "a", "--undo")
	f.run("pulls", "move", nameOf(pull), "--to=a")
	pull.ExpectNotice(textReplanning)
	pull.Expect("Plan made")
	f.expectReplicas("a ready 1", "b ready 1")
	f.ExpectApplied(pull.Change("a"))
}

func TestRestoredBackupNeedsAPlanByAPerson(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	r := f.start("a")
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.await(pull, "a", agent.StateReady)
	r.signalAtlantis(t, syscall.SIGSTOP)
	r.awaitUnready(t, "Atlantis does not respond")
	pull.Comment("atlantis apply -d a") // is in the backup's inbox
	backup := filepath.Join(t.TempDir(), "backup")
	f.run("cluster", "snapshot", "save", backup)
	r.signalAtlantis(t, syscall.SIGCONT)
	pull.Expect("Apply complete!")
	f.await(pull, "a", agent.StateReady)

	f.run("cluster", "snapshot", "restore", backup, "--yes")
	pull.ExpectNotice(textRestored)
	pull.Comment("atlantis apply -d a").ExpectNotice(textApplyRefused, "atlantis plan")
	f.await(pull, "a", agent.StateNeedsPlan)
	f.ExpectApplied(pull.Change("a"))
	if plans := f.Ran(atlantistest.Plan); len(plans) != 1 {
		t.Fatalf("planned %q without a person", plans)
	}
	pull.Comment("atlantis plan").Expect("Plan made")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
}

func TestGitLabThroughTwoAgents(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{Forge: fakeforge.GitLab, Automerge: true}).pair()
	first := f.Open("a")
	first.Expect("Ran Plan for dir: `a`", "1 to add")
	owner, other := f.sides(first)
	second := f.Open("a")
	second.Expect("locked by an unapplied plan from pull !1")
	first.Push("a").Expect("1 to add")
	f.await(first, owner.Name, agent.StateReady)

	hold := f.Hold(atlantistest.Plan, "a")
	owner.Kill()
	first.ExpectNotice(textReplanning)
	hold.Wait()
	first.Comment("atlantis apply")
	hold.Release()
	first.Expect("1 to add")
	first.ExpectNotice(textApplyRefused)
	f.awaitCheck(first, applyCheck, "failure")
	first.Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(first.Change("a"))
	first.ExpectMerged()
	other.expectLocks(t)

	second.Comment("atlantis plan").Expect("1 to add")
	second.Close().Expect("Locks and plans deleted")
	other.expectLocks(t)
	f.expectReplicas(other.Name + " ready 2") // those that kept the replicas busy
}
