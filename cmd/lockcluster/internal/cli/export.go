package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

type exportFlags struct {
	client    clientFlags
	to        string
	namespace string
	overwrite bool
	offline   bool
	dataDir   string
}

func (a *app) exportCommand() *cobra.Command {
	f := exportFlags{client: clientFlags{long: true}}
	cmd := &cobra.Command{
		Use:   "export --to boltdb:FILE",
		Short: "Export locks to an atlantis.db",
		Long: `export writes the locks, pull statuses and command locks of a namespace to a new
atlantis.db. FILE appears only when it is complete, on disk and verified. It contains
the credentials that Atlantis stores in its locks, so only you can read it: chown it
to Atlantis's user.

--offline reads the data directory of one stopped node, without changing it. Export
from every surviving node and use the file with the highest term, then the highest log
index. If a majority survives, that file has every acknowledged change, and possibly
unacknowledged ones. --offline is refused while a legacy system is active: its own
store has the locks.

Records that an atlantis.db cannot hold are listed, and the exit code is 3.`,
		Example: `  lockcluster export --to boltdb:/var/lib/atlantis/atlantis.db
  lockcluster export --to boltdb:atlantis.db --offline --data-dir /var/lib/lockcluster`,
		Args: args(0, 0),
		RunE: func(cmd *cobra.Command, _ []string) error { return a.export(cmd.Context(), &f) },
	}
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.StringVar(&f.to, "to", "", "what to write: boltdb:`FILE`")
	addNamespace(fs, &f.namespace)
	fs.BoolVar(&f.overwrite, "overwrite", false, "replace an existing FILE, unless an Atlantis has it open")
	fs.BoolVar(&f.offline, "offline", false, "read the data of a stopped node instead of a running cluster; needs --data-dir")
	fs.StringVar(&f.dataDir, "data-dir", "", "data `directory` of the stopped node")
	a.addClientFlags(fs, &f.client)
	return cmd
}

// exportView is what export answers.
type exportView struct {
	*migration.ExportReport
	Offline *storage.OfflineInfo `json:"offline,omitempty"`
}

func (a *app) export(ctx context.Context, f *exportFlags) error {
	file, err := migration.ParseTarget(f.to)
	if err != nil {
		return usagef("--to %q: %w", f.to, err)
	}
	if err := lockcluster.ValidateNamespace(f.namespace); err != nil {
		return usagef("--namespace: %w", err)
	}
	if f.offline != (f.dataDir != "") {
		return usagef("--offline and --data-dir belong together: one reads a stopped node's data directory, the other names it")
	}
	ctx, stop := interruptible(ctx)
	defer stop()
	var v exportView
	var view *state.View
	source := "cluster"
	if f.offline {
		mem, info, err := cluster.ReadOffline(f.dataDir)
		if err != nil {
			return err
		}
		if err := refuseOffline(mem.View(), f.namespace); err != nil {
			return err
		}
		view, v.Offline, source = mem.View(), &info, "data of node "+info.NodeID+" in "+filepath.Clean(f.dataDir)
	} else if view, _, err = a.fetchView(ctx, &f.client); err != nil {
		return err
	}
	bar := newProgress(a.Err, "exporting")
	v.ExportReport, err = migration.ExportBolt(ctx, view, f.namespace, migration.ExportOptions{
		File: file, Overwrite: f.overwrite, Progress: bar.show,
	})
	bar.done()
	if err != nil {
		return fmt.Errorf("export: %w", err)
	}
	v.Source = source
	if err := a.print(v, v.table); err != nil {
		return err
	}
	if !v.Complete() {
		return silent(exitRefused)
	}
	return nil
}

// refuseOffline refuses to export the data of a node where a legacy store has locks of the
// namespace: they are not in the data, or were copied to it some time ago.
func refuseOffline(view *state.View, namespace string) error {
	m := state.GetMigration(view)
	decides := m.Decides(namespace)
	if decides == lockcluster.SystemEnhanced {
		return nil
	}
	store, advice := m.Legacy, ""
	if m.LegacyHost != "" {
		store += " on node " + m.LegacyHost
	}
	if decides == lockcluster.SystemLegacy {
		advice = "start Atlantis on that store, or "
	}
	return fmt.Errorf("%w: in mode %s the legacy store (%s) has locks of namespace %s that the data of a node lacks: "+
		"%slet the cluster go on with the nodes that are left (lockcluster cluster recover), and export from it",
		lockcluster.ErrRefused, m.Mode, store, namespace, advice)
}

