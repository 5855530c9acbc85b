package proctree

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// becomeKeeper makes this process adopt orphans, and returns the attributes of a command that dies with it.
func becomeKeeper() *syscall.SysProcAttr {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // since Linux 3.4
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}

// Tie makes a process, or with a negative ID a process group, die with the calling process, even if that is killed. Each
// end of a pipe is set to send SIGKILL when the other end closes. The parent-death signal reaches only a child, and a
// change of user clears it.
func Tie(id int) {
	var ends [2]int
	if unix.Pipe2(ends[:], unix.O_CLOEXEC) != nil {
		return
	}
	for _, end := range ends {
		_, _ = unix.FcntlInt(uintptr(end), unix.F_SETOWN, id)
		_, _ = unix.FcntlInt(uintptr(end), unix.F_SETSIG, int(unix.SIGKILL))
		_, _ = unix.FcntlInt(uintptr(end), unix.F_SETFL, unix.O_ASYNC)
	}
}
