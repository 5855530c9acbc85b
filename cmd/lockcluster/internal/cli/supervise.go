package cli

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Exit codes of a shell.
const (
	exitCannotStart = 126
	exitNotFound    = 127
	exitSignalBase  = 128
)

// groupPoll is how often the processes that outlive a command are checked.
const groupPoll = 20 * time.Millisecond

func cannotStart(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &exitError{exitNotFound, err}
	}
	return &exitError{exitCannotStart, err}
}

// supervise runs cmd in a process group of its own until the whole group has exited, and returns cmd's exit code as an
// error. It forwards signals to the group, and stops the group when lost is closed. ctx only prevents the start.
func supervise(ctx context.Context, cmd *exec.Cmd, lost <-chan struct{}, killAfter time.Duration) error {
	signals := make(chan os.Signal, 8)
	notifyStop(signals)
	signal.Notify(signals, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	defer signal.Stop(signals)
	// Ctrl-Z would stop the keep-alives or the command, but not both. The command inherits this.
	signal.Ignore(syscall.SIGTSTP)
	if ctx.Err() != nil {
		return errInterrupted
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	defer lendTerminal(cmd)()
	// Another process of this job that uses the terminal must not stop the keep-alives. The command inherits
	// this too, so a prompt without the terminal fails instead of stopping it with the lock held.
	signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU)
	release, err := startTied(cmd)
	if err != nil {
		return cannotStart(err)
	}
	defer release()
	group, cmdExited, exited := -cmd.Process.Pid, make(chan struct{}, 1), make(chan error, 1)
	go func() {
		err := cmd.Wait()
		cmdExited <- struct{}{}
		awaitGroup(group)
		exited <- err
	}()
	// SIGTERM reaches the group only after cmd has exited: Terraform needs its providers to stop cleanly.
	termTarget, terminating := cmd.Process.Pid, false
	send := func(s syscall.Signal) {
		target := group
		if s == syscall.SIGTERM {
			target, terminating = termTarget, true
		}
		_ = syscall.Kill(target, s)
		_ = syscall.Kill(group, syscall.SIGCONT) // a stopped process handles no signal
	}
	var kill <-chan time.Time
	for {
		select {
		case s := <-signals:
			number, _ := s.(syscall.Signal)
			send(number)
		case <-lost:
			send(syscall.SIGTERM)
			lost, kill = nil, time.After(killAfter)
		case <-cmdExited:
			if termTarget = group; terminating {
				send(syscall.SIGTERM)
			}
		case <-kill:
			_ = syscall.Kill(group, syscall.SIGKILL)
		case err := <-exited:
			return exitOf(err)
		}
	}
}

// awaitGroup returns when a process group is empty. It reaps the members that this process has adopted.
func awaitGroup(group int) {
	for syscall.Kill(group, 0) == nil {
		if pid, _ := syscall.Wait4(group, nil, syscall.WNOHANG, nil); pid <= 0 {
			time.Sleep(groupPoll)
		}
	}
}

func exitOf(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return silent(exitSignalBase + int(status.Signal()))
	}
	return silent(exit.ExitCode())
}

// lendTerminal makes cmd the foreground job if this process is that on its terminal. Then cmd can prompt, and gets each
// Ctrl-C once. In a pipeline the terminal stays with the reader, which may be a pager. It also stays with a script that
// has redirected the input, as for a background job. The returned function takes it back, and needs SIGTTOU to be ignored.
func lendTerminal(cmd *exec.Cmd) (restore func()) {
	if out, ok := cmd.Stdout.(*os.File); !ok || isPipe(out) {
		return func() {}
	}
	own := syscall.Getpgrp()
	if _, err := unix.IoctlGetInt(unix.Stdin, unix.TIOCGPGRP); err != nil && own != os.Getpid() {
		return func() {}
	}
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return func() {}
	}
	if foreground, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || foreground != own {
		_ = unix.Close(fd)
		return func() {}
	}
	cmd.SysProcAttr.Foreground, cmd.SysProcAttr.Ctty = true, fd
	return func() {
		_ = unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, own)
		_ = unix.Close(fd)
	}
}

func isPipe(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&fs.ModeNamedPipe != 0
}
