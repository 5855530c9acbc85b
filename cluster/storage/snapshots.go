package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/cluster/halt"
)

// installsMax is how often the same snapshot may be sent to the node before it
// gives up: raft would install it without end (hashicorp/raft#697).
const installsMax = 3

// guardedSnapshots is the snapshot store that raft gets. A write that fails or hangs stops
// the node. When a snapshot of the leader arrives, the log is made to fit it (see
// classifyLog).
type guardedSnapshots struct {
	raft.SnapshotStore
	guard *guard
	log   *guardedLog

	lastSize atomic.Uint64 // of the newest snapshot

	closing sync.Mutex // held while a snapshot is completed

	mu        sync.Mutex // guards what follows
	sentIndex uint64     // of the last snapshot that another node has sent
	sent      int        // how often in a row
}

func (s *guardedSnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	var sink raft.SnapshotSink
	err := s.write(func() (err error) {
		sink, err = s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
		return err
	})
	if err != nil {
		return nil, err
	}
	return &guardedSink{SnapshotSink: sink, store: s, index: index, term: term}, nil
}

// write runs f, which writes a part of a snapshot. A full disk does not stop the node: an
// unfinished snapshot is removed, and what it would have held is in the log.
func (s *guardedSnapshots) write(f func() error) error {
	var full error
	err := s.guard.write(opSnapshot, func() error {
		err := f()
		if isNoSpace(err) {
			full = err
			return nil
		}
		return err
	})
	return errors.Join(err, full)
}

// guardedSink writes one snapshot. If it is not marked by [MarkOwn], raft
// writes a snapshot of another node or of an operator's restore.
type guardedSink struct {
	raft.SnapshotSink
	store       *guardedSnapshots
	index, term uint64
	isOwn       bool
	size        uint64
}

// MarkOwn marks a snapshot of this node's own state.
func MarkOwn(sink raft.SnapshotSink) {
	if s, ok := sink.(*guardedSink); ok {
		s.isOwn = true
	}
}

func (s *guardedSink) Write(p []byte) (n int, err error) {
	err = s.store.write(func() (err error) {
		n, err = s.SnapshotSink.Write(p)
		return err
	})
	s.size += uint64(n)
	return n, err
}

// Close completes the snapshot. One of this node's own that was overtaken by a newer one is
// given up: raft would count it as the newest, and then lack the entry that others follow.
func (s *guardedSink) Close() error {
	s.store.closing.Lock()
	defer s.store.closing.Unlock()
	var err error
	if newest := s.store.log.snapshot.Load(); !s.isOwn {
		err = s.store.check(s.index)
	} else if s.index < newest {
		err = fmt.Errorf("the snapshot at log index %d was overtaken by one at %d", s.index, newest)
	}
	if err != nil {
		return errors.Join(err, s.SnapshotSink.Cancel())
	}
	if err := s.store.write(s.SnapshotSink.Close); err != nil {
		return err
	}
	s.store.log.snapshot.Store(s.index)
	s.store.lastSize.Store(s.size)
	end := entryID{s.term, s.index}
	s.store.log.end.hasSnapshot(end)
	if s.isOwn {
		return nil
	}
	if err := s.store.guard.write(opSnapshot, func() error { return s.store.log.end.reached(end) }); err != nil {
		return err
	}
	if err := s.store.installed(s.index, s.term); err != nil {
		return err
	}
	return s.store.log.noteBase(end)
}

// installed runs on raft's main goroutine when a snapshot of another node is on disk,
// before raft restores it.
func (s *guardedSnapshots) installed(index, term uint64) error {
	class, err := classifyLog(s.log, index, term)
	if err != nil {
		return s.guard.corrupt(opLogRead, err)
	}
	switch {
	case class == logBehind, class == logAgrees && s.log.monotonic:
		// Nothing above the snapshot: what is below may never have been
		// committed, and must not be sent to anyone later. Raft would empty a
		// monotonic store itself.
		return s.log.purge()
	case class == logConflicts:
		// Figure 13 of the Raft paper, rule 7. Raft has the old last index in
		// memory and would refuse all entries, so the process starts again.
		if err := s.log.purge(); err != nil {
			return err
		}
		s.guard.halter.Stop(&halt.Error{
			Cause: halt.ErrRestart, Op: fmt.Sprintf("the log disagreed with the snapshot at log index %d and was emptied", index),
		})
	case (class == logAgreesBeyond || class == logAbove) && s.log.monotonic:
		// Rule 6: keep the log. Raft would empty a monotonic store and lose
		// entries that this node has acknowledged; a restart keeps them.
		s.guard.halter.Stop(&halt.Error{
			Cause: halt.ErrRestart, Op: fmt.Sprintf("the log goes on after the installed snapshot at log index %d", index),
		})
	}
	return nil
}

