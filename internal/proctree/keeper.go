package proctree

import (
	"encoding/gob"
	"errors"
	"io"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// Keep registers a keeper. Call it from an init function: in the process that [Start] has started under that name, it
// starts the command, calls tend, kills what is left of the tree, and exits. abandoned is closed when the caller of
// Start has died.
func Keep(name string, tend func(t *Tree, abandoned <-chan struct{}, args []string)) {
	if len(os.Args) < 2 || os.Args[0] != name {
		return
	}
	// A supervisor may signal every process. Ignoring the signals instead would be inherited.
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		if !signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	fd, _ := strconv.Atoi(os.Args[1])
	syscall.CloseOnExec(fd)
	conn := os.NewFile(uintptr(fd), "caller")
	var r request
	if gob.NewDecoder(conn).Decode(&r) != nil {
		os.Exit(1)
	}
	responses := gob.NewEncoder(conn) // fails only if the caller has died
	pid, err := r.start()
	if err != nil {
		errno := syscall.EINVAL
		errors.As(err, &errno)
		_ = responses.Encode(started{Errno: errno})
		os.Exit(1)
	}
	t := newTree(os.Getpid(), stat(pid).Process)
	_ = responses.Encode(started{Command: t.command})
	go t.reapAll(responses)
	abandoned := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, conn)
		close(abandoned)
	}()
	tend(t, abandoned, os.Args[2:])
	t.Kill()
	os.Exit(0)
}

// start runs on the main thread, as init functions do. Linux sends the parent-death signal when that thread exits.
func (r request) start() (pid int, err error) {
	attributes := becomeKeeper()
	switch r.Placement {
	case Background:
		attributes.Setpgid = true
	case Foreground:
		attributes.Foreground = true
		attributes.Ctty, err = syscall.Open("/dev/tty", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	case Session:
		attributes.Setsid = true
	}
	if err != nil {
		return 0, err
	}
	return syscall.ForkExec(r.Path, r.Args, &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}, Sys: attributes})
}

// reapAll reports the command's exit, and returns when the tree is empty: a subreaper without children has no descendants.
func (t *Tree) reapAll(responses *gob.Encoder) {
	for pid, status := range reap {
		if pid == t.command.PID && !closed(t.exited) {
			_ = responses.Encode(status)
			close(t.exited)
			if !Exact() {
				break
			}
		}
	}
	for group := -t.command.PID; !Exact() && syscall.Kill(group, 0) == nil; time.Sleep(pollInterval) {
		_, _ = syscall.Wait4(group, nil, syscall.WNOHANG, nil)
	}
	close(t.done)
}

// reap yields each child of this process when it exits, until none is left.
func reap(yield func(pid int, status syscall.WaitStatus) bool) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		if !errors.Is(err, syscall.EINTR) && (err != nil || !yield(pid, status)) {
			return
		}
	}
}
