package cli

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/console"
)

func (a *app) locksCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "locks",
		Short: "List, acquire, release and validate locks",
		Long: `A lock's KEY is Atlantis's own text form, repo/path/workspace/project. The path of
a repository's root is ".", and the project is mostly empty, which leaves a slash
at the end: acme/infra/./default/`,
	}, a.locksListCommand(), a.locksGetCommand(), a.locksRunCommand(), a.locksAcquireCommand(), a.locksReleaseCommand(), a.locksExtendCommand(), a.locksForceReleaseCommand(),
		a.locksQueueCommand(), a.locksTicketCommand(), a.locksCancelCommand(), a.locksWatchCommand(), a.locksMaintenanceCommand(), a.locksValidateCommand())
}

func (a *app) locksGetCommand() *cobra.Command {
	var namespace string
	cmd := &cobra.Command{
		Use:     "get KEY",
		Short:   "Show one lock",
		Long:    "get shows who holds a lock, why, and how many wait for it. If nobody holds it, that is\nan error (exit code 1).",
		Example: "  lockcluster locks get acme/infra/./default/",
		Args:    args(1, 1),
	}
	addNamespace(cmd.Flags(), &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		lock, err := c.needLock(ctx, namespace, words[0])
		if err != nil {
			return err
		}
		v := viewOf(lock, c.systems(ctx))
		v.Waiting = c.waiting(ctx, namespace, v.Key)
		if !v.AcquiredAt.IsZero() {
			v.age = console.Age(time.Now(), v.AcquiredAt)
		}
		return a.print(v, v.details)
	})
}

func (a *app) locksListCommand() *cobra.Command {
	var filter client.LockFilter
	var age time.Duration
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List locks",
		Example: "  lockcluster locks list --repo acme/infra --pull 7",
		Args:    args(0, 0),
	}
	f := cmd.Flags()
	cmd.PreRunE = func(*cobra.Command, []string) error {
		switch set := f.Changed("pull"); {
		case set && filter.Pull < 1:
			return badPull(filter.Pull)
		case set && filter.Repo == "":
			return usagef("--pull needs --repo: pull requests of two repositories may have one number")
		case age < 0:
			return usagef("--older-than %s: give 0 or more", age)
		}
		if err := lockcluster.ValidateNamespace(filter.Namespace); err != nil {
			return usagef("--namespace: %w", err)
		}
		return nil
	}
	f.SortFlags = false
	addNamespace(f, &filter.Namespace)
	f.StringVar(&filter.Repo, "repo", "", "only locks of exactly this `repository`")
	f.IntVar(&filter.Pull, "pull", 0, "only locks of this pull request; needs --repo")
	f.DurationVar(&age, "older-than", 0, "only locks acquired longer ago than this, for example 72h")
	return a.longCommand(cmd, func(ctx context.Context, c *connection, _ []string) error {
		s, err := c.anySystems(ctx)
		if err != nil {
			return err
		}
		apply, _, err := c.GetCommandLock(ctx, filter.Namespace, compat.CommandApply.String())
		if err != nil {
			return err
		}
		// The status counts those of the whole cluster, and the apply lock gets a line of its own.
		if s != nil && (filter.Repo != "" || f.Changed("namespace") || apply != nil && s.commandLocks == 1) {
			s.commandLocks = 0
		}
		if err := a.printList(olderThan(c.ListLocks(ctx, filter), age), s); err != nil || apply == nil {
			return err
		}
		return a.printApplyLock(apply)
	})
}

// olderThan drops the locks that were acquired within age, by this machine's clock. An age of 0 drops none.
func olderThan(locks iter.Seq2[*lockcluster.Lock, error], age time.Duration) iter.Seq2[*lockcluster.Lock, error] {
	limit := time.Now().Add(-age)
	return func(yield func(*lockcluster.Lock, error) bool) {
		for l, err := range locks {
			wanted := err != nil || age == 0 || !l.AcquiredAt.IsZero() && l.AcquiredAt.Before(limit)
			if wanted && !yield(l, err) {
				return
			}
		}
	}
}

