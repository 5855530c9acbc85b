package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/user"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
)

// actorFlags say who does something out of the ordinary, and why.
type actorFlags struct{ user, reason string }

func (f *actorFlags) add(fs *pflag.FlagSet, when string) {
	fs.StringVar(&f.reason, "reason", "", when+"`text` recorded as the reason")
	fs.StringVar(&f.user, "user", "", when+"`name` recorded as the actor (default the local user)")
}

// need returns who does it; the reason must be given.
func (f *actorFlags) need() (actor string, err error) {
	if strings.TrimSpace(f.reason) == "" {
		return "", usagef("say why with --reason TEXT: others see it")
	}
	return f.actor()
}

func (f *actorFlags) actor() (string, error) {
	if f.user != "" {
		return f.user, nil
	}
	u, err := user.Current()
	if err != nil || u.Username == "" {
		return "", usagef("this machine does not know who you are: give --user NAME")
	}
	return u.Username, nil
}

func (a *app) locksForceReleaseCommand() *cobra.Command {
	var namespace, token string
	var by actorFlags
	cmd := &cobra.Command{
		Use:   "force-release KEY --reason TEXT",
		Short: "Release a lock regardless of its holder",
		Long: `force-release releases a lock regardless of its holder, and records the user and reason
as an event. The next waiter gets the lock immediately. Check first that the holder has
stopped working. While a legacy system is active, use "locks release --force", which
records no user.`,
		Example: `  lockcluster locks force-release acme/infra/./default/ --reason "the runner died"`,
		Args:    args(1, 1),
	}
	f := cmd.Flags()
	f.SortFlags = false
	by.add(f, "")
	f.StringVar(&token, "token", "", "only the grant with this `token`, for example 1:42")
	addNamespace(f, &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		actor, err := by.need()
		if err != nil {
			return err
		}
		only, err := parseToken(token)
		if err != nil {
			return err
		}
		lock, err := c.needLock(ctx, namespace, words[0])
		if err != nil {
			return err
		}
		result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.ForceRelease{
			Namespace: namespace, Text: lock.Key.Text(), Token: cmp.Or(only, lock.Token), Actor: actor, Reason: by.reason,
		})
		if err != nil {
			return err
		}
		if result.Status == lockcluster.StatusNotHolder {
			return &exitError{exitRefused, fmt.Errorf("not released: %s has another token now: see who holds it with \"lockcluster locks list%s\"", visible(lock.Key.Text()), namespaceFlag(namespace))}
		}
		return a.printReleased(ctx, c, lock, &result)
	})
}

// parseToken reads a fencing token as it is printed; none for no text.
func parseToken(text string) (t lockcluster.Token, err error) {
	if text == "" {
		return t, nil
	}
	epoch, counter, ok := strings.Cut(text, ":")
	if t.Epoch, err = strconv.ParseUint(epoch, 10, 64); err == nil && ok {
		t.Counter, err = strconv.ParseUint(counter, 10, 64)
	}
	if err != nil || !ok || t.IsZero() {
		return t, usagef("--token %q: want a token as \"locks get\" shows it, for example 1:42", text)
	}
	return t, nil
}

// releaseForced is "release --force", which needs no reason: scripts use it. A legacy
// system, or an older cluster, knows only a plain release, which records nobody.
func (a *app) releaseForced(ctx context.Context, c *connection, namespace, text string, by *actorFlags) error {
	actor, err := by.actor()
	if err != nil {
		actor = "unknown" // a container may have no user of that number
	}
	lock, err := c.needLock(ctx, namespace, text)
	if err != nil {
		return err
	}
	result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.ForceRelease{
		Namespace: namespace, Text: lock.Key.Text(), Token: lock.Token, Actor: actor, Reason: cmp.Or(by.reason, "locks release --force"),
	})
	if errors.Is(err, lockcluster.ErrRefused) || errors.Is(err, lockcluster.ErrUnimplemented) || err == nil && result.Status == lockcluster.StatusRefused {
		result, err = c.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{
			Namespace: namespace, Text: lock.Key.Text(), Guard: lockcluster.Guard{Token: lock.Token},
		})
	}
	if err != nil {
		return err
	}
	return a.printReleased(ctx, c, lock, &result)
}

func (a *app) locksExtendCommand() *cobra.Command {
	var namespace, owner string
	var ttl time.Duration
	cmd := &cobra.Command{
		Use:   "extend KEY --owner ID",
		Short: "Extend the lease of a lock",
		Long: `extend renews a lock's lease, with a new TTL if --ttl is given. If another owner
holds the lock, nothing changes and the exit code is 3.`,
		Example: "  lockcluster locks extend acme/infra/./default/ --owner ci-42 --ttl 10m",
		Args:    args(1, 1),
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&owner, "owner", "", "`id` of the owner that holds it")
	f.DurationVar(&ttl, "ttl", 0, "expire after this time from now (default as before)")
	addNamespace(f, &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		switch {
		case owner == "":
			return usagef("say whose lock it is with --owner ID: only such a lock has a lease")
		case ttl < 0:
			return usagef("--ttl %s: give a time above 0", ttl)
		}
		lock, err := c.needLock(ctx, namespace, words[0])
		if err != nil {
			return err
		}
		result, err := c.Extend(ctx, lockcluster.Extend{
			Namespace: namespace, Text: lock.Key.Text(), Guard: lockcluster.Guard{Owner: &lockcluster.Owner{ID: owner}}, TTL: ttl,
		})
		if err != nil {
			return err
		}
		return a.printExtended(ctx, c, lock, &result)
	})
}

func (a *app) printExtended(ctx context.Context, c *connection, lock *lockcluster.Lock, result *lockcluster.Result) error {
	answer := struct {
		Extended bool      `json:"extended"`
		Index    uint64    `json:"index"`
		Key      string    `json:"key"`
		Lock     *lockView `json:"lock,omitempty"`
	}{result.Status == lockcluster.StatusRenewed, result.Index, lock.Key.Text(), viewOf(result.Lock, c.systems(ctx))}
	if err := a.print(answer, func(w io.Writer) {
		if !answer.Extended {
			return
		}
		say(w, "extended %s: it expires at %s\n", visible(answer.Key), shortTime(result.Lock.ExpiresAt()))
	}); err != nil {
		return err
	}
	switch {
	case answer.Extended:
		return nil
	case result.Status == lockcluster.StatusNotFound:
		return fmt.Errorf("%s is not locked any more", visible(answer.Key))
	case result.Status == lockcluster.StatusNotHolder && result.Lock != nil:
		return &exitError{exitRefused, fmt.Errorf("not extended: %s is held by %s", visible(answer.Key), visible(result.Lock.Owner.String()))}
	}
	return fmt.Errorf("not extended: %s", visible(cmp.Or(result.Text, result.Status.String())))
}
