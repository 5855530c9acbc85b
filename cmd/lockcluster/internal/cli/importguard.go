package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/migration"
)

// importGuard keeps an import from bringing back what the cluster has released
// since an earlier one. The cluster remembers the imports for it.
type importGuard struct {
	client  *connection
	dryRun  bool // the cluster remembers nothing of it
	again   bool // let everything through
	now     migration.Imported
	plan    *migration.Plan        // what now brings
	setting string                 // of now
	memory  []migration.Remembered // what was there before, without what now has replaced
	earlier []migration.Imported   // all that was there before
	gone    []string               // locks of the cluster that the source does not have
	others  []string               // Redis keys of its pull statuses and command locks that the source does not have

	outdated []migration.PlanRecord // of a source that is followed again: see [migration.Outdated]
}

func newImportGuard(ctx context.Context, c *connection, from migration.Origin, f *importFlags, policy migration.ConflictPolicy) (*importGuard, error) {
	st, err := c.Status(ctx, true)
	if err != nil {
		return nil, err
	}
	if st.LegacyNamespace == f.namespace && st.Mode == lockcluster.ModeGradual.String() {
		return nil, errors.New("refused: in mode gradual an import cannot choose between two systems; go to blue-green or shadow first (lockcluster cluster mode)")
	}
	if f.backup != "" && st.LegacyNamespace == f.namespace && st.ActiveSystem == lockcluster.SystemLegacy.String() {
		return nil, errors.New("refused: the legacy system decides now, and gets what is imported, but --backup saves the enhanced one: copy the legacy store itself, then repeat without --backup")
	}
	settings, err := c.Settings(ctx)
	if err != nil {
		return nil, err
	}
	memory, err := migration.ParseMemory(settings, f.namespace)
	if err != nil {
		return nil, err
	}
	return &importGuard{
		client: c, dryRun: f.dryRun, again: f.again, setting: migration.NewImportSetting(f.namespace), memory: memory, earlier: migration.AllImports(memory),
		now: migration.Imported{Origin: originName(from), At: time.Now().UTC().Round(0), OnConflict: policy.String()},
	}, nil
}

// originName names a source so that it can be told from another one: a file with
// the machine that it is on.
func originName(from migration.Origin) string {
	if from.Redis != nil {
		return from.String()
	}
	file, err := filepath.Abs(from.File)
	if err != nil {
		file = from.File
	}
	host, _ := os.Hostname() // without a name all machines count as one
	return migration.Origin{File: file}.String() + " on " + host
}

// before refuses an import that would bring something back, and notes one that is
// let through, as one that has not come to its end.
func (g *importGuard) before(ctx context.Context, src *migration.Source, sha256 string, plan *migration.Plan) error {
	g.plan, g.now.SHA256, g.now.Filter = plan, sha256, migration.BloomFilter(plan)
	if len(g.earlier) > 0 {
		view, err := g.client.view(ctx)
		if err != nil {
			return err
		}
		back, err := migration.Reimported(src, plan, &g.now, g.earlier, view)
		if err != nil {
			return err
		}
		if len(back) > 0 && !g.again {
			return &exitError{exitFailure, errors.New(refusal(back, plan.Namespace))}
		}
		if sha256 == "" { // it is followed
			var taken []string
			if g.outdated, taken = migration.Outdated(plan, &g.now, g.earlier, view); len(taken) > 0 {
				return &exitError{exitFailure, errors.New(inUse(taken, plan.Namespace))}
			}
			// Up to when the cluster has what the source has is not known before it is copied, see noteFollowed.
			// What it had from the source before counts as brought: this note replaces the earlier ones.
			for _, before := range g.earlier { // the latest last
				if before.Origin == g.now.Origin {
					g.now.At, g.now.Filter = before.At, migration.UnionOfFilters(g.now.Filter, before.Filter)
				}
			}
		}
		g.gone = migration.GoneFrom(plan, view)
		for _, rec := range migration.GoneRecords(plan, view, g.outdated...) {
			g.others = append(g.others, redisKey(rec))
		}
	}
	return g.note(ctx, false)
}

// after notes an import that has come to its end.
func (g *importGuard) after(ctx context.Context, report *migration.Report) error {
	g.now.Filter = report.Filter(g.plan, &g.now, g.earlier)
	return g.note(ctx, true)
}

