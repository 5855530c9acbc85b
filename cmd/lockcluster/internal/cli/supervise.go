package cli

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockcluster/lockcluster/internal/proctree"
)

// Exit codes of a shell.
const (
	exitCannotStart = 126
	exitNotFound    = 127
	exitSignalBase  = 128
)

// groupPoll is how often the processes that outlive a command are checked.
const groupPoll = 100 * time.Millisecond

// lingerNotice is how long processes may outlive a command before they are named.
const lingerNotice = time.Second

const runKeeper = "keeper-of-locks-run"

func init() {
	proctree.Keep(runKeeper, func(tree *proctree.Tree, abandoned <-chan struct{}, _ []string) {
		proctree.Tie(-tree.Command().PID) // in case the keeper is killed
		select {
		case <-abandoned:
		case <-tree.Done():
		}
	})
}

func cannotStart(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &exitError{exitNotFound, err}
	}
	return &exitError{exitCannotStart, err}
}

// supervise runs cmd until all its descendants have exited, and returns cmd's exit code as an error. It forwards
// signals to them, and stops them when lost is closed. ctx only prevents the start.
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
	placement, restoreTerminal := lendTerminal(cmd)
	defer restoreTerminal()
	// Another process of this job that uses the terminal must not stop the keep-alives. The command inherits
	// this too, so a prompt without the terminal fails instead of stopping it with the lock held.
	signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU)
	tree, err := proctree.Start(cmd, placement, runKeeper)
	if err != nil {
		return cannotStart(err)
	}
	group, exited := tree.Command().PID, tree.Exited()
	var stop *relay // for later orphans: SIGTERM, or else the latest signal to stop
	send := func(s syscall.Signal) {
		r := &relay{tree: tree, signal: s}
		switch {
		case exited == nil:
			r.toOrphans()
		case s == syscall.SIGTERM: // the others get it after cmd has exited: Terraform needs its providers to stop cleanly
			tree.SignalCommand(s)
			tree.SignalGroup(group, syscall.SIGCONT)
		default:
			r.toGroup(group)
		}
		if s != syscall.SIGUSR1 && s != syscall.SIGUSR2 && (s == syscall.SIGTERM || stop == nil || stop.signal != syscall.SIGTERM) {
			stop = r
		}
	}
	var kill, poll, notice <-chan time.Time
	for {
		select {
		case s := <-signals:
			number, _ := s.(syscall.Signal)
			send(number)
		case <-lost:
			send(syscall.SIGTERM)
			lost, kill = nil, time.After(killAfter)
		case <-exited:
			exited, poll, notice = nil, time.After(0), time.After(lingerNotice)
		case <-poll:
			poll = time.After(groupPoll)
			if stop != nil {
				stop.toOrphans()
			}
			if syscall.Kill(-group, 0) != nil {
				restoreTerminal() // or Ctrl-C would reach no process
			}
		case <-notice:
			for _, p := range slices.DeleteFunc(tree.Roots(), func(p proctree.Status) bool { return p.Group == group }) {
				say(cmd.Stderr, "lockcluster: waiting for process %d (%s), which the command has left running\n", p.PID, visible(p.Name))
			}
		case <-kill:
			tree.Kill()
			return exitOf(tree.Err())
		case <-tree.Done():
			return exitOf(tree.Err())
		}
	}
}

func exitOf(err error) error {
	exit, ok := errors.AsType[proctree.ExitError](err)
	switch {
	case !ok:
		return err
	case exit.Signaled():
		return silent(exitSignalBase + int(exit.Signal()))
	}
	return silent(exit.ExitStatus())
}

// lendTerminal makes cmd the foreground job if this process is that on its terminal. Then cmd can prompt, and gets each
// Ctrl-C once. In a pipeline the terminal stays with the reader, which may be a pager. It also stays with a script that
// has redirected the input, as for a background job. The returned function takes it back, and needs SIGTTOU to be ignored.
func lendTerminal(cmd *exec.Cmd) (placement proctree.Placement, restore func()) {
	if out, ok := cmd.Stdout.(*os.File); !ok || isPipe(out) {
		return proctree.Background, func() {}
	}
	own := syscall.Getpgrp()
	if _, err := unix.IoctlGetInt(unix.Stdin, unix.TIOCGPGRP); err != nil && own != os.Getpid() {
		return proctree.Background, func() {}
	}
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return proctree.Background, func() {}
	}
	if foreground, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || foreground != own {
		_ = unix.Close(fd)
		return proctree.Background, func() {}
	}
	return proctree.Foreground, sync.OnceFunc(func() {
		_ = unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, own)
		_ = unix.Close(fd)
	})
}

func isPipe(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&fs.ModeNamedPipe != 0
}
