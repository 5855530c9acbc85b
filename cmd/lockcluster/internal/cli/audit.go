package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

func (a *app) auditCommand() *cobra.Command {
	var filter client.AuditFilter
	var since time.Duration
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log",
		Long: `audit prints the audit log, one record per line, in log order: time, user, address,
action, target and result. With -o json each line is an object.

Nodes keep the last 128 MB; to keep more, use --follow and store the output.
Several records can share an index. To resume without a gap, write to a new file and
set --after to the index of the last complete line, minus 1.

The audit log needs a cluster key, and reading it needs the role operator.
It omits the locks of a legacy system while that system is active.`,
		Example: `  lockcluster audit --since 1h
  lockcluster audit --follow -o json >> audit.jsonl
  lockcluster audit --follow -o json --after 4710 >> audit-2.jsonl`,
		Args: args(0, 0),
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVarP(&filter.Follow, "follow", "f", false, "stream new records until Ctrl-C")
	f.DurationVar(&since, "since", 0, "only records newer than this `time`, for example 1h (default all)")
	f.Uint64Var(&filter.After, "after", 0, "only records after this log `index`")
	return a.longCommand(cmd, func(ctx context.Context, c *connection, _ []string) error {
		if since < 0 {
			return usagef("--since %s: give a time above 0", since)
		}
		if since > 0 {
			filter.Since = time.Now().Add(-since)
		}
		seen := uint64(0)
		return a.printAudit(func(yield func(*lockcluster.AuditRecord, error) bool) {
			for r, err := range c.Audit(ctx, filter) {
				if err != nil && ctx.Err() != nil {
					if filter.Follow && hangup(ctx) == nil {
						return // Ctrl-C
					}
					err = fmt.Errorf("the output is incomplete: %w", context.Cause(ctx))
				}
				if err != nil && seen > 0 {
					err = interrupted(err, seen)
				}
				seen = r.Index
				if !yield(&r, err) {
					return
				}
			}
		}, filter.Follow)
	})
}

// interrupted adds to an error how to go on after a record of an index. Others of that index may be missing, so they come again.
func interrupted(err error, index uint64) error {
	return fmt.Errorf("%w; go on with --after %d", err, index-1)
}

// auditColumns are the columns of the table, and how wide they are at least: with --follow nobody knows what comes.
var auditColumns, auditWidths = []string{"TIME", "USER", "ADDRESS", "ACTION", "KEY", "OWNER", "RESULT", "REASON"}, []int{20, 12, 15, 15, 30, 6, 8, 0}

// auditOwner names a pull request as "#7" where the key says of which repository it is.
func auditOwner(r *lockcluster.AuditRecord) string {
	number, repo, ok := strings.Cut(strings.TrimPrefix(r.Owner, "pull request "), " of ")
	if ok && strings.HasPrefix(number, "#") && strings.HasPrefix(r.Key, repo+"/") {
		return number
	}
	return r.Owner
}

// printAudit writes records, with follow each as soon as it comes.
func (a *app) printAudit(records iter.Seq2[*lockcluster.AuditRecord, error], follow bool) error {
	enc := json.NewEncoder(a.Out)
	enc.SetEscapeHTML(false)
	t := newTable(a.Out, auditColumns...)
	if follow {
		t.widths = slices.Clone(auditWidths)
	}
	empty := true
	for r, err := range records {
		switch {
		case err != nil && empty:
			return err
		case err != nil:
			t.flush()
			return errors.Join(t.err, err)
		case a.json():
			if err = enc.Encode(r); err != nil {
				err = interrupted(err, r.Index)
			}
		default:
			at := r.Time
			if when, err := time.Parse(time.RFC3339Nano, r.Time); err == nil {
				at = shortTime(when)
			}
			t.row(at, r.User, r.Address, r.Action, strings.TrimSpace(r.Key), auditOwner(r), r.Result, r.Reason)
			if follow {
				t.flush()
				err = t.err
			}
		}
		if err != nil {
			return err
		}
		empty = false
	}
	switch {
	case a.json():
		return nil
	case empty:
		say(a.Err, "no records\n")
		return nil
	}
	t.flush()
	return t.err
}
