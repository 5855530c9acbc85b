package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/userfile"
	"github.com/lockcluster/lockcluster/migration/controller"
	"github.com/lockcluster/lockcluster/migration/report"
)

func (a *app) migrationCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:   "migration",
		Short: "Inspect the migration from BoltDB or Redis",
	}, a.migrationStatusCommand(), a.migrationReportCommand(), a.migrationCompareCommand())
}

// migrationStatus asks the leader how the migration stands.
func (c *connection) migrationStatus(ctx context.Context) (controller.Status, error) {
	var s controller.Status
	b, err := c.MigrationStatus(ctx)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return s, fmt.Errorf("read the migration's status: %w", err)
	}
	return s, nil
}

func (a *app) migrationStatusCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "status",
		Short: "Show the mode, both systems, the mirror, and what blocks a switch",
		Args:  args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		s, err := c.migrationStatus(ctx)
		if err != nil {
			return err
		}
		return a.print(s, func(w io.Writer) { migrationTable(w, &s) })
	})
}

func migrationTable(w io.Writer, s *controller.Status) {
	say(w, "mode %s · active system %s · epoch %d", s.Mode, activeText(s.Mode, s.ActiveSystem), s.Epoch)
	if s.Mode == "gradual" {
		say(w, " · %d %% of the keys, %s", s.Percentage, number(len(s.Canary), "canary rule"))
	}
	if s.GateClosed {
		say(w, " · the gate is closed: a switch is under way")
	}
	say(w, "\n")
	if !s.Since.IsZero() {
		say(w, "since %s", shortTime(s.Since))
		if s.Reason != "" {
			say(w, ": %s", visible(s.Reason))
		}
		say(w, "\n")
	}
	if s.Legacy.Kind == "" {
		text := "no legacy system is attached"
		if s.Available != "" {
			text = fmt.Sprintf("a legacy system is there (%s) but not attached. To attach it, choose whose locks are kept:\n  %-58s the cluster's\n  %-58s the old system's\n"+
				"Add --dry-run to list the locks that would be lost.", s.Available, bridge.AttachWithClusterLocks, bridge.AttachWithLegacyLocks)
		}
		say(w, "%s\n", text)
		return
	}
	switch {
	case s.Legacy.Followed:
		say(w, "the file is followed: its Atlantis decides, until a switch takes the file\n")
	case !s.Ready:
		say(w, "the leader %s has not brought both systems up yet\n", s.Leader)
	}
	switch {
	case s.Legacy.Refused:
		say(w, "the legacy store is refused: %s\n", visible(s.Legacy.Problem))
	case s.Legacy.Problem != "":
		say(w, "the legacy system does not answer: %s\n", visible(s.Legacy.Problem))
		if s.ActiveSystem != lockcluster.SystemEnhanced.String() {
			say(w, "it decides: until it is back, locks that it decides about can be neither taken nor freed\n")
		}
	}
	say(w, "\n")
	t := newTable(w, "SYSTEM", "KIND", "LOCKS", "COMMAND LOCKS", "DOCUMENTS", "DIGEST")
	if s.Legacy.Reachable {
		t.row("legacy", s.Legacy.Kind, fmt.Sprint(s.Legacy.Locks), fmt.Sprint(s.Legacy.CommandLocks), fmt.Sprint(s.Legacy.Documents), s.Legacy.Digest)
	} else {
		t.row("legacy", s.Legacy.Kind, "", "", "", "")
	}
	t.row("enhanced", "raft", fmt.Sprint(s.Enhanced.Locks), fmt.Sprint(s.Enhanced.CommandLocks), fmt.Sprint(s.Enhanced.Documents), s.Enhanced.Digest)
	t.flush()
	behind := number(s.MirrorBehind, "record")
	if s.MirrorUnknown {
		behind = "an unknown number of records"
	}
	say(w, "\nmirror: %s behind · shadow: %s, %d compared, %d skipped, %d waiting · divergences: %d, %d unexplained\n",
		behind, number(s.Shadow.Operations, "operation"), s.Shadow.Compared, s.Shadow.Skipped, s.ShadowQueue,
		s.Shadow.Total, s.Shadow.Unexplained+s.Shadow.Inherited)
	switchCheck(w, s)
}

// switchCheck says whether a switch would be let through now.
func switchCheck(w io.Writer, s *controller.Status) {
	if s.ActiveSystem == lockcluster.SystemEnhanced.String() {
		way := "the way back: lockcluster cluster switch legacy"
		switch {
		case s.Legacy.Problem != "":
			way = "the way back waits for the legacy system; without it: lockcluster export --to boltdb:FILE" + namespaceFlag(s.Namespace)
		case s.SwitchWhyNot != "":
			way = "the way back (lockcluster cluster switch legacy) would be refused: " + visible(s.SwitchWhyNot)
		}
		say(w, "%s\n", "the enhanced system decides; "+way)
		return
	}
	for _, c := range s.Criteria {
		say(w, "criterion: %s\n", visible(c))
	}
	answer := "would be let through"
	if !s.SwitchReady {
		answer = "would be refused"
		if s.SwitchWhyNot != "" {
			answer += ": " + visible(s.SwitchWhyNot)
		}
	}
	say(w, "a switch to the enhanced system %s\n", answer)
}

