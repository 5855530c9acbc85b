package atlantis_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const module = "github.com/lockcluster/lockcluster"

// "go get" finds the required version of the main module only if it is a commit of this history.
func TestRequiredVersionIsInTheHistory(t *testing.T) {
	testutil.Releases()[0].Source(t) // skips the test without the git history
	version := run(t, "", nil, "go", "list", "-m", "-f", "{{.Version}}", module)
	run(t, "", nil, "git", "merge-base", "--is-ancestor", version[strings.LastIndex(version, "-")+1:], "HEAD")
}

// TestProgramsOfReleases runs the client programs in testdata. "go get" fetches both modules from this git
// repository, so the test sees HEAD, not the working tree.
func TestProgramsOfReleases(t *testing.T) {
	testutil.Long(t)
	required := testutil.Release{Commit: "d3d6c7f"} // by go.mod
	for _, dir := range []string{required.Source(t), "../..", "."} {
		run(t, dir, nil, "go", "mod", "download")
	}
	t.Cleanup(e2e.RemoveBinary)
	nodes := e2e.Start(t, 1)
	head, root := run(t, "", nil, "git", "rev-parse", "HEAD"), run(t, "", nil, "git", "rev-parse", "--show-toplevel")
	// Other modules come from the user's module cache. Ours go into an empty one.
	resolve := []string{
		"GOPROXY=file://" + run(t, "", nil, "go", "env", "GOMODCACHE") + "/cache/download", "GONOPROXY=" + module, "GOSUMDB=off",
		"GOMODCACHE=" + t.TempDir(), "GOFLAGS=-modcacherw", "GIT_ALLOW_PROTOCOL=file",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://" + root + ".insteadOf", "GIT_CONFIG_VALUE_0=https://" + module,
	}
	for _, test := range []struct {
		name, program string
		get           []string
	}{
		{"first", "cbb9c9f", []string{module + "/rpc"}},
		{"required", "d3d6c7f", []string{module + "/compat/atlantis"}}, // with the main module's version in go.mod
		{"both", "d3d6c7f", []string{module, module + "/compat/atlantis"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(filepath.Join("testdata", test.program))); err != nil {
				t.Fatal(err)
			}
			run(t, dir, resolve, "go", "mod", "init", "example.com/program")
			get := []string{"get"}
			for _, path := range test.get {
				get = append(get, path+"@"+head)
			}
			run(t, dir, resolve, "go", get...)
			// Build what was fetched beside the user's module cache, whose packages are compiled already.
			fetched := run(t, dir, resolve, "go", "list", "-m", "-f", "-replace={{.Path}}={{.Dir}}", module+"...")
			t.Log(fetched)
			run(t, dir, nil, "go", append([]string{"mod", "edit"}, strings.Split(fetched, "\n")...)...)
			repo := "acme/" + test.name
			got := run(t, dir, []string{"GOPROXY=off"}, "go", append([]string{"run", ".", repo}, nodes.GRPC()...)...)
			if want := "granted\n" + repo + "/./default/ true"; got != want {
				t.Errorf("the program printed %q, want %q", got, want)
			}
		})
	}
}

// run returns the standard output of a program that must succeed.
func run(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	var diagnostics strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &diagnostics
	cmd.Env = append(append(cmd.Environ(), "GOWORK=off"), env...)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &diagnostics)
	}
	return strings.TrimSpace(string(out))
}