// note has the cluster remember the import, and forget what that replaces.
func (g *importGuard) note(ctx context.Context, complete bool) error {
	if g.dryRun {
		return nil
	}
	g.now.Complete = complete
	value, outdated, err := migration.NoteImported(g.memory, g.now)
	if err == nil {
		err = g.set(ctx, g.setting, value)
	}
	for _, name := range outdated {
		if err == nil {
			err = g.set(ctx, name, "")
		}
	}
	if err != nil {
		return fmt.Errorf("have the cluster remember the import: %w", err)
	}
	g.memory = slices.DeleteFunc(g.memory, func(r migration.Remembered) bool { return slices.Contains(outdated, r.Setting) })
	return nil
}

func (g *importGuard) set(ctx context.Context, name, value string) error {
	_, err := g.client.SetSettings(ctx, map[string]string{name: value}, "import")
	return err
}

// backShown bounds the records that a refusal names.
const backShown = 20

// refusal says what would be brought back, below each import that had brought it.
func refusal(back []migration.ReimportedRecord, namespace string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "refused: the cluster has released records since an import, and this import would bring %s back:\n",
		plural(len(back), "record", "records"))
	shown := back[:min(len(back), backShown)]
	var told []*migration.Imported
	for _, first := range shown {
		if slices.Contains(told, first.From) {
			continue
		}
		told = append(told, first.From)
		fmt.Fprintf(&b, "imported on %s (%s):\n", shortTime(first.From.At), visible(first.From.Origin))
		for _, rec := range shown {
			if rec.From == first.From {
				fmt.Fprintf(&b, "  %s\n", visible(recordText(rec.PlanRecord)))
			}
		}
	}
	if more := len(back) - backShown; more > 0 {
		fmt.Fprintf(&b, "and %d more\n", more)
	}
	fmt.Fprintf(&b, "Nothing was imported. If they are to come back, repeat with --again; \"lockcluster locks list%s\" shows what the cluster has", namespaceFlag(namespace))
	return b.String()
}

// inUse refuses to make a cluster equal to a source that lacks locks which the cluster has granted.
func inUse(taken []string, namespace string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "refused: somebody uses the cluster: since the last import it has granted %s that the source does not have:\n",
		plural(len(taken), "lock", "locks"))
	keyLines(&b, taken, len(taken))
	fmt.Fprintf(&b, "Nothing was imported. --follow is for a cluster that nobody uses; if nobody does by now, release them (lockcluster locks release KEY --force%s)",
		namespaceFlag(namespace))
	return b.String()
}

// removedTable names the pull statuses that are deleted because a source that is followed again
// does not have them any more.
func removedTable(w io.Writer, removed []migration.PlanRecord) {
	if len(removed) == 0 {
		return
	}
	say(w, "\n%s deleted from the cluster:\n",
		plural(len(removed), "pull status that is gone from the source is", "pull statuses that are gone from the source are"))
	for _, rec := range removed {
		say(w, "  %s\n", visible(redisKey(rec)))
	}
}

// goneTable names locks that a source may have released since an earlier import, and others
// that it may have deleted, at most so many of each.
func goneTable(w io.Writer, gone, others []string, namespace string, most int) {
	if len(others) > 0 {
		say(w, "\n%s in the cluster and not in the source, and may be from elsewhere. If Atlantis has deleted them since an earlier import, "+
			"delete them here too (redis-cli to the Redis server of a node: DEL KEY, in the database of namespace %s):\n",
			plural(len(others), "pull status or command lock is", "pull statuses or command locks are"), namespace)
		keyLines(w, others, most)
	}
	if len(gone) == 0 {
		return
	}
	say(w, "\n%s held in the cluster and not in the source; an import releases nothing. If Atlantis has released them since an earlier import, "+
		"release them here too (lockcluster locks release KEY --force%s):\n", plural(len(gone), "lock is", "locks are"), namespaceFlag(namespace))
	keyLines(w, gone, most)
}

// keyLines writes a line for each key, at most so many; the JSON of an import has all.
func keyLines(w io.Writer, keys []string, most int) {
	for _, key := range keys[:min(len(keys), most)] {
		say(w, "  %s\n", visible(key))
	}
	if more := len(keys) - most; more > 0 {
		say(w, "  and %d more (-o json lists all)\n", more)
	}
}

// redisKey returns the key of a pull status or command lock on the Redis server.
func redisKey(rec migration.PlanRecord) string {
	if rec.Bucket == migration.BucketCommandLocks {
		return compat.CommandLockKey(rec.Identity)
	}
	return rec.Identity
}

// recordText names a record for a person.
func recordText(rec migration.PlanRecord) string {
	switch q := rec.Request.(type) {
	case lockcluster.Acquire:
		return fmt.Sprintf("lock %s of %s (%s)", rec.Identity, q.Owner, q.User)
	case lockcluster.LockCommand:
		return "command lock " + rec.Identity
	}
	return "pull status " + rec.Identity
}
