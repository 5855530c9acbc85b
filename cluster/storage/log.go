package storage

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// guardedLog is the log store below the cache that raft gets. A change that fails or
// hangs and an unreadable entry stop the node.
type guardedLog struct {
	raft.LogStore
	guard     *guard
	monotonic bool
	end       *logEnd
	appended  atomic.Uint64 // bytes appended since the node started
	// storing and stored, if set, are called before and after entries are appended.
	storing, stored func([]*raft.Log)

	// snapshot is the index of the newest snapshot. Entries up to it may go.
	snapshot atomic.Uint64
	// base is the last entry of a snapshot that the log was found to begin after, see baseEntry.
	base atomic.Pointer[entryID]
	// follows, if set, reports whether raft is a follower.
	follows func() bool
	// known is the last index that was known to be committed before this start.
	known uint64
	// committed, if set, returns raft's commit index, 0 while there is none.
	committed func() uint64
	// refused, if set, is called with lastCommitted when something was refused.
	refused func(committed uint64) error

	cache *logCache // above this store, nil without one
}

func newGuardedLog(inner raft.LogStore, g *guard) *guardedLog {
	m, ok := inner.(raft.MonotonicLogStore)
	return &guardedLog{LogStore: inner, guard: g, monotonic: ok && m.IsMonotonic()}
}

// cached returns the log behind a cache, for raft.
func (l *guardedLog) cached() raft.LogStore {
	l.cache = &logCache{guardedLog: l}
	return l.cache
}

// IsMonotonic implements [raft.MonotonicLogStore] as the inner store does: raft empties a
// store that cannot have gaps (raft-wal) when a snapshot is installed.
func (l *guardedLog) IsMonotonic() bool { return l.monotonic }

// FirstIndex implements [raft.LogStore].
func (l *guardedLog) FirstIndex() (index uint64, err error) {
	err = l.guard.read(opLogRead, func() error { index, err = l.LogStore.FirstIndex(); return err })
	return index, err
}

// LastIndex implements [raft.LogStore].
func (l *guardedLog) LastIndex() (index uint64, err error) {
	err = l.guard.read(opLogRead, func() error { index, err = l.LogStore.LastIndex(); return err })
	return index, err
}

