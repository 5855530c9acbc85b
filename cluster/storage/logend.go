package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// A log whose end is missing looks like a shorter log: zeros may never have been
// written, and a missing segment may never have been made. So the node also keeps the
// term and the index of its last entry in a file of their own. It writes them after each
// append, before anything is acknowledged. They are synced in the background: an append
// never waits for that. After a killed process the file is exact; after a power failure
// the last [logEndSync] may be missing.
//
// A node whose log ends earlier than noted votes as if it still had the missing entries,
// which is all that Raft's proof requires of a voter, and does not stand for election.
// That ends when another node has sent it these entries.

const (
	logEndFile = "log-end" // in raftDir
	logEndKey  = "LogEnd"  // of its checksum, see sealStable
	logEndSync = time.Second
)

// entryID is the position of a log entry. Of two logs, the one whose last entry comes
// later is more complete.
type entryID struct{ term, index uint64 }

func (e entryID) before(other entryID) bool {
	return e.term < other.term || e.term == other.term && e.index < other.index
}

func (e entryID) String() string { return fmt.Sprintf("%d of term %d", e.index, e.term) }

// endUnknown is noted in a file that cannot be read.
var endUnknown = entryID{^uint64(0), ^uint64(0)}

// logEnd is the note of the log's end. A nil one notes nothing, for stores in memory.
type logEnd struct {
	file *os.File

	lacks atomic.Bool // the log ends before noted, or was not compared yet

	mu       sync.Mutex // guards what follows, and changes of lacks
	noted    entryID
	snapshot entryID // the newest: the log is never cut back below it
	unsynced bool
}

// openLogEnd opens the note in raftPath, or makes it: earlier builds had none.
func openLogEnd(raftPath string) (*logEnd, error) {
	path := filepath.Join(raftPath, logEndFile)
	noted, err := readLogEnd(raftPath)
	if err != nil {
		return nil, err
	}
	if noted == (entryID{}) {
		if err := replaceFile(path, sealEnd(noted)); err != nil {
			return nil, err
		}
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	l := &logEnd{file: f, noted: noted}
	l.lacks.Store(noted != entryID{})
	return l, nil
}

// readLogEnd returns the note in raftPath, zero if there is none.
func readLogEnd(raftPath string) (entryID, error) {
	b, err := os.ReadFile(filepath.Join(raftPath, logEndFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return entryID{}, nil
	case err != nil:
		return entryID{}, err
	}
	if b, err = openStable([]byte(logEndKey), b); err != nil || len(b) != 16 {
		return endUnknown, nil //nolint:nilerr // as good as a log that may lack something
	}
	return entryID{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}, nil
}

func sealEnd(e entryID) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 16), e.term)
	return sealStable([]byte(logEndKey), binary.BigEndian.AppendUint64(b, e.index))
}

func (l *logEnd) writeLocked(e entryID) error {
	l.noted, l.unsynced = e, true
	_, err := l.file.WriteAt(sealEnd(e), 0)
	return err
}

// reached notes that the log, or a snapshot, goes up to e, durably.
func (l *logEnd) reached(e entryID) error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.before(l.noted) {
		return nil // it still lacks something
	}
	l.lacks.Store(false)
	return l.writeLocked(e)
}

// appended is reached for entries that were appended.
func (l *logEnd) appended(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	last := logs[len(logs)-1]
	return l.reached(entryID{last.Term, last.Index})
}

// hasSnapshot notes the newest snapshot. The log may end before it.
func (l *logEnd) hasSnapshot(e entryID) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.snapshot.before(e) {
		l.snapshot = e
	}
}

// cut is called before the end of the log is deleted, because a leader has other
// entries there: those were never committed.
func (l *logEnd) cut() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lacks.Load() {
		return nil
	}
	if err := l.writeLocked(l.snapshot); err != nil {
		return err
	}
	l.unsynced = false
	return syncData(l.file)
}

// sync makes the note durable if it has changed.
func (l *logEnd) sync() error {
	l.mu.Lock()
	unsynced := l.unsynced
	l.unsynced = false
	l.mu.Unlock()
	if !unsynced {
		return nil
	}
	return syncData(l.file)
}

// missing returns the last entry that this node had, if its log ends earlier.
func (l *logEnd) missing() (had entryID, lacks bool) {
	if l == nil || !l.lacks.Load() {
		return entryID{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.noted, l.lacks.Load()
}

// caughtUp is called when the node has everything that is committed. It ends the
// state of a node whose note could not be read; another one waits for the entries.
func (l *logEnd) caughtUp() error {
	if had, lacks := l.missing(); !lacks || had != endUnknown {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lacks.Store(false)
	return l.writeLocked(l.snapshot)
}

// Close implements [io.Closer].
func (l *logEnd) Close() error { return errors.Join(l.sync(), l.file.Close()) }

// checkLogEnd compares the log that raft has started from with the note. A
// node that lacks entries gets them from the others, if there are any.
func (d *Disk) checkLogEnd(r *raft.Raft, founders int) error {
	term, index := LastEntry(r)
	end := entryID{term, index}
	if err := d.log.end.reached(end); err != nil {
		return fmt.Errorf("note the end of the log: %w", err)
	}
	had, lacks := d.log.end.missing()
	if !lacks {
		return nil
	}
	what := fmt.Sprintf("its log ends at entry %s, but had entry %s", end, had)
	if had == endUnknown {
		what = fmt.Sprintf("%s is damaged, so it is not known whether its log lacks entries", logEndFile)
	}
	voters, self := 0, "" // self is this node's address, if it is a voter
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters++
			if string(s.ID) == d.o.NodeID {
				self = string(d.Address(s))
			}
		}
	}
	if voters == 0 { // that entry is lost, too
		voters, self = founders, "HOST:PORT"
	}
	if voters == 1 && self != "" {
		// The lost entries may have granted fencing tokens. Both ways raise the epoch.
		return &DirError{
			d.o.Dir, what + ", and it knows no other node that has them",
			fmt.Sprintf("if other nodes have joined this cluster, join them as a new node with a new data directory; if not, to go on with what is left, without the locks that were acknowledged last, "+
				"run 'lockcluster cluster recover --data-dir %s %s=%s'; or start a new cluster and restore a backup", d.o.Dir, d.o.NodeID, self),
		}
	}
	d.o.Logger.Warn("this node has lost log entries: "+what+". It takes no part in electing a node that lacks them, and gets them from the next leader",
		"advice", "if there is no leader, start the nodes that are away; if they are gone for good, see \"Too few nodes left\" in OPERATIONS.md")
	return nil
}

// LastEntry returns the position of the last entry that raft has, in its log or in a
// snapshot.
func LastEntry(r *raft.Raft) (term, index uint64) {
	stats := r.Stats()
	number := func(name string) uint64 {
		v, _ := strconv.ParseUint(stats[name], 10, 64) // raft has printed it
		return v
	}
	last := entryID{number("last_log_term"), number("last_log_index")}
	if snapshot := (entryID{number("last_snapshot_term"), number("last_snapshot_index")}); last.before(snapshot) {
		last = snapshot
	}
	return last.term, last.index
}
