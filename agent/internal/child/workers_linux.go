package child

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Workers returns those that are running. It may miss some.
func (p *Process) Workers() (workers []Worker) {
	if !p.Visible() {
		return nil
	}
	for _, pid := range childrenOf(p.PID()) {
		if dir := p.cloneOf(pid); dir != "" {
			workers = append(workers, Worker{pid, dir})
		}
	}
	return workers
}

// cloneOf returns where below DATA/repos a process was started, or "". Atlantis sets DIR for steps and hooks, which
// may change their working directory, but not for git.
func (p *Process) cloneOf(pid int) string {
	environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	_, dir, _ := strings.Cut("\x00"+string(environ), "\x00DIR=")
	dir, _, _ = strings.Cut(dir, "\x00")
	cwd, _ := os.Readlink(fmt.Sprintf("/proc/%d/cwd", pid))
	for _, path := range []string{dir, cwd} {
		for _, prefix := range p.clones {
			if below, ok := strings.CutPrefix(path, prefix); ok {
				return below
			}
		}
	}
	return ""
}

// childrenOf reads each thread's list. A kernel without those lists costs a scan of all processes.
func childrenOf(parent int) (pids []int) {
	tasks := fmt.Sprintf("/proc/%d/task/", parent)
	if _, err := os.Stat(tasks + strconv.Itoa(parent) + "/children"); err != nil {
		for _, c := range listProcs() {
			if c.parent == parent {
				pids = append(pids, c.pid)
			}
		}
		return pids
	}
	threads, _ := os.ReadDir(tasks)
	for _, thread := range threads {
		list, _ := os.ReadFile(tasks + thread.Name() + "/children")
		for word := range strings.FieldsSeq(string(list)) {
			if pid, err := strconv.Atoi(word); err == nil && !slices.Contains(pids, pid) {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// Interrupt sends SIGINT to the process and its descendants, as Ctrl-C does: a shell does not pass it on. It returns
// their number.
func (w Worker) Interrupt() (signalled int) {
	family := []int{w.pid}
	for i := 0; i < len(family); i++ {
		family = append(family, childrenOf(family[i])...)
	}
	for _, pid := range family {
		if syscall.Kill(pid, syscall.SIGINT) == nil {
			signalled++
		}
	}
	return signalled
}