// check is called before a snapshot of another node is installed. A leader has no reason
// to send one that ends before this node's commit index: it is a late copy, or not from the
// leader, and the state would go back in time. If it is sent repeatedly the node stops.
func (s *guardedSnapshots) check(index uint64) error {
	sent, committed := s.countSent(index), s.log.lastCommitted()
	switch {
	case index < committed && sent >= installsMax:
		return s.log.refuse(fmt.Sprintf("go back to a snapshot at log index %d", index))
	case index < committed:
		return fmt.Errorf("install snapshot: it ends at log index %d, and all up to %d are committed here", index, committed)
	case sent >= installsMax:
		s.guard.halter.Stop(&halt.Error{
			Cause: halt.ErrStuck, Op: fmt.Sprintf("the snapshot at log index %d was sent %d times", index, sent),
			Advice: adviceReplace,
		})
	}
	return nil
}

func (s *guardedSnapshots) countSent(index uint64) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sentIndex != index {
		s.sentIndex, s.sent = index, 0
	}
	s.sent++
	return s.sent
}

// logClass is how the log relates to a snapshot.
type logClass int

const (
	logEmpty        logClass = iota + 1
	logBehind                // it ends before the snapshot's index
	logAgrees                // it ends at the snapshot's index, with its term
	logAgreesBeyond          // it has the snapshot's entry, and more
	logConflicts             // it has another entry at the snapshot's index
	logGap                   // entries below and above the index, but none at it
	logAbove                 // it begins right after the snapshot's index
	logTooFarAbove           // it begins later: entries are missing
)

// classifyLog compares the log with a snapshot at index of term.
func classifyLog(log raft.LogStore, index, term uint64) (logClass, error) {
	first, err := log.FirstIndex()
	if err != nil {
		return 0, err
	}
	last, err := log.LastIndex()
	if err != nil {
		return 0, err
	}
	switch {
	case first == 0 || last == 0:
		return logEmpty, nil
	case last < index:
		return logBehind, nil
	case first == index+1:
		return logAbove, nil
	case first > index+1:
		return logTooFarAbove, nil
	}
	var entry raft.Log
	switch err := log.GetLog(index, &entry); {
	case errors.Is(err, raft.ErrLogNotFound):
		return logGap, nil
	case err != nil:
		return 0, err
	case entry.Term != term:
		return logConflicts, nil
	case last == index:
		return logAgrees, nil
	}
	return logAgreesBeyond, nil
}

// repairLog makes the log fit the newest snapshot before raft starts. It completes an
// installation that a crash has interrupted, and has the same result however often it runs.
func (s *guardedSnapshots) repairLog() (repaired bool, err error) {
	snapshots, err := s.List()
	if err != nil || len(snapshots) == 0 {
		return false, err
	}
	newest := snapshots[0]
	s.log.snapshot.Store(newest.Index)
	s.lastSize.Store(uint64(newest.Size))
	s.log.end.hasSnapshot(entryID{newest.Term, newest.Index})
	class, err := classifyLog(s.log, newest.Index, newest.Term)
	if err != nil {
		return false, err
	}
	switch class {
	case logBehind, logConflicts:
		repaired, err = true, s.log.purge()
	case logGap:
		repaired, err = true, s.log.DeleteRange(1, newest.Index)
	case logTooFarAbove:
		return false, fmt.Errorf("log begins after the newest snapshot at index %d: entries are missing", newest.Index)
	}
	if err != nil {
		return repaired, err
	}
	return repaired, s.log.noteBase(entryID{newest.Term, newest.Index})
}

