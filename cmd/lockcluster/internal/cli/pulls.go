package cli

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
)

func (a *app) pullsCommand() *cobra.Command {
	return group(&cobra.Command{Use: "pulls", Short: "List and direct the replicas' pull requests"},
		a.pullsListCommand(), a.pullsShowCommand(), a.pullsMoveCommand(), a.pullsInterruptCommand(), a.pullsResumeCommand(), a.pullsPriorityCommand(),
		a.pullsForgetCommand())
}

func (a *app) pullsListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List pull requests with their owner and state",
		Long: `list shows each open pull request that the agents have seen, the command that is
running for it, and those that wait for their turn. The states:

  ready          idle; its plans can be applied
  busy           a command or a takeover is in progress
  needs-plan     a plan was discarded, or the pull request waits for a lock
  apply-unknown  an apply was interrupted; it waits for a person`,
		Example: "  lockcluster pulls list -o json",
		Args:    args(0, 0),
	}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, _ []string) error {
		pulls, err := admin.Pulls(ctx)
		if err != nil {
			return err
		}
		return a.print(pulls, func(w io.Writer) {
			if len(pulls) == 0 {
				say(w, "no pull request\n")
				return
			}
			t := newTable(w, "PULL", "OWNER", "STATE", "COPIES", "RUNNING", "WAITING", "REASON")
			for _, p := range pulls {
				t.row(fmt.Sprintf("%s#%d", p.Repo, p.Pull), p.Owner, p.State, strconv.Itoa(p.PlanCopies), commandList(p.Running), commandList(p.Waiting), p.Reason)
			}
			t.flush()
		})
	})
}

// commandList returns the first commands as one cell of a table.
func commandList(names []string) string {
	const shown = 3
	if len(names) > shown {
		return fmt.Sprintf("%s,+%d", strings.Join(names[:shown], ","), len(names)-shown)
	}
	return strings.Join(names, ",")
}

// pullAnswer is the JSON of an order for a pull request; the names are a contract.
type pullAnswer struct {
	Pull  string `json:"pull"`
	Owner string `json:"owner,omitempty"`
}

func (a *app) pullsMoveCommand() *cobra.Command {
	var to string
	cmd := &cobra.Command{
		Use:     "move REPO#NUMBER",
		Short:   "Move a pull request to another replica",
		Long:    "move hands a pull request over when its commands have finished, and waits for that\nuntil --timeout.",
		Example: "  lockcluster pulls move acme/infra#14 --to atlantis-1",
		Args:    args(1, 1),
	}
	cmd.Flags().StringVar(&to, "to", "", "`name` of the new owner (default: the least loaded other replica)")
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		owner, err := admin.Move(ctx, words[0], to)
		if err != nil {
			return err
		}
		return a.printText(pullAnswer{words[0], owner}, "%s is owned by %s\n", visible(words[0]), visible(owner))
	})
}

func (a *app) pullsInterruptCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "interrupt REPO#NUMBER",
		Short: "Stop a hung plan and discard the pull request's plans",
		Long: `interrupt cancels the remaining projects of the running plan, sends SIGINT to its
processes once, and discards all plans of the pull request. It waits for the plan's
end until --timeout; the waiting commands then run. It never interrupts an apply.

The signal waits up to 30 s for the hooks of the cancel. If Terraform survives it,
repeat the command: a second SIGINT ends Terraform, but can leave its state locked.`,
		Example: "  lockcluster pulls interrupt acme/infra#14 --timeout 2m",
		Args:    args(1, 1),
	}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		if err := admin.Interrupt(ctx, words[0]); err != nil {
			return err
		}
		return a.printText(pullAnswer{Pull: words[0]}, "interrupted the plan of %s and discarded its plans\n", visible(words[0]))
	})
}

func (a *app) pullsResumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume REPO#NUMBER",
		Short: "Plan a pull request again after an interrupted apply",
		Long: `resume ends the state apply-unknown. First check that Terraform has stopped on the
failed replica, and release its state lock. The agent then plans again; it never
repeats the apply. A plan comment in the pull request has the same effect.`,
		Example: "  lockcluster pulls resume acme/infra#14",
		Args:    args(1, 1),
	}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		if err := admin.Resume(ctx, words[0]); err != nil {
			return err
		}
		return a.printText(pullAnswer{Pull: words[0]}, "resumed %s\n", visible(words[0]))
	})
}

func (a *app) pullsPriorityCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "priority REPO#NUMBER PRIORITY",
		Short: "Set a pull request's priority in the queues",
		Long: `priority sets low, normal, high or critical, or with "labels" returns to the priority
of the pull request's labels. A waiting pull request goes to the end of its new priority.`,
		Example: "  lockcluster pulls priority acme/infra#14 high",
		Args:    args(2, 2),
	}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		priority, err := lockcluster.ParsePriority(words[1])
		if err != nil && words[1] != "labels" {
			return usagef("priority %q: use low, normal, high, critical or labels", words[1])
		}
		if err := admin.SetPriority(ctx, words[0], priority); err != nil {
			return err
		}
		return a.printText(pullAnswer{Pull: words[0]}, "set the priority of %s\n", visible(words[0]))
	})
}
