package atlantistest_test

import (
	"os"
	"slices"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestMain(m *testing.M) {
	code := m.Run()
	e2e.RemoveBinary()
	os.Exit(code)
}

func expectLocks(t *testing.T, atlantis *atlantistest.Process, want ...string) {
	t.Helper()
	if got, err := atlantis.Locks(); err != nil || !slices.Equal(got, want) {
		t.Fatalf("Atlantis lists the locks %q (error: %v), want %q", got, err, want)
	}
}

// A pull request is planned, blocks a second one, is applied, and frees its lock when it is closed.
func TestPullRequest(t *testing.T) {
	nodes := e2e.Start(t, 3)
	rig := atlantistest.New(t, atlantistest.Options{})
	atlantis := rig.StartAtlantis(atlantistest.RedisFlags(nodes.All[0].RESP)...)

	first := rig.Open("a")
	first.Expect("Ran Plan for dir: `a`", "1 to add")
	second := rig.Open("a")
	second.Expect("locked by an unapplied plan from pull #1")
	expectLocks(t, atlantis, "a#1")

	first.Comment("atlantis apply").Expect("Apply complete!")
	rig.ExpectApplied(first.Change("a"))
	first.Close().Expect("Locks and plans deleted")
	expectLocks(t, atlantis)

	second.Comment("atlantis plan").Expect("1 to add")
	expectLocks(t, atlantis, "a#2")
}

// The rig holds plans and applies, applies the newest commit and automerges, with every kind of workflow.
func TestRigHoldsAndMerges(t *testing.T) {
	testutil.Long(t)
	for _, workflow := range []string{"terraform", "stand-in", "run-steps"} {
		t.Run(workflow, func(t *testing.T) {
			t.Setenv("LOCKCLUSTER_TERRAFORM", workflow)
			rig := atlantistest.New(t, atlantistest.Options{Automerge: true, RunSteps: workflow == "run-steps"})
			atlantis := rig.StartAtlantis()

			hold := rig.Hold(atlantistest.Plan, "a")
			pull := rig.Open("a")
			hold.Wait()
			expectLocks(t, atlantis, "a#1")
			pull.Comment("atlantis plan").Expect("currently locked")
			hold.Release()
			pull.Expect("Ran Plan")
			pull.Push("a").Expect("Ran Plan")

			hold = rig.Hold(atlantistest.Apply, "a")
			pull.Comment("atlantis apply -d a")
			hold.Wait()
			pull.ExpectUnmerged()
			hold.Release()
			pull.Expect("Apply complete!")
			rig.ExpectApplied("a@v2")
			pull.ExpectMerged()
			pull.Expect("Automatically merging")
			pull.Expect("Locks and plans deleted")
		})
	}
}