// The names that raft's file snapshot store gives: a directory for each
// snapshot, which ends with tmpSuffix until it is complete.
const (
	snapDir       = "snapshots"
	snapStateFile = "state.bin"
	tmpSuffix     = ".tmp"
)

const (
	// syncEvery is how much of a snapshot may be unsynced. An fsync of the log
	// waits for the file system's journal, and that for what is unsynced of other
	// files: one fsync at the end of a snapshot of 400 MB stalled the log on the
	// same disk for 130 ms, one each 4 MiB for 3 ms.
	syncEvery = 4 << 20
	// To delete a large file at once is as bad, so it is shortened in steps.
	shortenStep     = 32 << 20
	shortenPause    = 10 * time.Millisecond
	shortenStepsMax = 64
)

// fileSnapshots keeps snapshots in files, and writes and deletes them so that the log on
// the same disk is not delayed.
type fileSnapshots struct {
	raft.SnapshotStore // keeps one more than is wanted, so that deleting is ours
	dir                string
	space              *diskSpace // may be nil
	removing           sync.Mutex // one removeOldest at a time

	mu   sync.Mutex // guards open
	open map[string]int
}

// openFileSnapshots opens the snapshots in dir. It removes unfinished ones, and hides those
// with a damaged description from raft, which would sort and delete by it.
func openFileSnapshots(dir string, l hclog.Logger) (*fileSnapshots, error) {
	inner, err := raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept+1, l)
	if err != nil {
		return nil, err
	}
	s := &fileSnapshots{SnapshotStore: inner, dir: filepath.Join(dir, snapDir), open: map[string]int{}}
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		path := filepath.Join(s.dir, e.Name())
		if strings.HasSuffix(path, tmpSuffix) {
			if err := os.RemoveAll(path); err != nil {
				return nil, fmt.Errorf("remove an unfinished snapshot: %w", err)
			}
		} else if _, err := readMeta(path); errors.Is(err, errDamaged) {
			l.Error("a damaged snapshot is not used; check the disk, and remove the snapshot when the node serves again", "path", path, "error", err)
			meta := filepath.Join(path, snapMetaFile)
			if err := os.Rename(meta, meta+damagedSuffix); err != nil {
				return nil, fmt.Errorf("set a damaged snapshot aside: %w", err)
			}
		}
	}
	return s, nil
}

// List implements [raft.SnapshotStore].
func (s *fileSnapshots) List() ([]*raft.SnapshotMeta, error) {
	all, err := s.SnapshotStore.List()
	return all[:min(len(all), snapshotsKept)], err
}

// Create implements [raft.SnapshotStore].
func (s *fileSnapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, trans raft.Transport,
) (raft.SnapshotSink, error) {
	done := func() {}
	if s.space != nil {
		done = s.space.lend(s.sizeOfNext())
	}
	sink, err := s.SnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		done()
		return nil, err
	}
	// A second handle, because raft's own is not accessible. A sync is for the file.
	file, err := os.OpenFile(filepath.Join(s.dir, sink.ID()+tmpSuffix, snapStateFile), os.O_WRONLY, 0)
	if err != nil {
		done()
		return nil, errors.Join(fmt.Errorf("open the snapshot's file: %w", err), sink.Cancel())
	}
	meta := raft.SnapshotMeta{
		Version: version, ID: sink.ID(), Index: index, Term: term, Configuration: configuration, ConfigurationIndex: configurationIndex,
	}
	return &fileSink{SnapshotSink: sink, store: s, meta: meta, file: file, done: done}, nil
}

// Open implements [raft.SnapshotStore].
func (s *fileSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if _, err := readMeta(filepath.Join(s.dir, id)); err != nil {
		return nil, nil, err
	}
	s.count(id, 1)
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		s.count(id, -1)
		return nil, nil, err
	}
	return meta, &openSnapshot{r, sync.OnceFunc(func() { s.count(id, -1) })}, nil
}