// fetchView gets the cluster's whole state, stored values included, and who decides about it.
func (a *app) fetchView(ctx context.Context, f *clientFlags) (*state.View, *systems, error) {
	c, err := a.dial(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = c.Close() }()
	view, err := c.view(ctx)
	if err != nil {
		return nil, nil, f.explain(ctx, c, err)
	}
	return view, c.systems(ctx), nil
}

// view reads all that the lock system holds that decides now.
func (c *connection) view(ctx context.Context) (*state.View, error) {
	r, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		err := c.SaveDeciding(ctx, w)
		_ = w.CloseWithError(err) // a pipe's never fails
		sent <- err
	}()
	mem, err := fsm.ReadSnapshot(r)
	_ = r.Close() // neither does this
	if saved := <-sent; err != nil && saved != nil && !errors.Is(saved, io.ErrClosedPipe) {
		err = saved // why the stream ended early
	}
	if err != nil {
		return nil, fmt.Errorf("read the cluster's state: %w", err)
	}
	return mem.View(), nil
}

// table writes the report for a person.
func (v exportView) table(w io.Writer) {
	r := v.ExportReport
	t := newTable(w)
	for _, line := range [][]string{
		{"file", r.File},
		{"size", fmt.Sprintf("%d bytes", r.SizeBytes)},
		{"from", r.Source},
		{"namespace", r.Namespace},
		{"locks", fmt.Sprint(r.Locks)},
		{"pull statuses", fmt.Sprint(r.Pulls)},
		{"command locks", fmt.Sprint(r.CommandLocks)},
		{"not exported", fmt.Sprint(len(r.Skipped))},
		{"digest of the file", r.Digest},
		{"digest of the source", r.ClusterDigest},
	} {
		t.row(line...)
	}
	if r.Term > 0 {
		t.row("log index", fmt.Sprint(r.Index))
		t.row("term", fmt.Sprint(r.Term))
	}
	t.flush()
	v.remarks(w)
	if len(r.Skipped) > 0 {
		say(w, "\nNOT EXPORTED\n")
		t := newTable(w, "KIND", "KEY", "REASON")
		for _, s := range r.Skipped {
			t.row(s.Kind, s.Key, s.Reason)
		}
		t.flush()
	}
	if len(r.Rewritten) == 0 {
		return
	}
	say(w, "\nWRITTEN ANEW (same facts, in a form that Atlantis reads)\n")
	t = newTable(w, "KIND", "KEY", "BECAUSE")
	for _, s := range r.Rewritten {
		t.row(s.Kind, s.Key, s.About)
	}
	t.flush()
}

// remarks writes what a person has to know or do, a line each.
func (v exportView) remarks(w io.Writer) {
	if o := v.Offline; o != nil {
		snapshot := fmt.Sprintf("the snapshot of log index %d", o.SnapshotIndex)
		if o.SnapshotIndex == 0 {
			snapshot = "no snapshot, as there is none yet,"
		}
		say(w, "\nRead offline from node %s: %s and %s up to index %d of term %d.\n",
			visible(o.NodeID), snapshot, plural(o.Entries, "log entry", "log entries"), o.LastIndex, o.LastTerm)
		say(w, "Compare that index and term with the other nodes that are left: of a majority, the one with the highest term, then index, has all that was acknowledged.\n"+
			"The last entries may never have been committed; they are included.\n")
		for _, warning := range o.Warnings {
			say(w, "WARNING: %s\n", visible(warning))
		}
	}
	if n := len(v.OwnerLocks); n > 0 {
		say(w, "\nWARNING: %s held by owner ids, %d with a TTL: Atlantis shows them as of pull request 0 with the owner id as user, and they never expire there.\n",
			plural(n, "lock is", "locks are"), v.Leases)
	}
	if len(v.Elsewhere) > 0 {
		say(w, "\nNot in this file: the namespaces %s. Export each to a file of its own with --namespace.\n", visible(strings.Join(v.Elsewhere, ", ")))
	}
}

// plural returns "1 one" or "n many".
func plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