// printApplyLock reports the global apply lock. With JSON output it goes to standard error: scripts
// expect an array of project locks.
func (a *app) printApplyLock(lock *lockcluster.CommandLock) error {
	w := a.Out
	if a.json() {
		w = a.Err
	}
	_, err := fmt.Fprintf(w, "global apply lock: held since %sZ; apply is disabled in all repositories until it is enabled in Atlantis's web UI\n",
		lock.LockedAt.UTC().Format(time.DateTime))
	return err
}

// printList writes locks as they arrive: there may be a million.
func (a *app) printList(locks iter.Seq2[*lockcluster.Lock, error], s *systems) error {
	if !a.json() {
		t, empty := newTable(a.Out), true
		for l, err := range locks {
			switch {
			case err != nil && empty:
				return err
			case err != nil:
				t.flush()
				return errors.Join(t.err, fmt.Errorf("the list is not complete: %w", err))
			case empty:
				t.row(slices.Clone(lockColumns)...)
				empty = false
			}
			t.row(viewOf(l, s).cells()...)
		}
		var err error
		if empty {
			_, err = fmt.Fprintln(a.Out, "no locks")
		}
		t.flush()
		if err = errors.Join(err, t.err); err == nil && s != nil && s.commandLocks > 0 {
			_, err = fmt.Fprintf(a.Out, "the cluster has %s, too: \"lockcluster cluster status\" says what nobody can run\n", number(s.commandLocks, "command lock"))
		}
		return err
	}
	w := bufio.NewWriter(a.Out)
	separator := "[\n  "
	for l, err := range locks {
		if err != nil { // the array stays open, so that no script takes it for all
			return errors.Join(w.Flush(), fmt.Errorf("the list is not complete: %w", err))
		}
		b, err := json.MarshalIndent(viewOf(l, s), "  ", "  ")
		if err != nil {
			return fmt.Errorf("write the answer: %w", err)
		}
		_, _ = w.WriteString(separator + string(b)) // an error shows at Flush
		separator = ",\n  "
	}
	closing := "\n]\n"
	if separator[0] == '[' {
		closing = "[]\n"
	}
	_, _ = w.WriteString(closing)
	return w.Flush()
}

// ownerFlags say for whom a lock is taken or released.
type ownerFlags struct {
	id   string
	pull int
	host string
	set  func(name string) bool
}

// badPull refuses n as the number of a pull request.
func badPull(n int) error {
	return usagef("--pull %d: want the number of a pull request, above 0", n)
}

// owner returns the owner, of a repository for a pull request; nil if no flag
// names one. Atlantis's own runs without a pull request have numbers below 1.
func (o *ownerFlags) owner(repo string) (*lockcluster.Owner, error) {
	switch {
	case o.id != "" && (o.set("pull") || o.set("host")):
		return nil, usagef("an owner is either --owner, or --pull and --host")
	case o.set("owner") && o.id == "":
		return nil, usagef("--owner is empty")
	case o.id != "":
		repo = ""
	case !o.set("pull") && o.host != "":
		return nil, usagef("--host goes with --pull")
	case !o.set("pull"):
		return nil, nil
	}
	owner := &lockcluster.Owner{ID: o.id, Pull: o.pull, Host: o.host, Repo: repo}
	if err := owner.Validate(); err != nil {
		return nil, usagef("--owner, --pull: %w", err)
	}
	return owner, nil
}

func (a *app) locksReleaseCommand() *cobra.Command {
	var namespace string
	var who ownerFlags
	var force bool
	var repo string
	var by actorFlags
	cmd := &cobra.Command{
		Use:        "release KEY (--owner ID | --pull N | --force), or release --pull N --repo R",
		SuggestFor: []string{"unlock"},
		Short:      "Release a lock, or all locks of a pull request",
		Long: `release releases a lock that the given owner or pull request holds. The exit code is
3 if another owner holds it, and 1 if it is free. --force releases it regardless of
the holder, like "locks force-release".

With --repo instead of a KEY it releases all locks of the pull request.`,
		Example: `  lockcluster locks release acme/infra/./default/ --pull 7
  lockcluster locks release --pull 7 --repo acme/infra`,
		Args: func(cmd *cobra.Command, words []string) error {
			if repo != "" {
				return args(0, 0)(cmd, words)
			}
			return args(1, 1)(cmd, words)
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&who.id, "owner", "", "`id` of the owner that holds it")
	f.IntVar(&who.pull, "pull", 0, "`number` of the pull request that holds it")
	f.StringVar(&repo, "repo", "", "with --pull: all locks of the pull request in exactly this `repository`")
	f.BoolVar(&force, "force", false, "release it regardless of the holder")
	by.add(f, "with --force: ")
	who.set = f.Changed
	addNamespace(f, &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		if repo != "" {
			return a.releaseByPull(ctx, c, namespace, repo, &who, force)
		}
		if force == (who.set("owner") || who.set("pull")) {
			return usagef("say whose lock it is with --owner or --pull, or release it whoever holds it with --force")
		}
		if _, err := who.owner("any"); err != nil {
			return err
		}
		if force {
			return a.releaseForced(ctx, c, namespace, words[0], &by)
		}
		return a.release(ctx, c, namespace, words[0], &who)
	})
}

