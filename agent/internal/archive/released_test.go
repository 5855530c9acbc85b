package archive

import (
	"os"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// An archive of each release is restored whole, and packing the files again gives the same bytes.
// The directories are relative, because an archive is restored only at the paths where it was made.
func TestReleasedArchive(t *testing.T) {
	const (
		clone  = "/repos/a/b/1/default"
		cached = "data/plugin-cache/" + provider
		config = "[remote \"origin\"]\n\turl = https://bot:hush@forge.example/a/b.git\n"
	)
	plan := func(t *testing.T) {
		t.Chdir(t.TempDir())
		writeFile(t, cached+"/plugin", "provider binary", 0o755)
		writeFile(t, "data"+clone+"/.git/config", config, 0o644)
		writeFile(t, "plans"+clone+"/default.tfplan", "plan", 0o600)
		check(t, os.Symlink(cached, "data"+clone+"/provider"))
	}
	testutil.CheckRecorded(t, func(t *testing.T) testutil.Records {
		plan(t)
		s := open(t, "data", "plans", roomy)
		files := testutil.Records{"digest": pack(t, s, 1)}
		blobs, err := s.Blobs(files["digest"])
		check(t, err)
		for _, blob := range blobs {
			content, err := s.root.Root().ReadFile(blob)
			check(t, err)
			files[s.root.Name()+"/"+blob] = string(content)
		}
		return files
	}, func(t *testing.T, released testutil.Records) {
		plan(t)
		clones, plans, providers := snapshot(t, "data/repos"), snapshot(t, "plans"), snapshot(t, cached)
		t.Chdir(t.TempDir())
		for name, content := range released {
			writeFile(t, name, content, 0o600)
		}
		s := open(t, "data", "plans", roomy, WithCredentials(func(string) (string, error) { return "bot:hush", nil }))
		check(t, s.Restore(t.Context(), released["digest"], "a/b", 1))
		expectFiles(t, "data/repos", clones)
		expectFiles(t, "plans", plans)
		expectFiles(t, cached, providers)
		if got := pack(t, s, 1); got != released["digest"] {
			t.Errorf("the archive has the digest %s, that of the release %s", got, released["digest"])
		}
	})
}
