package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// startInTerminal runs a script with job control on a new terminal, and types "yes". The script's function
// "run" runs its argument under a lock.
func (d *devRun) startInTerminal(t *testing.T, script string) *lockedRun {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { _ = keyboard.Close() })
	check(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	check(err)
	tty, err := os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	check(err)
	defer tty.Close()
	script = fmt.Sprintf(`run() { "$0" locks run %s --endpoints %s -- sh -c "$1"; }; %s`, runKey, d.endpoints(), script)
	r := &lockedRun{exec.CommandContext(t.Context(), "sh", "-mc", script, binary), &testutil.Log{}}
	r.cmd.Dir, r.cmd.Stdin, r.cmd.Stdout, r.cmd.Stderr = t.TempDir(), tty, tty, tty
	r.cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	check(r.cmd.Start())
	go func() { _, _ = io.Copy(r.out, keyboard) }()
	_, err = keyboard.WriteString("yes\n")
	check(err)
	return r
}

func TestRunInATerminal(t *testing.T) {
	testutil.Long(t)
	d := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1))
	for name, script := range map[string]string{
		"a pager keeps the terminal": `run 'echo started; until [ -e end ]; do sleep 0.05; done' |
			{ read line; read answer </dev/tty; touch end; echo "got $answer"; }`,
		"terminal signals do not stop it": `run 'read _ _ _ run _ </proc/$PPID/stat; kill -TTIN $run $PPID; kill -TTOU $run $PPID' && echo got yes`,
		"descriptors are inherited":       `echo got yes >file; run 'cat <&3' 3<file`,
		"a daemon does not keep the terminal": `run 'read _ _ _ run _ </proc/$PPID/stat
			setsid sh -c "until [ \$(cut -d\  -f8 /proc/$run/stat) = $run ]; do sleep 0.05; done; echo got yes" &'`,
		"a prompt on stdin":            `run 'read answer; echo "got $answer"'`,
		"a prompt without stdin":       `run 'read answer </dev/tty; echo "got $answer"' </dev/null`,
		"a prompt in a pipeline fails": `run 'read answer || echo failed' | grep failed && echo got yes`,
		"a script keeps the terminal": `(run 'read _ _ _ run _ </proc/$PPID/stat
			read _ _ _ _ group _ _ foreground _ </proc/$run/stat; [ $group = $foreground ]' </dev/null &&
			echo got yes)`,
	} {
		t.Run(name, func(t *testing.T) { d.startInTerminal(t, script).await(t, "got yes").want(t, 0, "") })
	}
}

func TestRunStopsItsCommand(t *testing.T) {
	testutil.Long(t)
	d, dir := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1)), t.TempDir()
	const child = `(trap 'echo child; exit' TERM; %s; echo started; while :; do sleep 0.05; done) 2>/dev/null & `
	for name, c := range map[string]struct{ script, want string }{
		"before its children": {`trap 'sleep 0.3; echo command; exit 5' TERM; ` + fmt.Sprintf(child, ":") + "wait", "command\nchild"},
		"while it is stopped": {`trap 'echo command; exit 5' TERM; ` +
			fmt.Sprintf(child, "until grep -q stopped /proc/$$/status; do sleep 0.05; done") + "kill -STOP $$", "command\nchild"},
		"after it has exited": {fmt.Sprintf(child, "while [ -e /proc/$$ ]; do sleep 0.05; done") + "exit 5", "child"},
	} {
		t.Run(name, func(t *testing.T) {
			signalled := d.startRun(t, dir, c.script).await(t, "started")
			_ = signalled.cmd.Process.Signal(syscall.SIGTERM)
			signalled.want(t, 5, c.want)

			lost := d.startRun(t, dir, c.script).await(t, "started")
			d.do(t, "locks", "force-release", runKey, "--user", "ops", "--reason", "test").want(t, 0, "")
			lost.want(t, 3, c.want)
		})
	}
}

// Work outside the command's process group does not outlive the lock.
func TestRunTendsAllDescendants(t *testing.T) {
	testutil.Long(t)
	d := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1))
	forceRelease := func(t *testing.T, r *lockedRun) {
		d.do(t, "locks", "force-release", runKey, "--user", "ops", "--reason", "test").want(t, 0, "")
		r.want(t, 3, "lock lost")
	}
	signal := func(s syscall.Signal) func(*testing.T, *lockedRun) {
		return func(t *testing.T, r *lockedRun) {
			_ = r.cmd.Process.Signal(s)
			r.want(t, 128+int(s), "")
		}
	}
	for how, script := range map[string]string{
		"timeout":     "timeout 600 sh work & ",
		"setsid":      "setsid sh -c 'sh work; exit' & ",
		"double fork": "(setsid sh work &); ",
	} {
		for name, c := range map[string]struct {
			trap, killAfter string
			end             func(*testing.T, *lockedRun)
		}{
			"lost":             {"-", "50s", forceRelease},
			"lost and ignored": {"''", "100ms", forceRelease},
			"SIGTERM":          {"-", "50s", signal(syscall.SIGTERM)},
			"SIGKILL": {"''", "50s", func(t *testing.T, r *lockedRun) {
				_ = r.cmd.Process.Kill()
				r.want(t, -1, "") // waits for the keeper, which has the same output
				d.do(t, "locks", "force-release", runKey, "--user", "ops", "--reason", "test").want(t, 0, "")
			}},
			"exit": {"-", "50s", func(t *testing.T, r *lockedRun) {
				_ = os.Remove(r.cmd.Dir + "/command")
				r.await(t, "which the command has left running")
				d.startRun(t, r.cmd.Dir, "true", "--no-wait").want(t, 3, "")
				_ = os.Remove(r.cmd.Dir + "/work")
				r.want(t, 0, "")
			}},
		} {
			t.Run(how+"/"+name, func(t *testing.T) {
				dir := t.TempDir()
				work := "trap " + c.trap + " TERM; echo $$ >pid; while [ -e work ]; do sleep 0.05; done"
				if err := os.WriteFile(dir+"/work", []byte(work), 0o600); err != nil {
					t.Fatal(err)
				}
				r := d.startRun(t, dir, "exec >/dev/null 2>&1; touch command; "+script+"while [ -e command ]; do sleep 0.05; done", "--kill-after", c.killAfter)
				var pid int
				testutil.WaitFor(t, commandTimeout, func() error {
					text, _ := os.ReadFile(dir + "/pid")
					_, err := fmt.Sscan(string(text), &pid)
					return err
				})
				c.end(t, r)
				if syscall.Kill(pid, 0) == nil {
					t.Error("the work has outlived the lock")
				}
			})
		}
	}
}
