package cli

import (
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// startTied starts cmd, whose process group then dies with this process, even by SIGKILL: each end of a pipe is set to
// send SIGKILL to the group when the other end closes. A parent-death signal would reach only cmd itself.
func startTied(cmd *exec.Cmd) (release func(), err error) {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // the init process of a container may not reap orphans
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	release = func() { _, _ = r.Close(), w.Close() }
	if err := cmd.Start(); err != nil {
		release()
		return nil, err
	}
	for _, fd := range []uintptr{r.Fd(), w.Fd()} {
		_, _ = unix.FcntlInt(fd, unix.F_SETOWN, -cmd.Process.Pid)
		_, _ = unix.FcntlInt(fd, unix.F_SETSIG, int(unix.SIGKILL))
		_, _ = unix.FcntlInt(fd, unix.F_SETFL, unix.O_ASYNC)
	}
	return release, nil
}
