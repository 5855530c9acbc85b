package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// asDemo makes the test binary run the demo.
const asDemo = "LOCKCLUSTER_TEST_AS_DEMO"

func TestMain(m *testing.M) {
	if os.Getenv(asDemo) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestFailedStartLeavesNothing(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	missing := filepath.Join(tmp, "missing")
	if err := run(t.Context(), missing, missing); err == nil || !strings.Contains(err.Error(), missing) {
		t.Errorf("got %v, want an error that names the missing program", err)
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("files are left: %v (error: %v)", left, err)
	}
}

// The demo tells the whole story, and leaves no file or process, also after a Ctrl-C.
func TestDemo(t *testing.T) {
	testutil.Long(t)
	lockcluster := filepath.Join(t.TempDir(), "lockcluster")
	if err := testutil.BuildCommand(testutil.Root(), lockcluster); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		interruptAt, story string
		code               int
	}{
		"complete":    {story: `(?s)Ran Plan.*Killing replica.*Ran Plan.*and its lock.*acme/infra/network.*Apply complete.*is merged`},
		"interrupted": {interruptAt: "opens a pull request", story: "Stopping all processes", code: exitInterrupted},
	} {
		t.Run(name, func(t *testing.T) { // not in parallel: two demos can choose the same free port
			var out testutil.Log
			tmp := t.TempDir()
			cmd := exec.Command(os.Args[0], lockcluster, atlantistest.Binary(t))
			cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), asDemo+"=1", "TMPDIR="+tmp), &out, &out
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { t.Log(out.String()) }()
			if c.interruptAt != "" {
				testutil.WaitFor(t, 3*patience, func() bool { return strings.Contains(out.String(), c.interruptAt) })
				_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGINT)
			}
			_ = cmd.Wait()
			if code := cmd.ProcessState.ExitCode(); code != c.code || !regexp.MustCompile(c.story).MatchString(out.String()) {
				t.Errorf("exit code %d, want %d and the output %s", code, c.code, c.story)
			}
			if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
				t.Errorf("files are left: %v (error: %v)", left, err)
			}
			all, err := exec.Command("ps", "-A", "-ww", "-o", "args=").Output()
			if left := regexp.MustCompile(".*"+regexp.QuoteMeta(tmp)+".*").FindAllString(string(all), -1); err != nil || left != nil {
				t.Errorf("processes are left: %q (error: %v)", left, err)
			}
		})
	}
}
