package child

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The disk ID and the marks of each release are read, and the agent's files keep their names and fields.
func TestReleasedDisk(t *testing.T) {
	pull := Pull{Repo: "acme/infra", Number: 7}
	write := func(t *testing.T) testutil.Records {
		dir, files := t.TempDir(), testutil.Records{}
		check(t, openDisk(t, Settings{DataDir: dir}).Mark(pull.Repo, pull.Number, "mark"))
		check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			content, err := os.ReadFile(filepath.Join(dir, name))
			files[name] = string(content)
			return err
		}))
		return files
	}
	testutil.CheckRecorded(t, write, func(t *testing.T, released testutil.Records) {
		dir, written := t.TempDir(), write(t)
		for name, content := range released {
			check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o700))
			check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
			if got, ok := written[name]; !ok {
				t.Errorf("%s is no longer written", name)
			} else if filepath.Dir(name) == "lockcluster/marks" {
				testutil.KeepsJSON(t, name, got, content)
			}
		}
		d := openDisk(t, Settings{DataDir: dir})
		pulls, err := d.Pulls()
		check(t, err)
		if mark := d.Marked(pull.Repo, pull.Number); mark != "mark" || !slices.Equal(pulls, []Pull{pull}) || d.IDs()[0] != released["lockcluster/id"] {
			t.Errorf("mark %q, pull requests %v, IDs %q", mark, pulls, d.IDs())
		}
	})
}
