package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
)

func (a *app) locksMaintenanceCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "maintenance",
		Short: "Block new locks, or freeze applies",
		Long: `A maintenance blocks new locks in its scope. Held locks stay, and waiters keep waiting.
With --freeze, agents also refuse the holders' applies.`,
	}, a.maintenanceSetCommand(false), a.maintenanceSetCommand(true), a.maintenanceListCommand())
}

// maintenanceView is the JSON of a maintenance; the names are a contract.
type maintenanceView struct {
	Namespace string    `json:"namespace"`
	Repo      string    `json:"repo"`      // empty: all
	Workspace string    `json:"workspace"` // empty: all
	User      string    `json:"user"`
	Reason    string    `json:"reason"`
	Since     time.Time `json:"since"`
	Freeze    bool      `json:"freeze"`
}

const freezeHelp = `

A pull request that holds its locks can still apply. With --freeze its apply, import and
state commands are refused too, with the reason. Only "lockcluster agent" enforces this:
an Atlantis that runs without the agent still applies. Running commands are not stopped.`

func (a *app) maintenanceSetCommand(end bool) *cobra.Command {
	var m lockcluster.Maintenance
	var by actorFlags
	cmd := &cobra.Command{
		Use:   "start --reason TEXT",
		Short: "Start a maintenance",
		Long: `start blocks new locks in a namespace, a repository or a workspace. Refused clients
see the reason.` + freezeHelp,
		Example: `  lockcluster locks maintenance start --workspace prod --reason "change freeze until Monday"`,
		Args:    args(0, 0),
	}
	if end {
		cmd.Use, cmd.Short, cmd.Long = "end", "End a maintenance", `end ends the maintenance with the same --repo and --workspace. Waiting requests get
their locks immediately.`
		cmd.Example = "  lockcluster locks maintenance end --workspace prod"
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringVar(&m.Repo, "repo", "", "only locks of exactly this `repository`")
	f.StringVar(&m.Workspace, "workspace", "", "only locks of exactly this `workspace`")
	if !end {
		f.BoolVar(&m.Freeze, "freeze", false, "also refuse the applies of lock holders (enforced only by the agent)")
	}
	by.add(f, "")
	addNamespace(f, &m.Namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, _ []string) error {
		if end {
			by.reason = cmp.Or(by.reason, "it is over")
		}
		actor, err := by.need()
		if err != nil {
			return err
		}
		if m.Repo != "" && !end {
			if err := checkRepo(m.Repo, m.Namespace); err != nil {
				return err
			}
		}
		m.Actor, m.Reason = actor, by.reason
		result, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.SetMaintenance{Maintenance: m, End: end})
		if err != nil {
			return err
		}
		return a.printMaintenance(&m, end, &result)
	})
}

// checkRepo refuses what is no repository's full name: a maintenance of it would keep no lock from being taken.
func checkRepo(repo, namespace string) error {
	if owner, name, ok := strings.Cut(repo, "/"); !ok || owner == "" || name == "" || strings.HasSuffix(name, "/") || strings.Contains(repo, "://") {
		return usagef("--repo %q: give the repository's full name, as \"lockcluster locks list%s\" shows it, for example acme/infra", repo, namespaceFlag(namespace))
	}
	return nil
}

func (a *app) printMaintenance(m *lockcluster.Maintenance, end bool, result *lockcluster.Result) error {
	switch {
	case result.Status == lockcluster.StatusApplied:
	case result.Status == lockcluster.StatusNotFound:
		return fmt.Errorf("there is no such maintenance: \"lockcluster locks maintenance list%s\" shows those that there are", namespaceFlag(m.Namespace))
	default:
		return fmt.Errorf("not done: %s", visible(cmp.Or(result.Text, result.Status.String())))
	}
	answer := struct {
		Begun bool   `json:"begun"` // false: ended
		Index uint64 `json:"index"`
	}{!end, result.Index}
	return a.print(answer, func(w io.Writer) {
		text := "maintenance begun: nobody gets a lock of %s\n"
		if end {
			text = "maintenance ended for %s\n"
		} else if m.Freeze {
			text = "freeze begun: nobody gets a lock of %s, and agents refuse applies there\n"
		}
		say(w, text, visible(m.Scope()))
	})
}

func (a *app) maintenanceListCommand() *cobra.Command {
	var namespace string
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List maintenances",
		Example: "  lockcluster locks maintenance list",
		Args:    args(0, 0),
	}
	addNamespace(cmd.Flags(), &namespace)
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, _ []string) error {
		all, err := c.Maintenances(ctx, namespace)
		if err != nil {
			return err
		}
		views := []maintenanceView{}
		for _, m := range all {
			views = append(views, maintenanceView{m.Namespace, m.Repo, m.Workspace, m.Actor, m.Reason, m.Since, m.Freeze})
		}
		return a.print(views, func(w io.Writer) {
			if len(views) == 0 {
				say(w, "no maintenance\n")
				return
			}
			t := newTable(w, "REPOSITORY", "WORKSPACE", "BY", "SINCE", "APPLIES", "REASON")
			for _, v := range views {
				applies := "allowed"
				if v.Freeze {
					applies = "frozen"
				}
				t.row(cmp.Or(v.Repo, "all"), cmp.Or(v.Workspace, "all"), v.User, shortTime(v.Since), applies, v.Reason)
			}
			t.flush()
		})
	})
}
