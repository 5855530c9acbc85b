package storage

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	walfs "github.com/hashicorp/raft-wal/fs"
	"go.etcd.io/bbolt"

	"github.com/lockcluster/lockcluster/fsm/command"
)

// AdviceOtherData says what to do when the data of a stopped node cannot be read.
const AdviceOtherData = "use the data of another node, or start a new cluster and restore a backup"

// OfflineInfo describes the data of a stopped node.
type OfflineInfo struct {
	NodeID    string `json:"node_id"`
	ClusterID string `json:"cluster_id"`
	LogStore  string `json:"log_store"`
	// The snapshot that the state begins with; zero if there was none.
	SnapshotIndex uint64 `json:"snapshot_index"`
	SnapshotTerm  uint64 `json:"snapshot_term"`
	// The last entry that the state includes: of a majority of nodes' data, that
	// with the highest term, and then the highest index, has everything that was
	// ever acknowledged.
	LastIndex uint64 `json:"last_index"`
	LastTerm  uint64 `json:"last_term"`
	// Entries counts those applied after the snapshot. How many of them were
	// committed is not on the disk: the last ones may not have been.
	Entries int `json:"entries"`
	// Warnings are for people.
	Warnings []string `json:"warnings"`

	// Members is the last configuration in the data. It counts for raft, committed or not.
	Members []raft.Server `json:"-"`
	// Term is the greatest term that the node has seen.
	Term uint64 `json:"-"`
	// Committed is up to where the log is known to be committed.
	Committed uint64 `json:"-"`
	// LostEnd is true if the log ends earlier than noted, or if the note is damaged.
	LostEnd bool `json:"-"`
}

// Stopped is the data directory of a stopped node. The node cannot start before Close.
type Stopped struct {
	dir    string
	id     identity
	unlock func()
}

