package cli

import (
	"context"
	"io"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/agent"
)

// adminCommand completes a command that inspects or directs the agents.
func (a *app) adminCommand(cmd *cobra.Command, run func(ctx context.Context, admin agent.Admin, words []string) error) *cobra.Command {
	var namespace string
	cmd.Flags().SortFlags = false
	addNamespace(cmd.Flags(), &namespace)
	return a.completeCommand(cmd, &clientFlags{exact: true}, func(ctx context.Context, c *connection, words []string) error {
		return run(ctx, agent.NewAdmin(c.Client, namespace), words)
	})
}

func (a *app) replicasCommand() *cobra.Command {
	return group(&cobra.Command{Use: "replicas", Short: "List and drain Atlantis replicas"}, a.replicasListCommand(), a.replicasDrainCommand())
}

func (a *app) replicasListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the running replicas", Example: "  lockcluster replicas list", Args: args(0, 0)}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, _ []string) error {
		replicas, err := admin.Replicas(ctx)
		if err != nil {
			return err
		}
		return a.print(replicas, func(w io.Writer) {
			if len(replicas) == 0 {
				say(w, "no replica is running\n")
				return
			}
			t := newTable(w, "NAME", "STATE", "PULLS", "ADDRESS", "ATLANTIS", "STARTED")
			for _, r := range replicas {
				t.row(r.Name, r.State, strconv.Itoa(r.Pulls), r.Address, r.AtlantisVersion, shortTime(r.Started))
			}
			t.flush()
		})
	})
}

func (a *app) replicasDrainCommand() *cobra.Command {
	var undo bool
	cmd := &cobra.Command{
		Use:   "drain NAME",
		Short: "Move all pull requests off a replica",
		Long: `drain makes a replica hand over its pull requests, each when its commands have
finished, and waits for that until --timeout. The replica keeps serving pages
and webhooks, but takes no pull request until --undo, also after a restart.`,
		Example: "  lockcluster replicas drain atlantis-0 --timeout 30m",
		Args:    args(1, 1),
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "let the replica take pull requests again")
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		change, text := admin.Drain, "drained %s\n"
		if undo {
			change, text = admin.Undrain, "%s takes pull requests again\n"
		}
		if err := change(ctx, words[0]); err != nil {
			return err
		}
		return a.printText(struct {
			Name    string `json:"name"`
			Drained bool   `json:"drained"`
		}{words[0], !undo}, text, visible(words[0]))
	})
}