// GetLog verifies what it reads: a damaged entry must stop this node, not be
// replicated and stop the others.
func (l *guardedLog) GetLog(index uint64, log *raft.Log) error {
	err := safely(func() error {
		if err := l.LogStore.GetLog(index, log); err != nil {
			return err
		}
		return checkEntry(index, log)
	})
	if errors.Is(err, raft.ErrLogNotFound) && l.baseEntry(index, log) {
		return nil
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && !l.guard.halter.Halted() {
		return l.guard.corrupt(opLogRead, err)
	}
	return err
}

// noteBase notes a snapshot that ends at e, if the log has no entry up to there.
func (l *guardedLog) noteBase(e entryID) error {
	first, err := l.FirstIndex()
	if err == nil && e.index > bootstrapIndex && (first == 0 || first == e.index+1) {
		l.base.Store(&e)
	}
	return err
}

// baseEntry sets log to the index and term of the snapshot's last entry, if index is that entry's
// and the log begins right after it. A follower with entries after its snapshot looks for that
// term in the log only. Without it, it rejects every leader that has to replace the first entry.
//
// The entry has no content, so it must never be applied or sent. Raft gets it only as a follower,
// and only after its start.
func (l *guardedLog) baseEntry(index uint64, log *raft.Log) bool {
	base := l.base.Load()
	if base == nil || base.index != index || !l.guard.readsArmed.Load() || l.follows == nil || !l.follows() {
		return false
	}
	if first, err := l.FirstIndex(); err != nil || first != index+1 {
		return false
	}
	*log = raft.Log{Index: index, Term: base.term, Type: raft.LogNoop}
	return true
}

// checkEntry returns an error for an entry that raft cannot have stored at index. Raft panics for one of a type
// that it does not know.
func checkEntry(index uint64, log *raft.Log) error {
	if log.Index != index {
		return fmt.Errorf("entry %d says that it is entry %d", index, log.Index)
	}
	switch log.Type {
	case raft.LogCommand:
		return command.CheckEnvelope(log.Data)
	case raft.LogConfiguration:
		raft.DecodeConfiguration(log.Data) // panics
		return nil
	case raft.LogNoop, raft.LogBarrier:
		if len(log.Data) == 0 {
			return nil
		}
	}
	return fmt.Errorf("entry %d has type %d and %d bytes, which no entry has", index, log.Type, len(log.Data))
}

func (l *guardedLog) StoreLog(log *raft.Log) error { return l.StoreLogs([]*raft.Log{log}) }

// StoreLogs appends after the last entry, or after the newest snapshot if that ends later. It
// refuses entries that would replace others, which some log stores allow, a gap from which the
// node could not start again, and entries up to the snapshot: raft would skip them, and apply
// what follows to the state of the snapshot, which they may not have led to.
func (l *guardedLog) StoreLogs(logs []*raft.Log) error {
	last, err := l.LastIndex()
	if err != nil {
		return l.guard.corrupt(opLogRead, err)
	}
	last = max(last, l.snapshot.Load())
	var n uint64
	for _, entry := range logs {
		if entry.Index != last+1 {
			return l.refuse(fmt.Sprintf("store log entry %d after %d", entry.Index, last))
		}
		last++
		n += uint64(len(entry.Data)) + 64
	}
	if l.storing != nil {
		l.storing(logs)
	}
	err = l.guard.write(OpAppend, func() error {
		if err := l.LogStore.StoreLogs(logs); err != nil {
			return err
		}
		return l.end.appended(logs)
	})
	if err == nil {
		l.appended.Add(n)
		if l.stored != nil {
			l.stored(logs)
		}
	}
	return err
}

// DeleteRange implements [raft.LogStore]. Raft deletes the end of the log when a leader
// has other entries there, which must not be committed, and the beginning after a
// snapshot, which must cover it. A range that is not there is ignored: a purge may have
// deleted it before a compaction.
func (l *guardedLog) DeleteRange(from, to uint64) error {
	first, last, err := l.bounds()
	if err != nil {
		return err
	}
	if first == 0 || to < first || from > last {
		return nil
	}
	from, to = max(from, first), min(to, last)
	allowed := from > l.lastCommitted()
	if to < last {
		allowed = from == first && to <= l.snapshot.Load()
	}
	if !allowed {
		return l.refuse(fmt.Sprintf("delete log entries %d to %d of %d", from, to, last))
	}
	return l.delete(from, to)
}

// purge empties a log that does not fit the newest snapshot, or that it covers. Entries
// that follow another entry than the snapshot's were never committed.
func (l *guardedLog) purge() error {
	first, last, err := l.bounds()
	if err != nil || first == 0 {
		return err
	}
	if snapshot := l.snapshot.Load(); last > snapshot && l.lastCommitted() > snapshot {
		return l.refuse(fmt.Sprintf("replace log entries %d to %d by a snapshot up to %d", first, last, snapshot))
	}
	if l.cache != nil {
		l.cache.clear()
	}
	return l.delete(first, last)
}

func (l *guardedLog) bounds() (first, last uint64, err error) {
	if first, err = l.FirstIndex(); err != nil {
		return 0, 0, err
	}
	last, err = l.LastIndex()
	return first, last, err
}

func (l *guardedLog) delete(from, to uint64) error {
	_, last, err := l.bounds()
	if err != nil {
		return err
	}
	return l.guard.write(OpTruncate, func() error {
		if to == last {
			if err := l.end.cut(); err != nil {
				return err
			}
		}
		return l.LogStore.DeleteRange(from, to)
	})
}

// lastCommitted returns the last index that is known to be committed. After a start that
// is the newest snapshot's, until a leader sends a commit index.
func (l *guardedLog) lastCommitted() uint64 {
	last := max(l.known, l.snapshot.Load())
	if l.committed != nil && l.guard.readsArmed.Load() {
		last = max(last, l.committed())
	}
	return last
}

// refuse stops the node. A leader that lacks committed entries cannot be followed, and to
// ignore it would hide a defect. Nothing was changed. The commit index is noted, because
// the same request may come right after the next start.
func (l *guardedLog) refuse(what string) error {
	committed := l.lastCommitted()
	err := harmful(fmt.Sprintf("%s, and all up to %d are committed", what, committed))
	if !l.guard.writesArmed.Load() {
		return err
	}
	if l.refused != nil {
		written := l.guard.watch(OpStable)
		_ = l.refused(committed) // the node halts in any case
		written()
	}
	l.guard.halter.Stop(err)
	return err
}

// harmful returns the error of a request that would destroy committed data.
func harmful(what string) error {
	return &halt.Error{
		Cause: halt.ErrHarmful, Op: "another node asked to " + what + "; nothing was changed",
		Advice: "start the node again; if this comes back, see that only the members of the cluster reach its raft port; " +
			"if they alone do, replace the node and report it",
	}
}