// OpenStopped opens the data directory of a stopped node. The error is a [*DirError].
func OpenStopped(dir string) (*Stopped, error) {
	unlock, err := lockStopped(dir)
	if err != nil {
		return nil, err
	}
	id, err := readIdentity(dir, AdviceOtherData)
	if errors.Is(err, fs.ErrNotExist) {
		err = &DirError{dir, "holds no " + identityFile + ": it is not the data directory of a node", "name the --data-dir of a node"}
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return &Stopped{dir, id, unlock}, nil
}

// Close lets the node start again.
func (s *Stopped) Close() { s.unlock() }

// CheckStores returns why the node would refuse to start with its bbolt files, nil if it would not.
func (s *Stopped) CheckStores() error {
	if s.id.Fresh {
		return nil // it makes those that are missing
	}
	path := filepath.Join(s.dir, raftDir)
	if err := checkFilesExist(path, s.id.LogStore); err != nil {
		return err
	}
	return verifyStores(path, s.id.LogStore, true)
}

// Read reads the data: restore gets the newest sound snapshot, apply every log entry after
// it. Nothing in the directory is changed. If restore fails, the snapshot before is tried.
// The error names an unreadable file.
func (s *Stopped) Read(restore func(io.ReadCloser) error, apply func(*raft.Log) error) (OfflineInfo, error) {
	info := OfflineInfo{
		NodeID: s.id.NodeID, ClusterID: s.id.ClusterID, LogStore: s.id.LogStore, Committed: s.id.Committed, Warnings: []string{},
	}
	if s.id.Fresh {
		info.warn("this node had not caught up with a leader yet: use the data of another node if there is one")
	}
	if s.id.Diverged {
		info.warn("the state of this node was found to differ from the majority's: use the data of another node if there is one")
	}
	r := &offlineReader{raftPath: filepath.Join(s.dir, raftDir), info: &info, restore: restore, apply: apply}
	if err := safely(r.read); err != nil {
		if errors.Is(err, errDamaged) && !strings.HasSuffix(err.Error(), AdviceOtherData) {
			err = fmt.Errorf("%w; %s", cmp.Or(r.damage, err), AdviceOtherData) // the cause says more than a library's panic
		}
		return info, fmt.Errorf("read %s: %w", s.dir, err)
	}
	return info, nil
}

func (i *OfflineInfo) warn(format string, args ...any) {
	i.Warnings = append(i.Warnings, fmt.Sprintf(format, args...))
}

// lockStopped holds the lock of a data directory, without writing there, so that the
// node stays stopped until unlock is called.
func lockStopped(dir string) (unlock func(), err error) {
	lock, err := os.Open(filepath.Join(dir, LockFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return func() {}, nil // a copy, for example
	case err != nil:
		return nil, &DirError{dir, "cannot be read: " + err.Error(), "run this as the node's user"}
	case !takeLock(lock):
		return nil, &DirError{
			dir, "another process uses it: its node is running",
			"stop the node first",
		}
	}
	return func() { _ = lock.Close() }, nil // opened for reading: nothing can be lost
}

// offlineReader reads raft's files.
type offlineReader struct {
	raftPath string
	info     *OfflineInfo
	restore  func(io.ReadCloser) error
	apply    func(*raft.Log) error
	damage   error // found in the log's files; they are read nevertheless, because it may be where nothing is needed
}

func (r *offlineReader) read() error {
	if err := r.snapshot(); err != nil {
		return err
	}
	log, done, err := r.openLog()
	if err != nil {
		return fmt.Errorf("open the log: %w", err)
	}
	err = r.replay(log)
	if err := errors.Join(err, done()); err != nil {
		return err
	}
	r.info.Term = max(r.info.LastTerm, readTerm(r.raftPath))
	had, err := readLogEnd(r.raftPath)
	last := entryID{r.info.LastTerm, r.info.LastIndex}
	r.info.LostEnd = last.before(had)
	if r.info.LostEnd && had != endUnknown {
		r.info.warn("the log ends at entry %s, but had entry %s: acknowledged locks may be missing; prefer another node's data, if there is one", last, had)
	}
	return err
}

// snapshot restores the newest sound snapshot, as raft does at its start.
func (r *offlineReader) snapshot() error {
	all, err := r.snapshots()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	for _, at := range all {
		err := r.restoreAt(at)
		if err == nil {
			r.info.SnapshotIndex, r.info.SnapshotTerm = at.Index, at.Term
			r.info.LastIndex, r.info.LastTerm = at.Index, at.Term
			r.info.Members, r.info.Committed = at.Configuration.Servers, max(r.info.Committed, at.Index)
			return nil
		}
		if errors.Is(err, command.ErrNewer) {
			return fmt.Errorf("%w; %s", err, adviceNewer)
		}
		r.info.warn("the snapshot of log index %d cannot be used: %v", at.Index, err)
	}
	return nil
}

// snapshots returns the complete snapshots, the newest first. Raft's own store
// would write into the directory to see whether it can.
func (r *offlineReader) snapshots() ([]*raft.SnapshotMeta, error) {
	dir := filepath.Join(r.raftPath, snapDir)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	var all []*raft.SnapshotMeta
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), tmpSuffix) {
			continue
		}
		at, err := readMeta(filepath.Join(dir, e.Name()))
		if err != nil {
			r.info.warn("the snapshot %s cannot be used: %v", e.Name(), err)
			continue
		}
		all = append(all, at)
	}
	slices.SortFunc(all, func(a, b *raft.SnapshotMeta) int {
		return -cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index), cmp.Compare(a.ID, b.ID))
	})
	return all, nil
}

func (r *offlineReader) restoreAt(at *raft.SnapshotMeta) error {
	f, err := os.Open(filepath.Join(r.raftPath, snapDir, at.ID, snapStateFile))
	if err != nil {
		return err
	}
	return r.restore(f)
}

