package cli

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

func TestPruneKeepsTheLatestAndForeignFiles(t *testing.T) {
	const latest = "locks-20250101T000000Z.snap" // the clock has gone back
	dir := t.TempDir()
	want := []string{latest, "locks-20260301T000000Z.snap", "locks-before-upgrade.snap"}
	for _, name := range append([]string{"locks-20260101T000000Z.snap", "locks-20260201T000000Z.snap"}, want...) {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := pruneBackups(dir, latest, 1); err != nil {
		t.Fatal(err)
	}
	if got, _ := fs.Glob(os.DirFS(dir), "*"); !slices.Equal(got, want) {
		t.Errorf("left %q, want %q", got, want)
	}
}

func TestKeepFreesSpaceEvenIfTheSaveFails(t *testing.T) {
	const recent = ".locks-20260301T000000Z.snap.part-2"
	dir, old := t.TempDir(), time.Now().Add(-25*time.Hour)
	want := []string{recent, ".other.snap.part-3", "locks-20260201T000000Z.snap", "locks-20260301T000000Z.snap"}
	for _, name := range append([]string{".locks-20260101T000000Z.snap.part-1", "locks-20260101T000000Z.snap"}, want...) {
		path := filepath.Join(dir, name)
		err := os.WriteFile(path, nil, 0o600)
		if err == nil && name != recent {
			err = os.Chtimes(path, old, old)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	noNode := httptest.NewServer(http.NotFoundHandler())
	defer noNode.Close()
	code, _, stderr := command(t, nil, "cluster", "snapshot", "save", dir, "--keep=2", "--timeout=200ms", "--endpoints", noNode.Listener.Addr().String())
	if got, _ := fs.Glob(os.DirFS(dir), "*"); code == 0 || !slices.Equal(got, want) {
		t.Errorf("exit code %d, left %q, want %q: %s", code, got, want, stderr)
	}
}

func TestKeepRejectsBadUsage(t *testing.T) {
	for _, words := range [][]string{{"dir", "--keep=0"}, {"dir", "--keep=-1"}, {"-", "--keep=2"}, {"dir", "--keep=2", "--force"}} {
		if code, _, stderr := command(t, nil, append([]string{"cluster", "snapshot", "save"}, words...)...); code != 2 {
			t.Errorf("%q: exit code %d: %s", words, code, stderr)
		}
	}
}
