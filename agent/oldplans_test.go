package agent_test

import (
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Each test in this file covers one way in which replicas without an agent apply or merge what nobody has reviewed.

// expectNoApply fails the test if a project can be applied. A refused apply and a policy approval write statuses
// that Atlantis takes for applicable, so it tries again after each. It waits for rest, because an apply behind a
// failed command is refused whatever the status is.
func (f *fleet) expectNoApply(p *atlantistest.Pull, project string) {
	f.t.Helper()
	before, apply := f.Ran(atlantistest.Apply), "atlantis apply -d "+project
	f.awaitPull(p, atRest)
	for _, comment := range []string{apply, apply, "atlantis approve_policies", apply} {
		p.Comment(comment).Expect()
		f.awaitPull(p, atRest)
		f.ExpectApplied(before...)
	}
	p.ExpectUnmerged()
}

// expectLocks waits until Atlantis lists exactly these locks.
func (r *replica) expectLocks(t testing.TB, want ...string) {
	t.Helper()
	testutil.WaitFor(t, patience, func() error {
		got, err := r.Locks()
		if err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("locks are %q, want %q", got, want)
		}
		return err
	})
}

func (r *replica) awaitOutput(t testing.TB, text string) {
	t.Helper()
	testutil.WaitFor(t, patience, func() bool { return strings.Contains(r.Output(), text) })
}

func projectLockKey(project string) string {
	return atlantistest.RepoName + "/" + project + "/default/"
}

// plannedProjects returns the projects that have a plan file below dir.
func plannedProjects(t testing.TB, dir string) (projects []string) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".tfplan" {
			projects = append(projects, filepath.Base(filepath.Dir(path)))
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return projects
}

func writeTemp(t testing.TB, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestFormerOwnerDeletesItsOldPlans(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{Automerge: true})
	planDir := f.DataDir("plans")
	f.atlantisFlags = []string{"--share-plan-dir=" + planDir}
	f.start("a")
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	if got := plannedProjects(t, planDir); !slices.Equal(got, []string{"a", "b"}) {
		t.Fatalf("plan files for %q, want a and b", got)
	}
	f.atlantisFlags = nil
	f.start("b")
	f.run("pulls", "move", nameOf(pull), "--to=b")
	pull.ExpectNotice(textReplanning)
	pull.Expect("Ran Plan for 2 projects")
	f.run("locks", "release", projectLockKey("b"), "--pull=1")

	f.run("pulls", "move", nameOf(pull), "--to=a")
	pull.ExpectNotice(textReplanning)
	pull.Expect("Ran Plan for dir: `a`")
	if got := plannedProjects(t, planDir); !slices.Equal(got, []string{"a"}) {
		t.Fatalf("plan files for %q, want only the new one for a", got)
	}
	f.expectNoApply(pull, "b")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
	pull.ExpectUnmerged()
}

func TestFormerOwnersCommandsAreFenced(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true, Hooks: true, Projects: []string{"apply", "plan", "unlock"}})
	former := f.start("a")
	var pulls []*atlantistest.Pull
	var holds []*atlantistest.Hold
	for _, name := range []string{"apply", "plan", "unlock"} { // the command, and its project
		pull := f.Open(name)
		pull.Expect("Plan made")
		hold := pull.HoldHook()
		pull.Comment("atlantis " + strings.Replace(name, "apply", "apply -d apply", 1))
		hold.Wait()
		pulls, holds = append(pulls, pull), append(holds, hold)
	}
	f.SendTo(f.start("b").URL)
	former.Signal(syscall.SIGSTOP)
	pulls[0].ExpectNotice(textApplyUnknown)
	pulls[0].Comment("atlantis plan").Expect("Plan made")
	pulls[1].ExpectNotice(textReplanning)
	pulls[1].Expect("Plan made")
	pulls[2].Expect("have been unlocked")
	pulls[2].Comment("atlantis plan").Expect("Plan made")
	for _, pull := range pulls {
		f.await(pull, "b", agent.StateReady)
	}
	locks := f.run("locks", "list", "-o", "json")

	former.Signal(syscall.SIGCONT)
	for _, hold := range holds {
		hold.Release()
	}
	pulls[0].Expect("no longer owns the pull request")
	pulls[1].Expect("no longer owns the pull request")
	pulls[2].Expect()
	f.ExpectApplied()
	if now := f.run("locks", "list", "-o", "json"); now != locks {
		t.Fatalf("the former owner changed the locks from\n%s\nto\n%s", locks, now)
	}
	for i, project := range []string{"apply", "plan", "unlock"} {
		pulls[i].ExpectUnmerged()
		pulls[i].Comment("atlantis apply -d " + project).Expect("Apply complete!")
		pulls[i].ExpectMerged()
	}
	f.ExpectApplied(pulls[0].Change("apply"), pulls[1].Change("plan"), pulls[2].Change("unlock"))
}

func TestRunStepsNeedAPlanWhenFilesAreLost(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true})
	first := f.start("a")
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	f.atlantisFlags = []string{"--allow-commands=apply,approve_policies"} // so that the agent's own plan fails
	f.idle = true
	second := f.start("b")
	f.SendTo(second.URL)
	first.stop(t)
	pull.ExpectNotice(textReplanning)
	pull.Expect(`unknown command "plan"`)
	f.awaitPull(pull, func(p agent.Pull) bool {
		return p.State == agent.StateNeedsPlan && strings.HasPrefix(p.Reason, textFilesLost)
	})
	pull.Comment("atlantis apply -d a").ExpectNotice(textApplyRefused, textFilesLost, "atlantis plan")
	f.ExpectApplied()

	second.stop(t)
	f.atlantisFlags, f.idle = nil, false
	f.start("b")
	pull.Comment("atlantis plan -d a").Expect("Plan made")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.expectNoApply(pull, "b")
	pull.Comment("atlantis plan -d b").Expect("Plan made")
	pull.Comment("atlantis apply -d b").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"), pull.Change("b"))
	pull.ExpectMerged()
}

