package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/internal/fsync"
	"github.com/lockcluster/lockcluster/internal/userfile"
)

func (a *app) snapshotCommand() *cobra.Command {
	return group(&cobra.Command{
		Use:        "snapshot",
		SuggestFor: []string{"backup", "restore"},
		Short:      "Back up and restore the cluster's state",
	}, a.snapshotSaveCommand(), a.snapshotRestoreCommand(), a.snapshotInspectCommand())
}

// backupView describes a backup; the JSON names are a contract.
type backupView struct {
	File         string `json:"file"`
	SizeBytes    int64  `json:"size_bytes"`
	Index        uint64 `json:"index"`
	Term         uint64 `json:"term"`
	Records      uint64 `json:"records"`
	Locks        uint64 `json:"locks"`
	CommandLocks uint64 `json:"command_locks"`
	Documents    uint64 `json:"documents"`
	LastToken    string `json:"last_token"`
	StateHash    string `json:"state_hash"`
}

func backupOf(file string, size int64, info fsm.SnapshotInfo) backupView {
	return backupView{
		File: file, SizeBytes: size, Index: info.Index, Term: info.Term, Records: info.Records,
		Locks: info.Stats.Locks, CommandLocks: info.Stats.CommandLocks, Documents: info.Stats.Documents,
		LastToken: info.Stats.LastToken.String(), StateHash: info.Hashes.Data.String(),
	}
}

func (b backupView) table(w io.Writer) {
	t := newTable(w)
	for _, line := range [][]string{
		{"file", b.File},
		{"size", fmt.Sprintf("%d bytes", b.SizeBytes)},
		{"log index", fmt.Sprint(b.Index)},
		{"term", fmt.Sprint(b.Term)},
		{"locks", fmt.Sprint(b.Locks)},
		{"command locks", fmt.Sprint(b.CommandLocks)},
		{"documents", fmt.Sprint(b.Documents)},
		{"last token", b.LastToken},
		{"state hash", b.StateHash},
	} {
		t.row(line...)
	}
	t.flush()
}

func buffered(r io.Reader) *bufio.Reader { return bufio.NewReaderSize(r, 1<<20) }

// inspect reads a backup to its end and verifies it.
func inspect(path string) (backupView, error) {
	f, err := os.Open(path)
	if err != nil {
		return backupView{}, userfile.Error(path, err, "name a backup that \"lockcluster cluster snapshot save\" has written")
	}
	defer func() { _ = f.Close() }()
	stat, err := f.Stat()
	if err != nil {
		return backupView{}, fmt.Errorf("read backup: %w", err)
	}
	switch {
	case stat.IsDir():
		return backupView{}, userfile.Directory(path)
	case !stat.Mode().IsRegular():
		return backupView{}, fmt.Errorf("%s is not a regular file: copy the backup to one first", path)
	}
	info, err := cluster.InspectSnapshot(buffered(f))
	if err != nil {
		return backupView{}, fmt.Errorf("%s is not a sound backup: %w", path, err)
	}
	return backupOf(path, stat.Size(), info), nil
}

func (a *app) snapshotInspectCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a backup and summarize its contents",
		Long: `inspect verifies every record and checksum of a backup. It works offline.
FILE - is standard input.`,
		Args: args(1, 1),
		RunE: func(_ *cobra.Command, words []string) (err error) {
			var b backupView
			if words[0] == userfile.Stream {
				b, err = a.inspectStdin(io.Discard)
			} else {
				b, err = inspect(words[0])
			}
			if err != nil {
				return err
			}
			return a.print(b, b.table)
		},
	}
}

func (a *app) snapshotSaveCommand() *cobra.Command {
	var force bool
	var keep int
	cmd := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a backup",
		Long: `save writes a consistent, checksummed backup and verifies it. FILE appears only when
the backup is complete and on disk. It contains the credentials that Atlantis stores
in its locks, so only you can read it.

FILE - is standard output; the summary then goes to standard error. The output is
a complete backup only if the exit code is 0.`,
		Args: args(1, 1),
	}
	cmd.Flags().BoolVar(&force, "force", false, "replace FILE if it is a regular file")
	cmd.Flags().IntVar(&keep, "keep", 0, "FILE is a directory: add locks-TIME.snap to it, and delete all but the newest `N` of these")
	return a.longCommand(cmd, func(ctx context.Context, c *connection, words []string) (err error) {
		var b backupView
		switch rotate := cmd.Flags().Changed("keep"); {
		case rotate && (keep < 1 || force || words[0] == "" || words[0] == userfile.Stream):
			return usagef("--keep needs a number above 0 and a directory, and excludes --force")
		case rotate:
			b, err = saveAndPrune(ctx, c, words[0], keep)
		case words[0] == userfile.Stream:
			return a.saveToStdout(ctx, c)
		default:
			b, err = save(ctx, c, words[0], force)
		}
		if err != nil {
			return err
		}
		a.noteLegacy(ctx, c, legacyNotSaved)
		return a.print(b, b.table)
	})
}

const legacyNotSaved = "this backup holds the cluster's copy of its locks, which may be behind: back the legacy store up as well"

