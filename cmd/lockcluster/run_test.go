package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

const runKey = "jobs/backup/./default/"

// lockedRun is a "locks run" in the background.
type lockedRun struct {
	cmd *exec.Cmd
	out *testutil.Log
}

func (d *devRun) startRun(t *testing.T, dir, script string, flags ...string) *lockedRun {
	t.Helper()
	arguments := append([]string{"locks", "run", runKey, "--endpoints", d.endpoints()}, flags...)
	r := &lockedRun{exec.CommandContext(t.Context(), binary, append(arguments, "--", "sh", "-c", script)...), &testutil.Log{}}
	r.cmd.Dir, r.cmd.Stdout, r.cmd.Stderr, r.cmd.WaitDelay = dir, r.out, r.out, commandTimeout
	if err := r.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *lockedRun) await(t *testing.T, text string) *lockedRun {
	t.Helper()
	testutil.WaitFor(t, 2*commandTimeout, func() error {
		if !strings.Contains(r.out.String(), text) {
			return fmt.Errorf("no %q in %q", text, r.out.String())
		}
		return nil
	})
	return r
}

func (r *lockedRun) want(t *testing.T, code int, text string) {
	t.Helper()
	defer time.AfterFunc(2*commandTimeout, func() { _ = r.cmd.Process.Kill() }).Stop()
	_ = r.cmd.Wait() // the exit code follows
	answer{code: r.cmd.ProcessState.ExitCode(), stdout: r.out.String()}.want(t, code, text)
}

func TestRunsNeverOverlapWhenTheLeaderIsKilled(t *testing.T) {
	testutil.Long(t)
	const runs, killed = 20, 5
	d, dir := startDev(t, "--base-port", freeBasePort(t, 3)), t.TempDir()
	// Holder number 5 stays until the leader is dead. mkdir fails if two commands overlap.
	script := fmt.Sprintf(`mkdir inside || exit 9; echo $LOCKCLUSTER_FENCING_TOKEN >>tokens
if [ $(wc -l <tokens) -eq %d ]; then until [ -e killed ]; do sleep 0.05; done; fi; sleep 0.05; rmdir inside`, killed)
	var all []*lockedRun
	for range runs {
		all = append(all, d.startRun(t, dir, script, "--ttl", "1m", "--timeout", "1m"))
	}
	tokens := func() []string {
		text, _ := os.ReadFile(filepath.Join(dir, "tokens"))
		return strings.Fields(string(text))
	}
	testutil.WaitFor(t, 2*commandTimeout, func() error {
		if n := len(tokens()); n != killed {
			return fmt.Errorf("%d commands have started", n)
		}
		return nil
	})
	leader := clusterStatus(t, d).Leader
	pid := d.node(leader).PID
	if pid == 0 {
		t.Fatalf("no process for leader %q", leader)
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "killed"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, r := range all {
		r.want(t, 0, "")
	}
	last := 0
	for _, token := range tokens() {
		_, text, _ := strings.Cut(token, ":")
		counter, _ := strconv.Atoi(text)
		if counter <= last {
			t.Errorf("token %s after counter %d", token, last)
		}
		last = counter
	}
	if len(tokens()) != runs {
		t.Errorf("%d of %d commands ran", len(tokens()), runs)
	}
	t.Logf("killed leader %s during command %d; tokens %v", leader, killed, tokens())
}

func TestRun(t *testing.T) {
	testutil.Long(t)
	d, dir := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1)), t.TempDir()
	const idle = "echo started; while :; do sleep 0.05; done"
	forceRelease := func() { d.do(t, "locks", "force-release", runKey, "--user", "ops", "--reason", "test").want(t, 0, "") }

	d.startRun(t, dir, "echo $LOCKCLUSTER_LOCK_KEY; exit 7").want(t, 7, runKey)
	d.startRun(t, dir, "kill -9 $$").want(t, 137, "")
	lockclusterCommand(t, "locks", "run", runKey, "--endpoints", d.endpoints(), "--", "./missing").want(t, 127, "missing")
	d.do(t, "locks", "run", runKey, "true").want(t, 2, "then -- and the command")

	// The lock is held until the command's children have exited.
	parent := d.startRun(t, dir, "(until [ -e end ]; do sleep 0.05; done) >/dev/null 2>&1 & echo started", "--reason", "nightly").await(t, "started")
	d.startRun(t, dir, "true", "--no-wait").want(t, 3, "nightly")
	d.startRun(t, dir, "true", "--wait-timeout", "3s").want(t, 3, "not free within 3s")
	waiter := d.startRun(t, dir, "true").await(t, "waiting")
	_ = waiter.cmd.Process.Signal(syscall.SIGTERM)
	waiter.want(t, 3, "was not run")
	d.do(t, "locks", "list", "--older-than", "1s").want(t, 0, runKey)
	d.do(t, "locks", "list", "--older-than", "1h").want(t, 0, "no locks")
	if err := os.WriteFile(filepath.Join(dir, "end"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	parent.want(t, 0, "")

	signalled := d.startRun(t, dir, "trap 'exit 5' TERM; "+idle, "--no-wait").await(t, "started")
	_ = signalled.cmd.Process.Signal(syscall.SIGTERM)
	signalled.want(t, 5, "")

	// A lost lock is no success, whether the command exits with 0 or ignores SIGTERM.
	for _, script := range []string{"trap 'exit 0' TERM; " + idle, "(trap '' TERM; " + idle + ") & wait"} {
		lost := d.startRun(t, dir, script, "--kill-after", "500ms").await(t, "started")
		forceRelease()
		lost.want(t, 3, "lock lost")
	}

	if runtime.GOOS == "linux" {
		orphan := d.startRun(t, dir, "("+idle+") & wait").await(t, "started")
		_ = orphan.cmd.Process.Kill()
		begun := time.Now()
		if orphan.want(t, -1, ""); time.Since(begun) >= orphan.cmd.WaitDelay { // its output stays open while a child lives
			t.Error("a child of the command outlived locks run")
		}
	}

	d.do(t, "cluster", "feature", "disable", "enhanced-timeouts", "priority-queuing").want(t, 0, "")
	d.startRun(t, dir, "true").want(t, 1, "feature enable priority-queuing enhanced-timeouts")
}
