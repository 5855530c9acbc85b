// Package proctree runs a command and keeps track of all its descendants.
//
// A keeper, which is a second process of the calling program, stands between the caller and the command. It adopts
// every orphan, so neither setsid nor a double fork leaves the tree, and it outlives a killed caller to clean up.
// That needs Linux and procfs. Elsewhere the tree is the command's process group.
package proctree

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pollInterval = 20 * time.Millisecond
	// killTimeout ends the wait for processes that SIGKILL does not end: another user's, or those on a hung mount.
	killTimeout = 10 * time.Second
)

// Placement is the command's place in job control. It always leads a process group.
type Placement int

// The placements.
const (
	Background Placement = iota
	Foreground           // it gets the caller's terminal
	Session              // it leads a session without a terminal
)

// The caller sends a request. The keeper sends started, and later the command's wait status.
type (
	request struct {
		Path      string
		Args      []string
		Placement Placement
	}
	started struct {
		Command Process
		Errno   syscall.Errno
	}
)

// ExitError is the wait status of a command that has failed.
type ExitError struct{ syscall.WaitStatus }

func (e ExitError) Error() string {
	if e.Signaled() {
		return "signal: " + e.Signal().String()
	}
	return "exit status " + strconv.Itoa(e.ExitStatus())
}

var errKeeperKilled = errors.New("the keeper process was killed: check for processes that the command has left")

// Tree is a started command with its descendants. It is safe for concurrent use.
type Tree struct {
	keeper, command Process
	err             error // set before exited is closed
	keeperErr       error // set before done is closed
	exited, done    chan struct{}
}

// Start runs cmd's Path, Args, Env, streams and ExtraFiles under a keeper that was registered with [Keep], and that
// receives keeperArgs. The keeper holds the ExtraFiles too.
func Start(cmd *exec.Cmd, placement Placement, keeperName string, keeperArgs ...string) (*Tree, error) {
	if cmd.Err != nil {
		return nil, cmd.Err
	}
	keeper, conn, err := startKeeper(cmd, keeperName, keeperArgs)
	if err != nil {
		return nil, fmt.Errorf("start a keeper process: %w", err)
	}
	var response started
	responses := gob.NewDecoder(conn)
	if gob.NewEncoder(conn).Encode(request{cmd.Path, cmd.Args, placement}) != nil || responses.Decode(&response) != nil {
		err = errKeeperKilled
	} else if response.Errno != 0 {
		err = &fs.PathError{Op: "fork/exec", Path: cmd.Path, Err: response.Errno}
	}
	if err != nil {
		_, _ = conn.Close(), keeper.Wait()
		return nil, err
	}
	t := newTree(keeper.Process.Pid, response.Command)
	go func() {
		var status syscall.WaitStatus
		if responses.Decode(&status) != nil {
			t.err = errKeeperKilled
		} else if status != 0 {
			t.err = ExitError{status}
		}
		close(t.exited)
	}()
	go func() {
		if !awaitKeeper(keeper) {
			t.keeperErr = errKeeperKilled
		}
		<-t.exited
		_ = conn.Close()
		close(t.done)
	}()
	return t, nil
}

func newTree(keeper int, command Process) *Tree {
	return &Tree{keeper: stat(keeper).Process, command: command, exited: make(chan struct{}), done: make(chan struct{})}
}

func startKeeper(cmd *exec.Cmd, name string, args []string) (*exec.Cmd, *os.File, error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, err
	}
	ours, theirs := os.NewFile(uintptr(fds[0]), "keeper"), os.NewFile(uintptr(fds[1]), "caller")
	defer theirs.Close()
	keeper := exec.Command(executable())
	keeper.Env, keeper.Stdin, keeper.Stdout, keeper.Stderr = cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr
	keeper.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // it survives a SIGKILL to the caller's group
	fd := fds[1]
	if len(cmd.ExtraFiles) > 0 {
		fd, keeper.ExtraFiles = 3+len(cmd.ExtraFiles), append(cmd.ExtraFiles, theirs)
	} else { // an extra file would replace a descriptor 3 that the command inherits
		_, _ = unix.FcntlInt(theirs.Fd(), unix.F_SETFD, 0)
	}
	keeper.Args = append([]string{name, strconv.Itoa(fd)}, args...)
	if err := keeper.Start(); err != nil {
		return nil, nil, errors.Join(err, ours.Close())
	}
	return keeper, ours, nil
}

func executable() string {
	if Exact() {
		return "/proc/self/exe" // also after an upgrade has replaced the file
	}
	if path, err := os.Executable(); err == nil {
		return path
	}
	return os.Args[0]
}

// awaitKeeper reports whether the keeper has exited normally. The init process of a container also reaps the orphans
// of probes and of "docker exec".
func awaitKeeper(keeper *exec.Cmd) bool {
	if os.Getpid() != 1 {
		return keeper.Wait() == nil
	}
	for pid, status := range reap {
		if pid == keeper.Process.Pid {
			return status == 0
		}
	}
	return false
}

// Command returns the process that was started.
func (t *Tree) Command() Process { return t.command }

// Exited is closed when the command has exited.
func (t *Tree) Exited() <-chan struct{} { return t.exited }

// Done is closed when its descendants have exited too, or the keeper has.
func (t *Tree) Done() <-chan struct{} { return t.done }

// Err returns nil while the command runs and after exit status 0. Otherwise it is an [ExitError], unless the keeper was killed.
func (t *Tree) Err() error {
	switch {
	case closed(t.done) && t.keeperErr != nil:
		return t.keeperErr
	case closed(t.exited):
		return t.err
	}
	return nil
}

// Members returns the command and its descendants, parents first.
func (t *Tree) Members() []Status { return t.keeper.Descendants() }

// Roots returns the command and the orphans. Like [Process.Children], it may miss some.
func (t *Tree) Roots() []Status { return t.keeper.Children() }

// SignalCommand signals the command alone.
func (t *Tree) SignalCommand(s syscall.Signal) {
	if !closed(t.exited) {
		t.command.Signal(s)
	}
}

// SignalGroup signals a process group, if a member of the tree is in it. Unlike a signal to each process, this misses no
// child that is being forked.
func (t *Tree) SignalGroup(group int, s syscall.Signal) {
	if !Exact() && !closed(t.done) {
		_ = syscall.Kill(-group, s)
	}
	for _, member := range t.Members() {
		if member.Group == group && member.Exists() {
			_ = syscall.Kill(-group, s)
			return
		}
	}
}

// Kill kills the command and its descendants, and waits up to 10 s until they are gone.
func (t *Tree) Kill() {
	for deadline := time.Now().Add(killTimeout); !closed(t.done) && time.Now().Before(deadline); {
		if !Exact() {
			t.SignalGroup(t.command.PID, syscall.SIGKILL)
		}
		for _, member := range t.Members() {
			member.Signal(syscall.SIGKILL)
		}
		select {
		case <-t.done:
		case <-time.After(pollInterval):
		}
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
