package agent_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func init() { atlantistest.RunAsProvider() }

// onEqualPaths gives each replica its own data directory under the same path, as on separate machines, and more environment.
func (f *fleet) onEqualPaths(env ...string) *fleet {
	f.t.Helper()
	if err := exec.Command("unshare", "-rm", "true").Run(); err != nil {
		f.t.Skipf("CARRIED PLANS WERE NOT TESTED: they need mount namespaces: unshare: %v", err)
	}
	f.wrap = func(name string) ([]string, string) {
		mount := `mkdir -p "$1" "$2" && mount --bind "$1" "$2" && shift 2 && exec env "$@"`
		return append([]string{"unshare", "-rm", "sh", "-c", mount, "sh", f.DataDir(name), f.DataDir("volume")}, env...), f.DataDir("volume")
	}
	return f
}

func (f *fleet) awaitCopy(p *atlantistest.Pull) {
	f.t.Helper()
	f.awaitPull(p, func(got agent.Pull) bool { return got.State == agent.StateReady && got.PlanCopies == 1 })
}

func (f *fleet) expectPlanCount(want int) {
	f.t.Helper()
	if plans := f.Ran(atlantistest.Plan); len(plans) != want {
		f.t.Fatalf("%d plans have run, want %d: %q", len(plans), want, plans)
	}
}

func numbered(n int) (projects []string) {
	for i := range n {
		projects = append(projects, fmt.Sprintf("p%d", i))
	}
	return projects
}

// The reviewed plan file is applied after its replica has died with its disk, with a provider that only that disk had.
func TestReviewedPlanSurvivesItsReplica(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	mirror := t.TempDir()
	f := newFleet(t, atlantistest.Options{Files: fakeforge.Files{
		"a/other.tf": atlantistest.RequireProvider + `resource "terraform_data" "not_targeted" {}`,
	}}).onEqualPaths(atlantistest.ProviderMirror(t, mirror)...).pair()
	pull := f.Open("a")
	pull.Expect("2 to add")
	pull.Comment("atlantis plan -d a -- -target=terraform_data.change").Expect("1 to add")
	f.awaitCopy(pull)
	owner, _ := f.sides(pull)

	owner.Kill()
	for _, lost := range []string{f.DataDir(owner.Name), mirror + "/mirror", mirror + "/runs"} {
		if err := os.RemoveAll(lost); err != nil {
			t.Fatal(err)
		}
	}
	pull.Comment("atlantis apply").Expect("Apply complete! Resources: 1 added")
	f.ExpectApplied(pull.Change("a"))
	f.expectPlanCount(2)
	if _, err := os.Stat(mirror + "/runs"); err != nil && !f.StandIn() {
		t.Errorf("the carried provider has not run: %v", err)
	}
}

