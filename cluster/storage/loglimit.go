package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

const (
	// snapshotsKept is how many snapshots stay on disk, so that one that turns out
	// corrupt can be passed over.
	snapshotsKept = 3
	// snapshotsKeptLow is the same while there is little space.
	snapshotsKeptLow = 2
	// logBytesLow is the growth after which a snapshot is taken while there is little
	// space: the log then fits in two segments, and the next can be made.
	logBytesLow = walSegmentSize / 4
	// snapshotPause is the least time between two tries after one has failed.
	snapshotPause = time.Second
)

// Limits are those of the log's growth between two snapshots.
type Limits struct {
	Entries  uint64
	Interval time.Duration // the least between two snapshots that Entries causes
	Bytes    uint64        // raised to the last snapshot's size
}

// replay is the log that a node found at its start. Its bytes count as growth, and its entries
// do not wait for [Limits.Interval], or restarts would let the log grow without limit. Both count
// once it is applied: an earlier snapshot would not cover them.
type replay struct {
	last  uint64 // index
	bytes uint64
}

// LogLimit decides when to take a snapshot, and cuts the log back, by entries and by
// bytes. Raft itself counts entries only, and keeps a number of them however large they
// are. Due is for one goroutine.
type LogLimit struct {
	disk     *Disk
	limits   Limits
	replay   replay    // zero once a snapshot was begun that covers it
	since    uint64    // bytes appended when the last snapshot was begun
	at       time.Time // when that was
	shortage Shortage  // at the last call of Due
	running  atomic.Bool
	failed   atomic.Bool
}

// LimitLog returns the limit of d's log.
func (d *Disk) LimitLog(limits Limits) *LogLimit {
	return &LogLimit{disk: d, limits: limits, replay: d.replay, at: time.Now()}
}

// Due reports whether a snapshot is due for a node that has applied the log up to
// that index. [LogLimit.Snapshot] must follow if it is.
func (l *LogLimit) Due(applied uint64) bool {
	_, short := l.disk.Space()
	l.shortage = min(l.shortage, short)
	appended, newest := l.disk.log.appended.Load(), l.disk.SnapshotIndex()
	grown, replayed := appended-l.since, applied >= l.replay.last
	if replayed {
		grown += l.replay.bytes
	}
	pause := time.Since(l.at)
	many := func(last uint64) bool { return last-min(last, newest) >= l.limits.Entries }
	due := many(applied) && pause >= l.limits.Interval || replayed && many(l.replay.last) ||
		grown >= l.bytes(short) || short > l.shortage || l.failed.Load()
	if !due || applied <= newest && short <= l.shortage || l.failed.Load() && pause < snapshotPause || !l.running.CompareAndSwap(false, true) {
		return false
	}
	l.since, l.at, l.shortage = appended, time.Now(), short
	if replayed {
		l.replay = replay{}
	}
	return true
}

// bytes is how much the log may grow between two snapshots.
func (l *LogLimit) bytes(short Shortage) uint64 {
	size := l.disk.snaps.lastSize.Load()
	switch short {
	case SpaceFull:
		return logBytesLow
	case SpaceLow:
		return max(logBytesLow, size/4)
	}
	return max(l.limits.Bytes, size)
}

// Snapshot has take take a snapshot, and cuts the log back to the oldest one that is
// kept, so that a start from each of them is possible.
func (l *LogLimit) Snapshot(take func() error) error {
	defer l.running.Store(false)
	_, short := l.disk.Space()
	err := take()
	if err == nil || errors.Is(err, raft.ErrNothingNewToSnapshot) {
		err = l.disk.compact(short)
	}
	l.failed.Store(err != nil)
	return err
}

// compact cuts the log back to the oldest snapshot that is kept.
func (d *Disk) compact(short Shortage) error {
	keep := snapshotsKept
	if files, ok := d.snaps.SnapshotStore.(*fileSnapshots); ok && short != SpaceEnough {
		keep = snapshotsKeptLow
		if err := files.removeOldest(keep); err != nil {
			return err
		}
	}
	kept, err := d.snaps.List()
	if err != nil || len(kept) < keep {
		return err
	}
	last, err := d.Log.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	return d.Log.DeleteRange(1, min(kept[len(kept)-1].Index, last-1)) // never all of it
}

// logSize returns the size of the log in dir on the disk.
func logSize(dir string) (size uint64) {
	files, _ := filepath.Glob(filepath.Join(dir, walDir, "*.wal"))
	for _, f := range append(files, filepath.Join(dir, logFile)) {
		if info, err := os.Stat(f); err == nil {
			size += uint64(info.Size()) // not negative
		}
	}
	return size
}

// shortenLog makes room before the log in dir is opened, which may need a new
// segment. It removes what is kept only in case the newest snapshot cannot be read:
// older snapshots, and the segments before it.
func shortenLog(dir string, snapshots *fileSnapshots) (err error) {
	defer orPanic(&err)
	kept, err := snapshots.List()
	if err != nil || len(kept) == 0 {
		return err
	}
	_, r, err := snapshots.Open(kept[0].ID) // reads it, and compares its checksum
	if err != nil {
		return nil // the older ones are needed
	}
	if err := r.Close(); err != nil {
		return err
	}
	var meta metadb.BoltMetaDB
	defer func() { err = errors.Join(err, meta.Close()) }()
	state, err := meta.Load(dir)
	if err != nil {
		return err
	}
	if err := verifySegments(dir, state); err != nil {
		return err
	}
	// The entry at the snapshot's index stays: it shows whether the log agrees with the snapshot.
	needed := slices.IndexFunc(state.Segments, func(s types.SegmentInfo) bool {
		return s.SealTime.IsZero() || s.MaxIndex >= kept[0].Index
	})
	if needed <= 0 {
		return snapshots.removeOldest(1)
	}
	gone := state.Segments[:needed]
	state.Segments = state.Segments[needed:]
	if err := meta.CommitState(state); err != nil {
		return err
	}
	for _, s := range gone {
		if err := os.Remove(filepath.Join(dir, segment.FileName(s))); err != nil {
			return err
		}
	}
	return snapshots.removeOldest(1)
}
