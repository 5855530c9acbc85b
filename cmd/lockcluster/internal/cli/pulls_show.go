package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster/agent"
)

func (a *app) pullsShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show REPO#NUMBER",
		Short: "Show a pull request's state, locks, commands and history",
		Long: `show explains what a pull request is doing and what happened to its comments. It
prints the last 50 events, which are kept for a week after the close, and needs no
running replica. Of a command's arguments it shows only -d, -w and -p.

It needs the role client. Viewers get the same JSON from a node's HTTP API, at
/api/enhanced-locks/pull?repo=REPO&pull=NUMBER.`,
		Example: "  lockcluster pulls show acme/infra#14",
		Args:    args(1, 1),
	}
	return a.adminCommand(cmd, func(ctx context.Context, admin agent.Admin, words []string) error {
		d, err := admin.Show(ctx, words[0])
		if err != nil {
			return err
		}
		return a.print(d, func(w io.Writer) { writePull(w, &d, time.Now()) })
	})
}

func writePull(w io.Writer, d *agent.PullDetails, now time.Time) {
	age := func(since time.Time) string {
		if since.IsZero() {
			return ""
		}
		return max(0, now.Sub(since)).Round(time.Second).String()
	}
	t := newTable(w)
	t.row("pull", fmt.Sprintf("%s#%d", d.Repo, d.Pull.Pull))
	t.row("host", d.Host)
	t.row("state", d.State)
	t.row("reason", d.Reason)
	t.row("owner", d.Owner)
	t.row("copy on", d.CopyHolder)
	t.row("priority", d.Priority)
	t.flush()
	writeSection(w, d.Locks, []string{"LOCK", "USER", "AGE"}, func(l agent.HeldLock) []string {
		return []string{l.Lock, l.User, age(l.Since)}
	})
	writeSection(w, d.Waits, []string{"WAITS FOR", "POSITION", "HOLDER"}, func(wait agent.Wait) []string {
		return []string{wait.Lock, strconv.Itoa(wait.Position), wait.Holder}
	})
	writeSection(w, d.Commands, []string{"COMMAND", "STATE", "USER", "AGE", "REASON"}, func(c agent.PullCommand) []string {
		return []string{c.Command, c.State, c.User, age(c.Since), c.Reason}
	})
	writeSection(w, d.Notices, []string{"UNPOSTED NOTICE"}, func(text string) []string { return []string{text} })
	writeSection(w, d.Events, []string{"TIME", "REPLICA", "USER", "COMMAND", "OUTCOME", "REASON"}, func(e agent.PullEvent) []string {
		return []string{shortTime(e.Time), e.Replica, e.User, e.Command, e.Outcome, e.Reason}
	})
	if len(d.Events) == 0 {
		say(w, "\n%s\n", cmp.Or(d.HistoryError, "no events"))
	}
}

// writeSection writes a blank line and a table, or nothing without items.
func writeSection[T any](w io.Writer, items []T, header []string, cells func(T) []string) {
	if len(items) == 0 {
		return
	}
	say(w, "\n")
	t := newTable(w, header...)
	for _, item := range items {
		t.row(cells(item)...)
	}
	t.flush()
}
