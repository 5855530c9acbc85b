package child

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

// Worker is a child process that Atlantis has started in a clone and waits for. A daemon is none: it becomes the
// keeper's child.
type Worker struct {
	process proctree.Process
	dir     string // below DATA/repos
}

// In reports whether the process was started in a pull request's directory.
func (w Worker) In(p Pull) bool { return strings.HasPrefix(w.dir, p.Dir()+"/") }

// Visible reports whether [Process.Workers] can find any. That needs procfs, and access to Atlantis's entry in it.
func (p *Process) Visible() bool { return p.listener.Load() != nil }

// clones holds what the paths of clones begin with: as Atlantis spells it, and as the kernel does.
type clones []string

func clonePrefixes(dataDir string) clones {
	dir := filepath.Join(dataDir, "repos")
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return []string{dir + "/", resolved + "/"}
	}
	return []string{dir + "/"}
}

// of returns where below DATA/repos a process was started, or "". Atlantis sets DIR for steps and hooks, which
// may change their working directory, but not for git.
func (c clones) of(pid int) string {
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	_, dir, _ := strings.Cut("\x00"+string(environ), "\x00DIR=")
	dir, _, _ = strings.Cut(dir, "\x00")
	cwd, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	for _, path := range []string{dir, cwd} {
		for _, prefix := range c {
			if below, ok := strings.CutPrefix(path, prefix); ok {
				return below
			}
		}
	}
	return ""
}

// Workers returns those that are running. It may miss some.
func (p *Process) Workers() (workers []Worker) {
	if !p.Visible() {
		return nil
	}
	for _, c := range p.listener.Load().Children() {
		if dir := p.clones.of(c.PID); dir != "" {
			workers = append(workers, Worker{c.Process, dir})
		}
	}
	return workers
}

// Interrupt sends SIGINT to the process and its descendants, as Ctrl-C does: a shell does not pass it on. It returns
// their number.
func (w Worker) Interrupt() (signalled int) {
	for _, c := range append([]proctree.Status{{Process: w.process}}, w.process.Descendants()...) {
		if c.Signal(syscall.SIGINT) {
			signalled++
		}
	}
	return signalled
}