// Replica b has a copy of each plan and is frozen while a outdates them. A damaged copy costs a re-plan too.
func TestStaleCopiesAreNeverApplied(t *testing.T) {
	testutil.Long(t)
	projects := []string{"replanned", "pushed", "unlocked", "unstored", "applying", "intact"}
	f := newFleet(t, atlantistest.Options{Projects: projects}).onEqualPaths()
	a, pulls := f.start("a"), map[string]*atlantistest.Pull{}
	for _, project := range projects {
		pulls[project] = f.Open(project)
		pulls[project].Expect("1 to add")
	}
	b := f.start("b")
	for _, pull := range pulls {
		f.awaitCopy(pull)
	}

	b.Signal(syscall.SIGSTOP)
	pulls["replanned"].Comment("atlantis plan -d replanned -- -target=terraform_data.change").Expect("1 to add") // the same status bytes
	pulls["pushed"].Push("pushed").Expect("1 to add")
	pulls["unlocked"].Comment("atlantis unlock").Expect("unlocked")
	f.await(pulls["unlocked"], "a", agent.StateNeedsPlan) // finished, so that b does not repeat it
	applying, planning := f.Hold(atlantistest.Apply, "applying"), f.Hold(atlantistest.Plan, "unstored")
	pulls["applying"].Comment("atlantis apply")
	pulls["unstored"].Comment("atlantis plan -d unstored")
	applying.Wait()
	planning.Wait()
	f.nodes.All[0].Signal(syscall.SIGSTOP) // the plan's comment is posted, its status is not stored
	planning.Release()
	pulls["unstored"].Reply()
	a.Kill()
	f.nodes.All[0].Signal(syscall.SIGCONT)
	b.Signal(syscall.SIGCONT)
	applying.Release()

	f.SendTo(b.URL)
	planned := len(f.Ran(atlantistest.Plan))
	for _, project := range []string{"replanned", "pushed", "unstored"} {
		pulls[project].ExpectNotice(textReplanning)
		if !strings.Contains(pulls[project].Reply(), "1 to add") {
			t.Errorf("%s was not planned again", project)
		}
	}
	pulls["applying"].ExpectNotice(textApplyUnknown)
	pulls["applying"].Comment("atlantis apply").ExpectNotice(textApplyRefused)
	pulls["unlocked"].Comment("atlantis apply -d unlocked").Expect("Error")
	pulls["intact"].Comment("atlantis apply").Expect("Apply complete!")
	f.ExpectApplied(pulls["applying"].Change("applying"), pulls["intact"].Change("intact"))
	again := f.Ran(atlantistest.Plan)[planned:]
	if slices.Contains(again, pulls["intact"].Change("intact")) || !slices.Contains(again, pulls["pushed"].Change("pushed")) {
		t.Errorf("planned again: %q", again)
	}
}

// A copy is replaced when its replica returns without a disk. A damaged copy costs a re-plan.
func TestLostAndDamagedCopies(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true}).onEqualPaths().pair()
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.awaitCopy(pull)
	owner, other := f.sides(pull)
	other.Kill()
	f.awaitPull(pull, func(got agent.Pull) bool { return got.PlanCopies == 0 })
	if err := os.RemoveAll(f.DataDir(other.Name)); err != nil {
		t.Fatal(err)
	}
	f.start(other.Name)
	f.awaitCopy(pull)

	copies, _ := filepath.Glob(filepath.Join(f.DataDir(other.Name), "lockcluster", "archives", strings.Repeat("[0-9a-f]", 64)))
	for _, path := range copies {
		if err := os.Truncate(path, 1000); err != nil && !os.IsNotExist(err) { // outdated ones are swept
			t.Fatal(err)
		}
	}
	owner.Kill()
	pull.ExpectNotice(textReplanning)
	pull.Expect("Plan made")
}

// A rolling restart, a move, a drain and the crash of a lone owner keep every plan.
func TestRollingRestartKeepsPlans(t *testing.T) {
	testutil.Long(t)
	projects := numbered(20)
	f := newFleet(t, atlantistest.Options{Projects: projects, StandIn: os.Getenv("LOCKCLUSTER_FULL") == ""}).onEqualPaths().pair()
	var pulls []*atlantistest.Pull
	for _, project := range projects {
		pulls = append(pulls, f.Open(project))
		pulls[len(pulls)-1].Expect("1 to add")
	}
	for _, name := range []string{"a", "b"} {
		f.replica(name).stop(t)
		f.start(name)
	}
	f.await(pulls[0], "a", agent.StateReady)
	f.run("pulls", "move", nameOf(pulls[0]), "--to", "b", "--timeout", "2m")
	f.replica("b").endApply()
	f.run("replicas", "drain", "b", "--timeout", "2m")
	f.replica("b").stop(t)
	for _, pull := range pulls {
		f.await(pull, "a", agent.StateReady)
	}
	f.replica("a").Kill()
	f.start("a")

	var changes []string
	for i, pull := range pulls {
		pull.Comment("atlantis apply").Expect("Apply complete!")
		changes = append(changes, pull.Change(projects[i]))
	}
	f.ExpectApplied(changes...)
	f.expectPlanCount(len(projects))
}