func (a *app) migrationReportCommand() *cobra.Command {
	var page string
	var accept bool
	cmd := &cobra.Command{
		Use:   "report",
		Short: "Report divergences, switches and latencies, also as a web page",
		Long: `report shows the divergences between the two lock systems, and past switches. --html
writes a self-contained page with latencies and divergences over time.

--clear acknowledges the current divergences, so that they no longer block a switch.`,
		Example: "  lockcluster migration report --html report.html",
		Args:    args(0, 0),
	}
	fs := cmd.Flags()
	fs.StringVar(&page, "html", "", "write the report as a web page to this `file`; - is standard output")
	fs.BoolVar(&accept, "clear", false, "accept the divergences so far")
	return a.clientCommand(cmd, func(ctx context.Context, c *connection, _ []string) error {
		s, err := c.migrationStatus(ctx)
		if err != nil {
			return err
		}
		d := controller.ReportOf(&s)
		if page == userfile.Stream {
			err = report.Write(a.Out, d)
		} else if page != "" {
			err = writePage(page, d)
		}
		if err != nil {
			return err
		}
		if accept {
			if err := c.ClearMismatches(ctx); err != nil {
				return err
			}
		}
		if page == userfile.Stream {
			return nil
		}
		return a.print(d, func(w io.Writer) { reportTable(w, &d, page, accept) })
	})
}

func writePage(name string, d report.Data) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("write the page: %w", err)
	}
	if err := report.Write(f, d); err != nil {
		_ = f.Close() // the first error counts
		return fmt.Errorf("write the page: %w", err)
	}
	return f.Close()
}

func reportTable(w io.Writer, d *report.Data, page string, accepted bool) {
	say(w, "divergences: %d in all, %d unexplained\n", d.MismatchCounts.Total, d.MismatchCounts.Unexplained)
	if d.MismatchCounts.Unexplained > 0 && uint64(len(d.Mismatches)) < d.MismatchCounts.Total {
		say(w, "those that are not listed were found under an earlier leader or are too many: each node's log has its own (\"the two systems answered differently\")\n")
	}
	if len(d.Mismatches) > 0 {
		t := newTable(w, "TIME", "OPERATION", "KEY", "DIFFERENCE", "LEGACY", "ENHANCED")
		for _, m := range d.Mismatches {
			t.row(shortTime(m.Time), m.Operation, m.Key, m.Difference, m.Legacy.Status+" "+m.Legacy.Holder, m.Enhanced.Status+" "+m.Enhanced.Holder)
		}
		t.flush()
	}
	say(w, "switches and changes of the mode by this leader: %d\n", len(d.Switches))
	if len(d.Switches) > 0 {
		t := newTable(w, "TIME", "FROM", "TO", "EPOCH", "GATE CLOSED", "REASON", "FAILED")
		for _, s := range d.Switches {
			t.row(shortTime(s.At), s.From, s.To, fmt.Sprint(s.Epoch), fmt.Sprintf("%.1f ms", s.GateClosedMS), s.Reason, s.Failed)
		}
		t.flush()
	}
	if d.Comparison.Recommendation != "" {
		say(w, "%s\n", visible(d.Comparison.Recommendation))
	}
	if accepted {
		say(w, "the divergences were accepted\n")
	}
	if page != "" {
		say(w, "written to %s\n", visible(page))
	}
}

func (a *app) migrationCompareCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "compare",
		Short: "Compare what the two lock systems hold, record by record",
		Long: `compare lists the records that differ between the two systems; if there are any, the
exit code is 3. Stored values may contain secrets, so only their size is shown. An
active mirror can lag briefly: only a difference that persists is real. In mode shadow,
tokens, revisions and times are not compared.`,
		Args: args(0, 0),
	}, func(ctx context.Context, c *connection, _ []string) error {
		b, err := c.CompareSystems(ctx)
		if err != nil {
			return err
		}
		var found controller.Comparison
		if err := json.Unmarshal(b, &found); err != nil {
			return fmt.Errorf("read the comparison: %w", err)
		}
		if err := a.print(found, func(w io.Writer) { compareTable(w, &found) }); err != nil {
			return err
		}
		if found.OnlyEnhanced+found.OnlyLegacy+found.Differ > 0 {
			return silent(exitRefused)
		}
		return nil
	})
}

func compareTable(w io.Writer, c *controller.Comparison) {
	say(w, "%d equal · %d only in the legacy system · %d only in the enhanced system · %d different\n", c.Equal, c.OnlyLegacy, c.OnlyEnhanced, c.Differ)
	if len(c.Records) == 0 {
		return
	}
	t := newTable(w, "KIND", "KEY", "LEGACY", "ENHANCED", "DIFFERENT (LEGACY / ENHANCED)")
	for _, r := range c.Records {
		t.row(r.Kind, r.Key, r.Legacy, r.Enhanced, partsText(&r))
	}
	t.flush()
}

// partsText says in what two holders of one record differ.
func partsText(r *controller.Difference) string {
	texts := make([]string, len(r.Parts))
	for i, p := range r.Parts {
		texts[i] = fmt.Sprintf("%s %s / %s", p.Part, cmp.Or(p.Legacy, "-"), cmp.Or(p.Enhanced, "-"))
	}
	return strings.Join(texts, ", ")
}
