package proctree

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

var ownProcfs = sync.OnceValue(func() bool {
	self, _ := os.Readlink("/proc/self") // differs in the procfs of another PID namespace
	return self == strconv.Itoa(os.Getpid())
})

// Exact reports whether procfs is available. Without it, all lists of processes are empty.
func Exact() bool { return ownProcfs() }

// Process identifies a process, also after its ID has been reused.
type Process struct {
	PID     int
	Started string // in clock ticks since boot
}

// Status is a process as procfs showed it.
type Status struct {
	Process
	Name          string
	Parent, Group int
	caught        uint64 // a mask of signals
}

// Catches reports whether the process has a handler for a signal.
func (s Status) Catches(signal syscall.Signal) bool { return s.caught&(1<<(signal-1)) != 0 }

// stat returns only the ID of a process that is gone.
func stat(pid int) Status {
	s := Status{Process: Process{PID: pid}}
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	end := bytes.LastIndexByte(line, ')') // of the name, which may contain anything
	fields := strings.Fields(string(line[end+1:]))
	const parent, group, starttime, sigcatch = 1, 2, 19, 31 // see proc_pid_stat(5)
	if !Exact() || len(fields) <= sigcatch {
		return s
	}
	s.Name, s.Started = string(line[bytes.IndexByte(line, '(')+1:end]), fields[starttime]
	s.Parent, _ = strconv.Atoi(fields[parent])
	s.Group, _ = strconv.Atoi(fields[group])
	s.caught, _ = strconv.ParseUint(fields[sigcatch], 10, 64)
	return s
}

// Exists reports whether the process has not been reaped. Without procfs it is always true.
func (p Process) Exists() bool { return stat(p.PID).Process == p }

// Running reports whether a process of the same user has not begun to exit. It loses its executable before its files and children.
func (p Process) Running() bool {
	_, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.PID))
	return err == nil && p.Exists()
}

// Signal reports whether the signal was sent. Since Linux 5.4, a pidfd keeps it from reaching a later process with the same ID.
func (p Process) Signal(s syscall.Signal) bool {
	handle, _ := os.FindProcess(p.PID) // never fails on Unix
	defer func() { _ = handle.Release() }()
	return p.Exists() && handle.Signal(s) == nil
}

// Descendants scans all processes, and returns parents first. It may miss those whose parent exits meanwhile.
func (p Process) Descendants() []Status {
	entries, _ := os.ReadDir("/proc")
	children := map[int][]Status{}
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil {
			s := stat(pid)
			children[s.Parent] = append(children[s.Parent], s)
		}
	}
	family := []Status{{Process: p}}
	for i := 0; i < len(family); i++ {
		if parent := family[i]; parent.Exists() { // so the ID was its own throughout the scan
			family = append(family, children[parent.PID]...)
		}
	}
	return family[1:]
}

// Children reads each thread's list, which is cheap but may miss a child while another exits. A kernel without those
// lists costs a scan of all processes.
func (p Process) Children() (children []Status) {
	tasks := fmt.Sprintf("/proc/%d/task/", p.PID)
	if _, err := os.Stat("/proc/thread-self/children"); err != nil {
		return slices.DeleteFunc(p.Descendants(), func(s Status) bool { return s.Parent != p.PID })
	}
	threads, _ := os.ReadDir(tasks)
	for _, thread := range threads {
		list, _ := os.ReadFile(tasks + thread.Name() + "/children")
		for word := range strings.FieldsSeq(string(list)) {
			pid, _ := strconv.Atoi(word)
			if s := stat(pid); s.Parent == p.PID && !slices.ContainsFunc(children, func(c Status) bool { return c.PID == pid }) {
				children = append(children, s)
			}
		}
	}
	if !p.Exists() {
		return nil
	}
	return children
}