// openLog opens the log so that nothing in the data directory is written.
func (r *offlineReader) openLog() (log raft.LogStore, done func() error, err error) {
	if r.info.LogStore == BoltDB {
		if info, err := os.Stat(filepath.Join(r.raftPath, logFile)); err == nil && info.Size() == 0 { // bbolt would write to it
			return nil, nil, fmt.Errorf("%s: %w: it is empty", logFile, errDamaged)
		}
		if err := r.warnIfDamaged(verifyBolt(filepath.Join(r.raftPath, logFile))); err != nil {
			return nil, nil, err
		}
		log, err := raftboltdb.New(raftboltdb.Options{
			Path: filepath.Join(r.raftPath, logFile), BoltOptions: &bbolt.Options{ReadOnly: true, Timeout: boltOpenTimeout},
		})
		if err != nil {
			return nil, nil, err
		}
		return log, log.Close, nil
	}
	if _, err := os.Stat(filepath.Join(r.raftPath, walDir)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil, fmt.Errorf("%s: %w: it is gone", walDir, errDamaged)
	}
	// raft-wal repairs what it opens, so it gets a copy.
	dir, err := os.MkdirTemp("", "lockcluster-offline-*") // mode 0700
	if err != nil {
		return nil, nil, err
	}
	remove := func() error { return os.RemoveAll(dir) }
	if err := os.CopyFS(filepath.Join(dir, walDir), os.DirFS(filepath.Join(r.raftPath, walDir))); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("copy it: %w", err), remove())
	}
	err = r.warnIfDamaged(verifyBolt(filepath.Join(dir, walDir, walMetaFile)))
	if err == nil {
		err = r.warnIfDamaged(recoverTail(filepath.Join(dir, walDir)))
	}
	if err != nil {
		return nil, nil, errors.Join(err, remove())
	}
	wal, err := openWAL(filepath.Join(dir, walDir), segmentFiles{walfs.New()}, hclog.NewNullLogger())
	if err != nil {
		return nil, nil, errors.Join(err, remove())
	}
	return wal, func() error { return errors.Join(wal.Close(), remove()) }, nil
}

// warnIfDamaged warns of damage that the libraries ignore: they end the log there, as after
// a crash. It returns other errors.
func (r *offlineReader) warnIfDamaged(err error) error {
	if !errors.Is(err, errDamaged) {
		return err
	}
	r.damage = err
	r.info.warn("the log is damaged (%v): what was written there and later may be left out, though it was acknowledged; "+
		"prefer another node's data, if there is one", err)
	return nil
}

// replay applies the log after the snapshot, by the rules by which a starting node repairs
// its log (see repairLog).
func (r *offlineReader) replay(log raft.LogStore) error {
	class, err := classifyLog(log, r.info.SnapshotIndex, r.info.SnapshotTerm)
	if err != nil {
		return err
	}
	switch class {
	case logEmpty, logAgrees:
		return nil
	case logBehind:
		r.info.warn("the log ends before the snapshot and was left out")
		return nil
	case logConflicts:
		r.info.warn("the log disagrees with the snapshot and was left out")
		return nil
	case logTooFarAbove:
		return fmt.Errorf("the log begins after the newest sound snapshot at index %d: entries are missing; %s", r.info.SnapshotIndex, AdviceOtherData)
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	for index := r.info.SnapshotIndex + 1; index <= last; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			return fmt.Errorf("log entry %d of %d: %w; %s", index, last, err, AdviceOtherData)
		}
		if entry.Type == raft.LogConfiguration {
			r.info.Members = raft.DecodeConfiguration(entry.Data).Servers
		}
		if err := r.apply(&entry); errors.Is(err, command.ErrNewer) {
			return fmt.Errorf("%w; %s", err, adviceNewer)
		} else if err != nil {
			return fmt.Errorf("log entry %d of %d: %w; %s", index, last, err, AdviceOtherData)
		}
		r.info.LastIndex, r.info.LastTerm = index, entry.Term
		r.info.Entries++
	}
	return nil
}
