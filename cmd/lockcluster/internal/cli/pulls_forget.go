package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/agent"
)

func (a *app) pullsForgetCommand() *cobra.Command {
	var namespace string
	var yes bool
	cmd := &cobra.Command{
		Use:   "forget REPO#NUMBER",
		Short: "Release the locks of a pull request that no longer exists",
		Long: `forget releases a pull request's locks, and deletes its plans, its places in the queues
and its unposted notices. Use it when the repository was deleted: it does not check
that the pull request is closed. It is refused while a command runs or waits.`,
		Example: "  lockcluster pulls forget acme/infra#14",
		Args:    args(1, 1),
	}
	cmd.Flags().SortFlags = false
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation")
	addNamespace(cmd.Flags(), &namespace)
	flags := &clientFlags{exact: true, long: true} // --timeout does not include the confirmation
	return a.completeCommand(cmd, flags, func(ctx context.Context, c *connection, words []string) error {
		admin, pull := agent.NewAdmin(c.Client, namespace), words[0]
		if !yes {
			if err := a.confirmForget(ctx, admin, pull); err != nil {
				return err
			}
		}
		ctx, cancel := context.WithTimeout(ctx, flags.timeout)
		defer cancel()
		if err := admin.Forget(ctx, pull); err != nil {
			return err
		}
		return a.printText(pullAnswer{Pull: pull}, "released the locks of %s and deleted its plans\n", visible(pull))
	})
}

func (a *app) confirmForget(ctx context.Context, admin agent.Admin, pull string) error {
	f, err := admin.CheckForget(ctx, pull)
	if err != nil {
		return err
	}
	say(a.Err, "The plans of %s will be deleted. Locks to be released: %d\n", visible(pull), len(f.Locks))
	for _, lock := range f.Locks {
		say(a.Err, "  %s\n", visible(lock))
	}
	if f.ApplyUnknown {
		say(a.Err, "WARNING: an apply was interrupted and its outcome is unknown: check the infrastructure first.\n")
	}
	return a.confirm(adviceYes)
}