// releaseByPull frees every lock of a pull request.
func (a *app) releaseByPull(ctx context.Context, c *connection, namespace, repo string, who *ownerFlags, force bool) error {
	switch {
	case !who.set("pull") || who.set("owner") || force:
		return usagef("--repo goes with --pull: it names the pull request whose locks are released")
	case who.pull < 1:
		return badPull(who.pull)
	}
	if err := lockcluster.ValidateNamespace(namespace); err != nil {
		return usagef("--namespace: %w", err)
	}
	result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.ReleaseByPull{Namespace: namespace, Repo: repo, Pull: who.pull})
	if err != nil {
		return err
	}
	if result.Status != lockcluster.StatusReleased {
		return fmt.Errorf("not released: %s %s", result.Status, result.Text)
	}
	s := c.systems(ctx)
	answer := struct {
		Released []*lockView `json:"released"`
		Index    uint64      `json:"index"`
	}{[]*lockView{}, result.Index}
	for i := range result.Locks {
		answer.Released = append(answer.Released, viewOf(&result.Locks[i], s))
	}
	return a.print(answer, func(w io.Writer) {
		for _, l := range answer.Released {
			say(w, "released %s\n", visible(l.Key))
		}
		if len(answer.Released) == 0 {
			say(w, "pull request #%d of %s holds no lock; \"lockcluster locks list%s\" shows the exact names of repositories\n", who.pull, visible(repo), namespaceFlag(namespace))
			return
		}
		say(w, "pull request #%d of %s held %s\n", who.pull, visible(repo), number(len(answer.Released), "lock"))
	})
}

// release frees exactly the grant that it has read, if that is who means.
func (a *app) release(ctx context.Context, c *connection, namespace, text string, who *ownerFlags) error {
	lock, err := c.needLock(ctx, namespace, text)
	if err != nil {
		return err
	}
	owner, err := who.owner(cmp.Or(lock.Owner.Repo, lock.Key.Repo))
	if err != nil {
		return err
	}
	guard := lockcluster.Guard{Token: lock.Token, Owner: owner}
	result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{Namespace: namespace, Text: lock.Key.Text(), Guard: guard})
	if err != nil {
		return err
	}
	return a.printReleased(ctx, c, lock, &result)
}

// printReleased prints what has become of the release of a lock; its error has the exit code.
func (a *app) printReleased(ctx context.Context, c *connection, lock *lockcluster.Lock, result *lockcluster.Result) error {
	answer := struct {
		Released bool      `json:"released"`
		Index    uint64    `json:"index"`
		Key      string    `json:"key"`
		Lock     *lockView `json:"lock,omitempty"`
	}{result.Status == lockcluster.StatusReleased, result.Index, lock.Key.Text(), viewOf(result.Lock, c.systems(ctx))}
	if err := a.print(answer, func(w io.Writer) {
		if !answer.Released {
			return
		}
		say(w, "released %s, which %s held\n", visible(answer.Key), visible(lock.Owner.String()))
	}); err != nil {
		return err
	}
	switch {
	case answer.Released:
		return nil
	case result.Status == lockcluster.StatusNotFound:
		return fmt.Errorf("%s is not locked any more", visible(answer.Key))
	case result.Status == lockcluster.StatusNotHolder && result.Lock != nil:
		return &exitError{exitRefused, fmt.Errorf("not released: %s is held by %s; name that one, or release it whoever holds it with --force", visible(answer.Key), visible(result.Lock.Owner.String()))}
	}
	return fmt.Errorf("not released: %s %s", result.Status, result.Text)
}