// count notes that a reader of a snapshot has come or gone, and returns how many there are.
func (s *fileSnapshots) count(id string, change int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[id] += change; s.open[id] == 0 {
		delete(s.open, id)
		return 0
	}
	return s.open[id]
}

// openSnapshot is a snapshot that is being read, perhaps by another node.
type openSnapshot struct {
	io.ReadCloser
	done func()
}

// Close implements [io.Closer].
func (o *openSnapshot) Close() error {
	defer o.done()
	return o.ReadCloser.Close()
}

// sizeOfNext estimates the size of the next snapshot, generously.
func (s *fileSnapshots) sizeOfNext() uint64 {
	kept, err := s.List()
	if err != nil || len(kept) == 0 {
		return spaceStep
	}
	return spaceStep + uint64(kept[0].Size)*5/4 // not negative
}

// fileSink writes a snapshot and syncs it in steps.
type fileSink struct {
	raft.SnapshotSink
	store    *fileSnapshots
	meta     raft.SnapshotMeta // as raft will write it
	file     *os.File
	unsynced int
	over     bool   // closed or cancelled
	done     func() // ends the loan of space
}

func (s *fileSink) Write(p []byte) (written int, err error) {
	for len(p) > 0 {
		n, err := s.SnapshotSink.Write(p[:min(len(p), syncEvery-s.unsynced)])
		written += n
		s.meta.Size += int64(n)
		if err != nil {
			return written, err
		}
		p = p[n:]
		if s.unsynced += n; s.unsynced >= syncEvery {
			s.unsynced = 0
			if err := s.file.Sync(); err != nil {
				return written, fmt.Errorf("sync snapshot: %w", err)
			}
		}
	}
	return written, nil
}

// Close completes the snapshot; raft calls it again.
func (s *fileSink) Close() error {
	if s.over {
		return nil
	}
	if err := writeMetaSum(filepath.Join(s.store.dir, s.ID()+tmpSuffix), &s.meta); err != nil {
		return errors.Join(fmt.Errorf("write the snapshot's checksum: %w", err), s.Cancel())
	}
	if err := s.end(s.SnapshotSink.Close); err != nil {
		return err
	}
	return s.store.removeOldest(snapshotsKept)
}

// Cancel drops the snapshot; after Close it does nothing.
func (s *fileSink) Cancel() error {
	if s.over {
		return nil
	}
	return s.end(s.SnapshotSink.Cancel)
}

// end completes or removes the snapshot with f. After an error raft may leave the files, and
// keep one open, so that its space would not be free before the process ends.
func (s *fileSink) end(f func() error) error {
	s.over = true
	defer s.done()
	defer s.file.Close() // it was only used to sync
	err := f()
	path := filepath.Join(s.store.dir, s.ID())
	if _, absent := os.Stat(path); err == nil || !errors.Is(absent, fs.ErrNotExist) {
		return err // it may be complete
	}
	return errors.Join(err, s.file.Truncate(0), os.RemoveAll(path+tmpSuffix))
}

// removeOldest deletes all snapshots but the newest that are to be kept.
func (s *fileSnapshots) removeOldest(keep int) error {
	s.removing.Lock()
	defer s.removing.Unlock()
	all, err := s.SnapshotStore.List()
	if err != nil || len(all) <= keep {
		return err
	}
	for _, old := range all[keep:] {
		// From here on it does not count, and after a crash the next start removes it.
		path := filepath.Join(s.dir, old.ID)
		if err := os.Rename(path, path+tmpSuffix); err != nil {
			return fmt.Errorf("remove a snapshot: %w", err)
		}
		path += tmpSuffix
		if s.count(old.ID, 0) == 0 { // else its reader needs all of it
			if err := shorten(filepath.Join(path, snapStateFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("remove a snapshot: %w", err)
			}
		}
		if err := os.RemoveAll(path); err != nil {
			return fmt.Errorf("remove a snapshot: %w", err)
		}
	}
	return nil
}

// shorten empties a file step by step.
func shorten(name string) error {
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	step := max(shortenStep, size/shortenStepsMax)
	for size > step {
		size -= step
		if err := f.Truncate(size); err != nil {
			return err
		}
		time.Sleep(shortenPause)
	}
	return nil
}
