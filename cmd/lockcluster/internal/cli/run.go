package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Environment variables that "locks run" sets for its command.
const (
	fencingTokenEnv = "LOCKCLUSTER_FENCING_TOKEN" //nolint:gosec // the name of a variable
	lockKeyEnv      = "LOCKCLUSTER_LOCK_KEY"
)

// killMargin is how much longer than --kill-after the lock of an expired session stays blocked.
const killMargin = 5 * time.Second

type runFlags struct {
	key              keyFlags
	mutex            client.MutexConfig
	priority         string
	noWait           bool
	limit, killAfter time.Duration
}

func (a *app) locksRunCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run KEY -- COMMAND [ARGUMENT...]",
		Short: "Run a command while holding a lock",
		Long: `run waits for the lock, runs the command, and releases the lock when the command and
its descendants have exited. The command gets the fencing token in ` + fencingTokenEnv + `
and the key in ` + lockKeyEnv + `. Signals are forwarded to it.

If the lock is lost (a forced release, or no contact with the cluster for --ttl), the
command gets SIGTERM, and its descendants once the command has exited.
All get SIGKILL after --kill-after.

The exit code is the command's, or 128 plus the signal that ended it. It is 3 if the lock
was not acquired or was lost, and 127 or 126 if the command is missing or cannot start.

It needs the features enhanced-timeouts and, without --no-wait, priority-queuing.
"lockcluster dev" turns both on.`,
		Example: "  lockcluster locks run acme/infra/./default/ -- terraform apply",
		Args: func(cmd *cobra.Command, words []string) error {
			if cmd.ArgsLenAtDash() != 1 || len(words) < 2 {
				return usagef("want one KEY, then -- and the command\nusage: %s", cmd.UseLine())
			}
			return nil
		},
		PreRunE: func(*cobra.Command, []string) error { return f.complete() },
	}
	host, _ := os.Hostname() // for display
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.BoolVar(&f.noWait, "no-wait", false, "exit with code 3 if the lock is held")
	fs.DurationVar(&f.limit, "wait-timeout", waitLimit, "how long to wait for the lock")
	fs.StringVar(&f.priority, "priority", "", "place in the queue: low, normal, high or critical (default normal)")
	fs.StringVar(&f.mutex.Reason, "reason", "", "`text` shown to clients that are refused the lock")
	fs.StringVar(&f.mutex.User, "user", "", "`name` of the user, for display")
	fs.DurationVar(&f.mutex.TTL, "ttl", 15*time.Second, "how long the lock lasts without contact with the cluster")
	fs.DurationVar(&f.killAfter, "kill-after", 10*time.Second, "time between SIGTERM and SIGKILL when the lock is lost")
	f.mutex.Name = "run@" + host
	f.key.add(fs)
	return a.longCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		return a.runLocked(ctx, c, &f, words[0], words[1:])
	})
}

func (f *runFlags) complete() (err error) {
	switch {
	case f.limit <= 0:
		return usagef("--wait-timeout %s: give a time above 0, or --no-wait", f.limit)
	case f.mutex.TTL < time.Second:
		return usagef("--ttl %s: give at least 1s", f.mutex.TTL)
	case f.killAfter < 0:
		return usagef("--kill-after %s: give 0 or more", f.killAfter)
	}
	f.mutex.LockDelay = f.killAfter + killMargin
	f.mutex.Priority, err = parsePriority(f.priority)
	return err
}

func (a *app) runLocked(ctx context.Context, c *connection, f *runFlags, text string, argv []string) error {
	key, err := f.key.parseNew(text)
	if err != nil {
		return err
	}
	if reading := f.key.reading(text, key); reading != "" {
		say(a.Err, "%s\n", reading)
	}
	if _, err := exec.LookPath(argv[0]); err != nil { // before the wait, which may be long
		return cannotStart(err)
	}
	m, err := a.lockMutex(ctx, c, f, key)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(context.WithoutCancel(ctx), argv[0], argv[1:]...) //nolint:gosec // the user's own command
	cmd.Stdin, cmd.Stdout, cmd.Stderr = a.In, a.Out, a.Err
	cmd.Env = append(slices.Clone(a.environ), fencingTokenEnv+"="+m.Token().String(), lockKeyEnv+"="+key.Text())
	ran := supervise(ctx, cmd, m.Lost(), f.killAfter)
	switch err := m.Unlock(ctx); {
	case errors.Is(err, client.ErrLockLost):
		return &exitError{exitRefused, fmt.Errorf("%w: check what the command has done", err)}
	case err != nil:
		say(a.Err, "lockcluster: the lock is freed within %s, when its session has expired: %v\n", f.mutex.TTL+f.mutex.LockDelay, err)
	}
	return ran
}

// lockMutex takes the lock and shows the wait on standard error.
func (a *app) lockMutex(ctx context.Context, c *connection, f *runFlags, key lockcluster.Key) (*client.Mutex, error) {
	line := waitLine{a: a, key: key.Text(), blocked: func() string { return c.maintenance(ctx, &key) }}
	defer line.end()
	f.mutex.Progress = line.show
	m := c.NewMutex(key, f.mutex)
	limited, cancel := context.WithTimeout(ctx, f.limit)
	defer cancel()
	lock := m.Lock
	if f.noWait {
		lock = m.TryLock
	}
	err := lock(limited)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, errInterrupted
	case err != nil && limited.Err() != nil && line.ticket != 0:
		return nil, &exitError{exitRefused, fmt.Errorf("%w: %s was not free within %s", client.ErrLocked, visible(key.Text()), f.limit)}
	case errors.Is(err, client.ErrLocked):
		return nil, &exitError{exitRefused, errors.New(visible(err.Error()))}
	}
	return m, err
}

var errInterrupted = &exitError{exitRefused, errors.New("interrupted: the command was not run")}
