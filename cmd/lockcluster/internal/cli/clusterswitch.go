package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/migration/controller"
)

func (a *app) clusterSwitchCommand() *cobra.Command {
	var where clientFlags
	var req lockcluster.SwitchRequest
	cmd := &cobra.Command{
		Use:   "switch enhanced|legacy",
		Short: "Cut over to the other lock system, or roll back",
		Long: `switch moves all locks, pull statuses and command locks of the attached namespace to
the other system, atomically and on all nodes. Requests pause meanwhile; they do not
fail. Afterwards the mode is blue-green.

A switch to the enhanced system is refused while
  - enhanced-locking.migration.switch-criteria are not met,
  - shadow mode has an unexplained divergence,
  - the enhanced system fails the health check (errors or latency), or
  - the legacy system has unreadable records, which would be left behind.

--force skips these checks. Except in mode legacy, where the cluster has no copy, it
also proceeds if the legacy system is unreachable for some seconds: the newest locks
may then be lost. It is still refused while an Atlantis has the BoltDB file open.
A rollback needs only a legacy system that is usable and up to date.

The switch is aborted after --timeout. --dry-run shows the checks and changes nothing.
For the enhanced system it also prints an advisory pre-flight checklist.`,
		Example: "  lockcluster cluster switch enhanced --reason 'maintenance window'\n  lockcluster cluster switch legacy",
		Args:    args(1, 1),
	}
	run := func(ctx context.Context, c *connection, words []string) error {
		if _, err := lockcluster.ParseSystem(words[0]); err != nil {
			return usagef("%q: switch to which system? enhanced or legacy", words[0])
		}
		req.To, req.Timeout = words[0], where.timeout
		res, err := c.Switch(ctx, req)
		if to, _ := lockcluster.ParseSystem(req.To); req.DryRun && to == lockcluster.SystemEnhanced {
			return a.printDryRun(ctx, c, &res, err)
		}
		if err != nil {
			return err
		}
		return a.print(res, func(w io.Writer) { switchTable(w, &res) })
	}
	cmd.RunE = a.withPatience(&where, run)
	fs := cmd.Flags()
	a.addGateFlags(fs, &where)
	fs.StringVar(&req.Reason, "reason", "", "`text` that explains the change to other operators")
	fs.BoolVar(&req.DryRun, "dry-run", false, "show what would be checked; change nothing")
	fs.BoolVar(&req.Force, "force", false, "skip the criteria and health check; leave behind unreadable records or an unreachable legacy system")
	return cmd
}

func switchTable(w io.Writer, r *lockcluster.SwitchResult) {
	for _, check := range r.Checks {
		say(w, "checked: %s\n", visible(check))
	}
	switch {
	case r.From == r.To: // a check says so
		return
	case r.DryRun:
		say(w, "a switch from %s to %s would go ahead; nothing was changed\n", r.From, r.To)
		return
	}
	say(w, "switched from %s to %s: %s, gate closed for %.1f ms, epoch %d\n",
		r.From, r.To, number(r.Records, "record"), r.GateClosedMS, r.Epoch)
	if r.Unverified {
		say(w, "the legacy system could not be asked; when it is back it becomes a copy of the enhanced one, and the leader's log names what only it had\n")
	}
}

func (a *app) clusterModeCommand() *cobra.Command {
	var where clientFlags
	var req lockcluster.ModeRequest
	var canary string
	var percentage uint32
	cmd := &cobra.Command{
		Use:   "mode [enhanced|legacy|shadow|gradual|blue-green]",
		Short: "Show or change the migration mode",
		Long: `mode shows the migration mode, or changes it:

  legacy      the legacy system is active; the enhanced one is not used
  shadow      the legacy system is active; the enhanced one replays each
              operation, and the results are compared
  gradual     each lock is assigned to a system while it is free, by --canary
              or --percentage
  blue-green  the active system stays active, and the other one mirrors it
  enhanced    the legacy system is detached; only after a switch to enhanced

A cluster without a legacy system attaches that of the node it is reached through
(server --legacy-boltdb or --legacy-redis). --authority then selects whose locks
are kept; --dry-run shows what would be lost.

If the attached store was replaced or emptied, the cluster stops using it until the
original is back. To accept the new store, give the current mode and --authority:
legacy keeps its contents, enhanced overwrites them with the cluster's copy (not in
mode legacy). If the node with the BoltDB file is lost, the same command accepts a
copy of the file on another node (server --legacy-boltdb).`,
		Example: "  lockcluster cluster mode shadow\n  lockcluster cluster mode gradual --percentage 10 --canary '[{workspace: staging}]'\n" +
			"  lockcluster cluster mode blue-green --authority enhanced --dry-run",
		Args: args(0, 1),
	}
	fs := cmd.Flags()
	run := func(ctx context.Context, c *connection, words []string) error {
		if len(words) == 0 {
			return a.showMode(ctx, c)
		}
		req.Mode, req.Timeout, req.KeepCanary = words[0], where.timeout, !fs.Changed("canary")
		if fs.Changed("percentage") {
			req.Percentage = &percentage
		}
		if canary != "" {
			rules, err := bridge.ParseCanary(canary)
			if err != nil {
				return usagef("--canary: %w", err)
			}
			req.Canary = rules
		}
		res, err := c.SetMode(ctx, req)
		if err != nil {
			return err
		}
		return a.print(res, func(w io.Writer) { modeTable(w, &res) })
	}
	cmd.PreRunE = func(_ *cobra.Command, words []string) error { return checkMode(words, fs, percentage, req.Authority) }
	cmd.RunE = func(cmd *cobra.Command, words []string) error {
		if len(words) == 0 { // nobody waits at a gate
			return a.withClient(&where, run)(cmd, words)
		}
		return a.withPatience(&where, run)(cmd, words)
	}
	a.addGateFlags(fs, &where)
	fs.Uint32Var(&percentage, "percentage", 0, "gradual: share of the keys that go to the enhanced system, 0 to 100")
	fs.StringVar(&canary, "canary", "", "gradual: `rules` that send locks to the enhanced system: [{project-name: x}, {workspace: y}, {user-group: z}]")
	fs.StringVar(&req.Authority, "authority", "", "whose locks are kept when a legacy store is attached or replaced: enhanced or legacy")
	fs.StringVar(&req.Reason, "reason", "", "`text` that explains the change to other operators")
	fs.BoolVar(&req.DryRun, "dry-run", false, "show what would be changed; change nothing")
	fs.BoolVar(&req.Force, "force", false, "discard the records of the other system")
	return cmd
}

