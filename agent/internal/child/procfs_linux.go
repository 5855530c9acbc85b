package child

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// proc is a process as procfs shows it. Processes may exit at any time, so the functions in this
// file skip what they cannot read.
type proc struct {
	pid, parent, session int
	zombie               bool
}

func listProcs() []proc {
	entries, _ := os.ReadDir("/proc")
	var procs []proc
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		// PID (NAME) STATE PARENT GROUP SESSION ...; NAME may contain anything.
		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")
		fields := strings.SplitN(string(stat[bytes.LastIndexByte(stat, ')')+1:]), " ", 6)
		if len(fields) < 6 {
			continue
		}
		parent, _ := strconv.Atoi(fields[2])
		session, _ := strconv.Atoi(fields[4])
		procs = append(procs, proc{pid: pid, parent: parent, session: session, zombie: fields[1] == "Z"})
	}
	return procs
}

// descriptor is an open file of a process.
type descriptor struct {
	path     string // /proc/PID/fd/N
	target   string // such as pipe:[INODE]
	readable bool
}

func (c proc) descriptors() []descriptor {
	dir := fmt.Sprintf("/proc/%d/fd/", c.pid)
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

// findListener returns the first process that listens on a TCP port, or 0.
func findListener(procs []proc, port int) int {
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
		if slices.ContainsFunc(c.descriptors(), func(d descriptor) bool { return slices.Contains(sockets, d.target) }) {
			return c.pid
		}
	}
	return 0
}

// drainPipes reopens the pipes that Atlantis was reading and discards what its orphans write to
// them. Otherwise Terraform dies of SIGPIPE at its next output, and leaves an empty state file. A
// write between Atlantis's death and this call still fails.
func drainPipes(orphans []proc) {
	// Pipes that still have a reader are left alone: those between orphans, and the agent's output.
	read := map[string]bool{}
	for _, fd := range []int{syscall.Stdout, syscall.Stderr} {
		var stat syscall.Stat_t
		if syscall.Fstat(fd, &stat) == nil {
			read[fmt.Sprintf("pipe:[%d]", stat.Ino)] = true
		}
	}
	var pipes []descriptor
	for _, c := range orphans {
		for _, d := range c.descriptors() {
			if strings.HasPrefix(d.target, "pipe:") {
				pipes = append(pipes, d)
				read[d.target] = read[d.target] || d.readable
			}
		}
	}
	for _, d := range pipes {
		if read[d.target] {
			continue
		}
		f, err := os.OpenFile(d.path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
		if err != nil {
			continue
		}
		if info, err := f.Stat(); err != nil || info.Mode().Type() != fs.ModeNamedPipe ||
			d.target != fmt.Sprintf("pipe:[%d]", info.Sys().(*syscall.Stat_t).Ino) {
			_ = f.Close() // the descriptor was reused
			continue
		}
		read[d.target] = true
		go func() {
			defer f.Close()
			_, _ = io.Copy(io.Discard, f) // ends when the last writer exits
		}()
	}
}
