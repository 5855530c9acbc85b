package atlantistest_test

import (
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// On GitLab, one merge request is planned and closed, and a second is planned, applied and merged.
func TestGitLab(t *testing.T) {
	testutil.Long(t)
	rig := atlantistest.New(t, atlantistest.Options{Forge: fakeforge.GitLab, Automerge: true})
	atlantis := rig.StartAtlantis()

	first := rig.Open("a")
	first.Expect("Ran Plan for dir: `a`", "1 to add")
	second := rig.Open("a")
	second.Expect("locked by an unapplied plan from pull !1")
	expectLocks(t, atlantis, "a#1")
	first.Close().Expect("Locks and plans deleted")
	expectLocks(t, atlantis)

	second.Comment("atlantis plan").Expect("1 to add")
	second.Push("a").Expect("1 to add")
	second.Comment("atlantis apply").Expect("Apply complete!")
	rig.ExpectApplied(second.Change("a"))
	second.ExpectMerged()
	second.Expect("Automatically merging")
	second.Expect("Locks and plans deleted")
	expectLocks(t, atlantis)
}
