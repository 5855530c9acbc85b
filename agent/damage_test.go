package agent_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// filesOf returns a pull request's directory on a replica.
func (f *fleet) filesOf(name string, p *atlantistest.Pull) string {
	return filepath.Join(f.DataDir(name), "repos", atlantistest.RepoName, strconv.Itoa(p.Number))
}

// A moved plan is applied with a provider from the user's cache. If it links to anything else that is missing, it is made again.
func TestMovedPlansAreComplete(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{Files: fakeforge.Files{
		"a/other.tf": atlantistest.RequireProvider,
		"atlantis.yaml": `version: 3
projects: [{dir: a, workflow: cached}, {dir: b, workflow: linked}]
workflows:
  cached:
    plan:
      steps: [env: {name: TF_PLUGIN_CACHE_DIR, command: mkdir -p $VOLUME/own && echo $VOLUME/own}, init, plan]
  linked:
    plan:
      steps: [run: echo Linked >$VOLUME/vars && ln -s $VOLUME/vars vars && cat vars]
`,
	}})
	f.onEqualPaths(append(atlantistest.ProviderMirror(t, t.TempDir()), "VOLUME="+f.DataDir("volume"))...).start("a")
	cached, linked := f.Open("a"), f.Open("b")
	cached.Expect("1 to add")
	linked.Expect("Linked")
	f.start("b")

	f.run("pulls", "move", nameOf(cached), "--to", "b", "--timeout", "2m")
	cached.Comment("atlantis apply").Expect("Apply complete!")
	f.expectPlanCount(1)
	cached.Push("a").Expect("1 to add") // Terraform accepts the restored link

	f.run("pulls", "move", nameOf(linked), "--to", "b", "--timeout", "2m")
	linked.ExpectNotice(textReplanning)
	linked.Expect("Linked\n") // ln fails unless the clone is new
}

// The reviewed plans are applied after a power loss, and after a job has emptied the data directory of a running replica.
func TestCopiesBeatDamagedFiles(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Projects: []string{"cut", "deleted", "moved", "uncopied"}}).onEqualPaths()
	f.idle = true // the job would delete the clone of the apply
	a := f.start("a")
	cut, deleted, moved := f.Open("cut"), f.Open("deleted"), f.Open("moved")
	pulls := []*atlantistest.Pull{cut, deleted, moved}
	for _, pull := range pulls {
		pull.Expect("1 to add")
	}
	b := f.start("b")
	for _, pull := range pulls {
		f.awaitCopy(pull)
	}
	b.stop(t)
	uncopied := f.Open("uncopied")
	uncopied.Expect("1 to add")
	f.await(uncopied, "a", agent.StateReady)

	a.Kill()
	if err := errors.Join(os.Truncate(f.filesOf("a", cut)+"/default/cut/default.tfplan", 1), os.RemoveAll(f.filesOf("a", uncopied))); err != nil {
		t.Fatal(err)
	}
	f.start("a")
	cut.Comment("atlantis apply").Expect("Apply complete! Resources: 1 added")
	uncopied.ExpectNotice(textReplanning)
	uncopied.Expect("1 to add")

	f.start("b")
	f.awaitCopy(deleted)
	f.awaitCopy(moved)
	for _, dir := range []string{"repos", "plugin-cache", "bin", "lockcluster"} {
		testutil.WaitFor(t, patience, func() error { return os.RemoveAll(filepath.Join(f.DataDir("a"), dir)) }) // the agent may be writing
	}
	deleted.Comment("atlantis apply").Expect("Apply complete!")
	f.run("pulls", "move", nameOf(moved), "--to", "b", "--timeout", "2m")
	moved.Comment("atlantis apply").Expect("Apply complete!")

	f.run("pulls", "move", nameOf(deleted), "--to", "b", "--timeout", "2m")
	deleted.Comment("atlantis apply").Expect("Ran Apply for 0 projects")
	f.ExpectApplied(cut.Change("cut"), deleted.Change("deleted"), moved.Change("moved"))
	f.expectPlanCount(5)
}