// checkMode refuses what could be no mode of any cluster.
func checkMode(words []string, fs *pflag.FlagSet, percentage uint32, authority string) error {
	word := ""
	if len(words) > 0 {
		word = words[0]
	}
	mode, err := lockcluster.ParseMode(word)
	if err != nil && word != "" {
		return usagef("%q is no mode: use enhanced, legacy, shadow, gradual or blue-green", word)
	}
	for _, name := range []string{"percentage", "canary"} {
		if fs.Changed(name) && mode != lockcluster.ModeGradual {
			return usagef("--%s goes with mode gradual", name)
		}
	}
	for _, name := range []string{"authority", "reason", "dry-run", "force"} {
		if fs.Changed(name) && word == "" {
			return usagef("--%s goes with a mode to change to", name)
		}
	}
	if percentage > 100 {
		return usagef("--percentage %d: use 0 to 100", percentage)
	}
	if _, err := lockcluster.ParseSystem(authority); authority != "" && err != nil {
		return usagef("--authority %q: use enhanced or legacy", authority)
	}
	return nil
}

// showMode prints the mode as the status has it.
func (a *app) showMode(ctx context.Context, c *connection) error {
	s, err := c.LeaderStatus(ctx)
	if err != nil {
		return err
	}
	v := map[string]any{"mode": s.Mode, "active_system": s.ActiveSystem, "epoch": s.Epoch}
	return a.printText(v, "mode %s · active system %s · epoch %d\n", visible(s.Mode), visible(activeText(s.Mode, s.ActiveSystem)), s.Epoch)
}

// activeText names the active system of a mode, also where each key has its own, and where there is none.
func activeText(mode, system string) string {
	switch {
	case system != "":
		return system
	case mode == lockcluster.ModeGradual.String():
		return "by key"
	}
	return "none"
}

func modeTable(w io.Writer, r *lockcluster.ModeResult) {
	for _, note := range r.Notes {
		say(w, "%s\n", visible(note))
	}
	var parts []string
	if r.Differences > 0 || r.DryRun {
		parts = append(parts, number(r.Differences, "record")+" of the other system to change")
	}
	if r.Lost > 0 {
		parts = append(parts, fmt.Sprintf("%d of them lost there", r.Lost))
	}
	stays, _, _ := strings.Cut(r.From, " ") // "blue-green enhanced"
	switch {
	case r.DryRun && stays == r.Mode && len(r.Notes) > 0: // they say what is done instead
		say(w, "DRY RUN: mode %s stays; nothing was changed\n", r.Mode)
		return
	case r.DryRun:
		say(w, "mode %s would become %s: %s; nothing was changed\n", r.From, r.Mode, strings.Join(parts, ", "))
		return
	}
	say(w, "mode %s · active system %s · epoch %d", r.Mode, activeText(r.Mode, r.ActiveSystem), r.Epoch)
	if r.GateClosedMS > 0 {
		say(w, " · gate closed for %.1f ms", r.GateClosedMS)
	}
	say(w, "\n")
}

// addGateFlags is addClientFlags for a command that closes the gate.
func (a *app) addGateFlags(fs *pflag.FlagSet, f *clientFlags) {
	a.addClientFlags(fs, f)
	timeout := fs.Lookup("timeout")
	timeout.Usage, timeout.DefValue = "how long requests may be paused", controller.ChangeTimeout.String()
	f.timeout, f.atGate = controller.ChangeTimeout, true
}

// withPatience is withClient for a command whose --timeout is the cluster's
// limit: the answer may take a little longer.
func (a *app) withPatience(f *clientFlags, run func(ctx context.Context, c *connection, words []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, words []string) error {
		return a.call(cmd.Context(), f, clientTimeout, func(ctx context.Context, c *connection) error { return run(ctx, c, words) })
	}
}
