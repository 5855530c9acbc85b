package testutil

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Release is a released commit, whose stored data every later build must open.
type Release struct {
	Commit string
	Level  int // the highest level of the rules that it knows
}

// Releases returns all releases, the oldest first.
func Releases() []Release { return []Release{{"cbb9c9f", 1}, {"d3d6c7f", 8}, {"58a78d1", 9}} }

// Source extracts the release from the git history and returns its directory. Where the history is
// missing, as in a shallow clone or a source archive, it skips the test.
func (r Release) Source(t testing.TB) string {
	t.Helper()
	if out, err := exec.Command("git", "cat-file", "-e", r.Commit+"^{commit}").CombinedOutput(); err != nil {
		t.Skipf("release %s is not in the git history (run git fetch --unshallow): %v %s", r.Commit, err, out)
	}
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	root := strings.TrimSpace(runIn(t, "", "git", "rev-parse", "--show-toplevel"))
	runIn(t, root, "git", "archive", "-o", archive, r.Commit)
	runIn(t, dir, "tar", "-xf", archive)
	return dir
}

// Binary builds the release's lockcluster program from [Release.Source] and returns its path. If
// LOCKCLUSTER_RELEASES names a directory, it uses the program lockcluster-COMMIT in it instead.
func (r Release) Binary(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("LOCKCLUSTER_RELEASES"); dir != "" {
		return filepath.Join(dir, "lockcluster-"+r.Commit)
	}
	dir := r.Source(t)
	runIn(t, dir, "go", "build", "-buildvcs=false", "-ldflags=-w", "-o", "lockcluster", "./cmd/lockcluster")
	return filepath.Join(dir, "lockcluster")
}

func runIn(t testing.TB, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}