// syncEvery is how much of a backup may be unsynced. It may be written to the
// disk of a node, whose log waits for all that is unsynced when it is synced.
const syncEvery = 4 << 20

// syncingFile syncs a file bit by bit.
type syncingFile struct {
	*os.File
	unsynced int
}

// Write implements [io.Writer].
func (f *syncingFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	if f.unsynced += n; err == nil && f.unsynced >= syncEvery {
		f.unsynced = 0
		err = f.Sync()
	}
	return n, err
}

// beModest leaves all cores but one to a node on the same machine, and that one, too, when
// the node wants it: to verify a backup takes all that it can get.
func beModest() (restore func()) {
	before := runtime.GOMAXPROCS(1)
	yield()
	return func() { runtime.GOMAXPROCS(before) }
}

// save writes the backup beside its place, verifies it and moves it there.
func save(ctx context.Context, c *connection, path string, force bool) (b backupView, err error) {
	if err := checkPlace(path, force); err != nil {
		return b, err
	}
	defer beModest()()
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+".part-*") // mode 0600
	if err != nil {
		return b, fmt.Errorf("make backup: %w", err)
	}
	defer func() {
		_ = f.Close()
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}()
	if err := c.SnapshotSave(ctx, &syncingFile{File: f}); err != nil {
		return b, fmt.Errorf("save backup: %w", err)
	}
	if err := f.Sync(); err != nil {
		return b, fmt.Errorf("write backup: %w", err)
	}
	if b, err = inspect(f.Name()); err != nil {
		return b, err
	}
	b.File = path
	if err := os.Rename(f.Name(), path); err != nil {
		return b, fmt.Errorf("name backup: %w", err)
	}
	return b, fsync.Dir(dir)
}

// checkPlace says what stands in the way of a new file at path, before anything
// is asked of the cluster.
func checkPlace(path string, force bool) error {
	info, err := userfile.Target(path)
	if err == nil && info != nil && !force {
		return fmt.Errorf("%s is there already: give another name, or replace it with --force", path)
	}
	return err
}

func (a *app) snapshotRestoreCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup, replacing the cluster's state",
		Long: `restore replaces the state of the running cluster with a backup. Locks acquired since
the backup are lost, and locks released since are back: stop every Atlantis first,
and review "locks list" before you restart them.

The backup is verified before anything changes. New fencing tokens are greater than
those of this cluster and of the backup; for a new cluster see docs/operations/backups.md.

FILE - is standard input, and needs --yes.`,
		Args: args(1, 1),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation")
	return a.longCommand(cmd, func(ctx context.Context, c *connection, words []string) error {
		return a.restore(ctx, c, words[0], yes)
	})
}

const agentsAfterRestore = "With agents: waiting webhooks and all plans are discarded, and a person must plan each pull request again.\n" +
	"If all nodes and agents are upgraded, each gets a notice and leaves its queues; unknown applies and histories are kept."

func (a *app) restore(ctx context.Context, c *connection, path string, yes bool) error {
	f, b, err := a.openBackup(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if !yes {
		s, err := c.status(ctx)
		if err != nil {
			return err
		}
		note := ""
		if s.Note != "" {
			note = " (" + visible(s.Note) + ")"
		}
		say(a.Err, "The cluster has %s at log index %d%s.\nAll of it will be replaced by the backup's %s of log index %d.\n",
			counts(s.Locks, s.CommandLocks, s.Documents, ", ", " and "), s.CommitIndex, note,
			counts(b.Locks, b.CommandLocks, b.Documents, ", ", " and "), b.Index)
		say(a.Err, "%s\n", agentsAfterRestore)
		if err := a.confirm(adviceYes); err != nil {
			return err
		}
	}
	info, err := c.SnapshotRestore(ctx, f)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	a.noteLegacy(ctx, c, "it keeps its locks, and the cluster copies them again: to go back to a backup of them, restore the legacy store")
	return a.print(info, func(w io.Writer) {
		say(w, "restored %s at log index %d; its fencing tokens are of epoch %d from now on\n",
			counts(b.Locks, b.CommandLocks, b.Documents, ", ", " and "), info.Index, info.Epoch)
		if yes {
			say(w, "%s\n", agentsAfterRestore)
		}
	})
}

// noteLegacy warns that a backup is not about the locks that count, while the legacy system
// decides.
func (a *app) noteLegacy(ctx context.Context, c *connection, text string) {
	if s, err := c.status(ctx); err == nil && s.ActiveSystem == lockcluster.SystemLegacy.String() {
		say(a.Err, "WARNING: the legacy system decides now: %s\n", text)
	}
}

// adviceYes is how to go on without a terminal where --yes is accepted.
const adviceYes = "repeat with --yes if you mean it"

// confirm asks for a "yes". advice says what to do if there is no terminal.
func (a *app) confirm(advice string) error {
	if in, ok := a.In.(io.Writer); !ok || !terminal(in) {
		return usagef("there is no terminal to ask on: %s", advice)
	}
	say(a.Err, "Type yes to go on: ")
	line, err := bufio.NewReader(a.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the answer: %w", err)
	}
	if strings.TrimSpace(line) != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}