func TestFailedStatusReadNeedsAPlan(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true})
	r := f.start("a")
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	failRead := func(step atlantistest.Step, project, reply, logged string) {
		t.Helper()
		hold := f.Hold(step, project)
		pull.Comment("atlantis " + string(step) + " -d " + project)
		hold.Wait()
		f.nodes.All[0].Signal(syscall.SIGSTOP)
		hold.Release()
		r.awaitOutput(t, logged)
		f.nodes.All[0].Signal(syscall.SIGCONT)
		pull.Expect(reply)
		f.await(pull, "a", agent.StateNeedsPlan)
		pull.ExpectNotice(textNotStored)
		f.expectNoApply(pull, project)
	}

	// After a plan, Atlantis writes a status without the other project.
	failRead(atlantistest.Plan, "a", "Plan made", "the agent keeps retrying this write")
	pull.Comment("atlantis plan -d a").Expect("Plan made")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	pull.ExpectUnmerged()

	// After an apply, it writes none, so the plan would look unapplied.
	pull.Comment("atlantis plan -d b").Expect("Plan made")
	failRead(atlantistest.Apply, "b", "Apply complete!", "did not answer in time: try again")
	f.ExpectApplied(pull.Change("a"), pull.Change("b"))
}

func TestReleaseFromOutsideNeedsAPlan(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true})
	r := f.start("a")
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.run("locks", "force-release", projectLockKey("a"), "--user=ops", "--reason=test")
	f.await(pull, "a", agent.StateNeedsPlan)
	second := f.Open("a")
	second.Expect("Plan made")
	f.expectNoApply(pull, "a")
	r.expectLocks(t, "a#2")

	second.Close().Expect("Locks and plans deleted")
	pull.Comment("atlantis plan").Expect("Plan made")
	f.await(pull, "a", agent.StateReady)
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.ExpectApplied(pull.Change("a"))
}

func TestImportStateRmAndAPIApplyCountAsApplies(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{Projects: []string{"a", "b", "c"}, Files: fakeforge.Files{"atlantis.yaml": `version: 3
projects: [{dir: a, workflow: w}, {dir: b, workflow: w}, {dir: c, workflow: w}]
workflows:
  w:
    plan: {steps: [run: echo Plan made]}
    apply: {steps: [run: rig-step apply]}
    import: {steps: [run: rig-step apply]}
    state_rm: {steps: [run: rig-step apply]}
`}})
	f.atlantisFlags = []string{"--allow-commands=all", "--api-secret=" + apiSecret}
	first := f.start("a")
	var pulls []*atlantistest.Pull
	var changes []string
	for _, c := range []struct{ project, comment string }{{"a", "atlantis import -d a x.y id"}, {"b", "atlantis state -d b rm x.y"}, {"c", ""}} {
		pull := f.Open(c.project)
		pull.Expect("Plan made")
		hold := f.Hold(atlantistest.Apply, c.project)
		if c.comment != "" {
			pull.Comment(c.comment)
		} else {
			go first.api(t, "apply", pull, c.project) // ends when the replica is killed
		}
		hold.Wait()
		pulls, changes = append(pulls, pull), append(changes, pull.Change(c.project))
	}
	second := f.start("b")
	f.SendTo(second.URL)
	first.Kill()
	for _, pull := range pulls {
		f.await(pull, "b", agent.StateApplyUnknown)
		pull.ExpectNotice(textApplyUnknown)
	}

	pulls[0].Comment("atlantis import -d a x.y id").ExpectNotice("import"+textRefused, textApplyUnknown)
	pulls[0].Comment("atlantis state -d a rm x.y").ExpectNotice("state"+textRefused, textApplyUnknown)
	if status, body := second.api(t, "apply", pulls[0], "a"); status != http.StatusConflict || !strings.Contains(body, textApplyUnknown) {
		t.Errorf("/api/apply: %d %s", status, body)
	}
	f.ExpectApplied(changes...)
}

func TestSharedPlanStorageIsRefused(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.atlantisFlags = []string{"--share-plan-dir=" + f.DataDir("plans")}
	r := f.start("a")
	if err := os.CopyFS(f.DataDir("copy"), os.DirFS(f.DataDir("a"))); err != nil { // like a network volume without locks
		t.Fatal(err)
	}
	reasons := map[*launched]string{}
	for i, c := range []struct{ flag, reason string }{
		{"--data-dir=" + f.DataDir("a"), "give each replica its own volume"},
		{"--share-plan-dir=" + f.DataDir("plans"), "give each replica its own volume"},
		{"--data-dir=" + f.DataDir("copy"), `replica "a" could overwrite a reviewed plan`},
		{"--enable-external-stores", "could overwrite its plan in a shared store"},
	} {
		f.atlantisFlags = []string{c.flag}
		reasons[f.launch(f.argv("b"+strconv.Itoa(i), testutil.FreeAddr(t)))] = c.reason
	}
	for l, reason := range reasons {
		l.expectFailure(t, reason)
	}
	f.Open("a").Expect("Plan made")
	r.expectLocks(t, "a#1")
}
