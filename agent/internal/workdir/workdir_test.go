package workdir

import (
	"errors"
	"os"
	"slices"
	"testing"
	"testing/fstest"
)

// repos/a/b/1 is both a pull request and a repository.
func TestRemoveDeletesOnlyItsOwnFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"data/repos/a/b/1/default/.git/HEAD":   {},
		"data/repos/a/b/1/2/default/.git/HEAD": {},
		"plans/repos/a/b/1/default/x.tfplan":   {},
		"plans/repos/a/b/1/2/default/x.tfplan": {},
	}); err != nil {
		t.Fatal(err)
	}
	repos, err := Open(dir+"/data", dir+"/plans")
	if err != nil {
		t.Fatal(err)
	}
	defer repos.Close()
	trees := repos.Trees()
	if err := trees.CheckPlace(Pull{"a/b/1/default", 3}); !errors.Is(err, ErrInsideClone) {
		t.Errorf("inside a clone: got %v", err)
	}
	for _, repo := range []string{"../plans", "a/.git", Staging + "/b", "a"} {
		if trees.Remove(Pull{repo, 1}) == nil {
			t.Errorf("%q was taken for a repository", repo)
		}
	}

	if err := trees.Remove(Pull{"a/b", 1}); err != nil {
		t.Fatal(err)
	}
	if pulls, err := trees.Pulls(); err != nil || !slices.Equal(pulls, []Pull{{"a/b/1", 2}}) {
		t.Errorf("left %v (error: %v)", pulls, err)
	}
	for name, kept := range map[string]bool{"a/b/1/default": false, "a/b/1/2/default/x.tfplan": true} {
		if _, err := trees[1].Stat(name); (err == nil) != kept {
			t.Errorf("%s: got %v, want kept = %t", name, err, kept)
		}
	}
}
