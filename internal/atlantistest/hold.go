package atlantistest

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// stepScript records "PROJECT@VERSION" for a step, and blocks while the step is held. The version defaults to the
// one that is checked out. It opens the gate for writing first, because a reader's open blocks after the release.
const stepScript = `#!/bin/sh
project=${PWD##*/}
echo "$project@${2:-$(sed -n '1s/^# //p' main.tf)}" >>"$RIG_DIR/$1.log"
hold=$RIG_DIR/holds/$1-$project
if [ -d "$hold" ] && ln -s "$$ $RIG_PROCESS" "$hold/reached" 2>/dev/null; then
  (exec 3<>"$hold/gate" <"$hold/gate" 3>&-; read -r _) 2>/dev/null || :
fi
`

// Hold stops one run of a step.
type Hold struct {
	rig  *Rig
	dir  string
	gate *os.File // a named pipe, which the step reads until it is closed
}

// Hold stops the next run of a project's step until [Hold.Release]. Later runs pass.
func (r *Rig) Hold(step Step, project string) *Hold {
	r.t.Helper()
	h := &Hold{rig: r, dir: filepath.Join(r.dir, "holds", string(step)+"-"+project)}
	staged, err := os.MkdirTemp(r.dir, "hold")
	r.check(err)
	r.check(syscall.Mkfifo(filepath.Join(staged, "gate"), 0o666))
	h.gate, err = os.OpenFile(filepath.Join(staged, "gate"), os.O_RDWR, 0)
	r.check(err)
	r.mu.Lock()
	r.holds = append(r.holds, h)
	r.mu.Unlock()
	r.check(os.MkdirAll(filepath.Dir(h.dir), 0o755))
	r.check(os.Rename(staged, h.dir))
	return h
}

// Hook returns the step of the pull request's pre-workflow hook.
func (p *Pull) Hook() Step { return Step("hook" + strconv.Itoa(p.Number)) }

// HoldHook stops the pull request's next command in its pre-workflow hook. It needs [Options.Hooks].
func (p *Pull) HoldHook() *Hold {
	p.rig.t.Helper()
	return p.rig.Hold(p.Hook(), "default")
}

// Reached reports whether a run has reached the hold, and has not been released.
func (h *Hold) Reached() bool {
	_, err := os.Lstat(filepath.Join(h.dir, "reached"))
	return err == nil
}

// Wait waits until a run has reached the hold.
func (h *Hold) Wait() {
	h.rig.t.Helper()
	testutil.WaitFor(h.rig.t, patience, h.Reached)
}

// Release lets the run continue. Further calls have no effect.
func (h *Hold) Release() {
	h.rig.t.Helper()
	if h.gate.Close() == nil {
		h.rig.check(os.Rename(h.dir, filepath.Dir(h.gate.Name())))
	}
}

// held returns the number of living runs of a process that are stopped at a hold.
func (r *Rig) held(p *Process) (n int) {
	holds, _ := os.ReadDir(filepath.Join(r.dir, "holds"))
	for _, hold := range holds {
		var pid int
		var process string
		run, _ := os.Readlink(filepath.Join(r.dir, "holds", hold.Name(), "reached"))
		if _, err := fmt.Sscan(run, &pid, &process); err == nil && process == filepath.Base(p.log) && syscall.Kill(pid, 0) == nil {
			n++
		}
	}
	return n
}
