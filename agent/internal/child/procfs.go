package child

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

// Processes may exit at any time, so the functions in this file skip what they cannot read.

// descriptor is an open file of a process.
type descriptor struct {
	path     string // /proc/PID/fd/N
	target   string // such as pipe:[INODE]
	readable bool
}

func (d descriptor) isPipe() bool { return strings.HasPrefix(d.target, "pipe:") }

// reopen returns a new read end of a pipe, or nil.
func (d descriptor) reopen() *os.File {
	f, err := os.OpenFile(d.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil
	}
	if info, err := f.Stat(); err != nil || info.Mode().Type() != fs.ModeNamedPipe ||
		d.target != fmt.Sprintf("pipe:[%d]", info.Sys().(*syscall.Stat_t).Ino) {
		_ = f.Close() // the descriptor was reused
		return nil
	}
	return f
}

func descriptors(p proctree.Process) []descriptor {
	dir := fmt.Sprintf("/proc/%d/fd/", p.PID)
	entries, _ := os.ReadDir(dir)
	var list []descriptor
	for _, entry := range entries {
		target, _ := os.Readlink(dir + entry.Name())
		// The link's mode is the descriptor's access mode.
		if info, err := entry.Info(); err == nil {
			list = append(list, descriptor{dir + entry.Name(), target, info.Mode()&0o400 != 0})
		}
	}
	return list
}

// findListener returns the first process that listens on a TCP port, or nil.
func findListener(procs []proctree.Status, port int) *proctree.Process {
	const listening = "0A"
	var sockets []string
	suffix := fmt.Sprintf(":%04X", port)
	for _, file := range []string{"/proc/net/tcp6", "/proc/net/tcp"} {
		table, _ := os.ReadFile(file)
		for line := range strings.Lines(string(table)) {
			if f := strings.Fields(line); len(f) > 9 && strings.HasSuffix(f[1], suffix) && f[3] == listening {
				sockets = append(sockets, "socket:["+f[9]+"]")
			}
		}
	}
	for _, c := range procs {
		if slices.ContainsFunc(descriptors(c.Process), func(d descriptor) bool { return slices.Contains(sockets, d.target) }) {
			return &c.Process
		}
	}
	return nil
}

// pipes is a set of descriptor targets.
type pipes map[string]bool

func writesTo(p proctree.Process, set pipes) bool {
	return slices.ContainsFunc(descriptors(p), func(d descriptor) bool { return !d.readable && set[d.target] })
}

// drainPipes reopens the pipes that Atlantis was reading and discards what its orphans write to
// them. Otherwise Terraform dies of SIGPIPE at its next output, and leaves an empty state file.
// The result shows which of those pipes have ended.
func drainPipes(orphans []proctree.Status) map[string]*atomic.Bool {
	// Pipes that still have a reader are left alone: those between orphans, and those inherited from the agent.
	read := pipes{}
	for _, d := range descriptors(proctree.Process{PID: os.Getpid()}) {
		read[d.target] = read[d.target] || !d.readable
	}
	var ends []descriptor
	for _, c := range orphans {
		for _, d := range descriptors(c.Process) {
			if d.isPipe() {
				ends = append(ends, d)
				read[d.target] = read[d.target] || d.readable
			}
		}
	}
	drained := map[string]*atomic.Bool{}
	for _, d := range ends {
		if read[d.target] {
			continue
		}
		f := d.reopen()
		if f == nil {
			continue
		}
		ended := new(atomic.Bool)
		read[d.target], drained[d.target] = true, ended
		go func() {
			defer f.Close()
			_, _ = io.Copy(io.Discard, f) // ends when the last writer exits
			ended.Store(true)
		}()
	}
	return drained
}
