package audit

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// The files of a log take at most fileSize times filesMax, and what is written together more.
const (
	fileSize = 8 << 20
	filesMax = 16
	// togetherMax is how many entries are written together.
	togetherMax = 1000
	// bufferKept is how large a buffer may be to be used again.
	bufferKept = 1 << 20
	// writePause is how long an entry may wait for others to be written with it.
	writePause = 50 * time.Millisecond
	// queueBytesMax bounds the records that wait to be written. Who leaves more waits for up to roomTimeout, and all
	// others with it; of what comes then, only a gap is recorded.
	queueBytesMax = 32 << 20
	roomTimeout   = 2 * time.Second

	fileSuffix = ".jsonl"
	markFile   = "covered" // see [Log.sync]

	// whole is the count of records of an index of which no more are to be written.
	whole = math.MaxInt
)

// Log is the audit log of a node. It is safe for concurrent use.
type Log struct {
	dir       string
	fileSize  int64
	queueSize int
	logger    *slog.Logger

	mu      sync.Mutex // guards what follows
	changed sync.Cond  // pending, dropped or err
	pending []entry
	waiting int  // bytes of pending
	dropped span // entries that came while the queue was full, not recorded yet
	closed  bool
	err     error  // of the last write, nil after one that has worked
	covered uint64 // the index up to which everything was added or is in the files
	written uint64 // index of the last record in the files
	// more is closed when there are more records, or they can no longer be written.
	more chan struct{}

	hurry chan struct{} // ends a writePause
	done  chan struct{} // closed when the writer has ended

	encoded []byte // Add's, which one goroutine calls
	seen    map[lockcluster.RequestID]bool

	// The writer's.
	together bytes.Buffer
	begins   bool // files that are there are to be moved away
	resumed  bool // the end of the files is known
	file     *os.File
	size     int64
	last     uint64 // index of the last record
	count    int    // records of that index
}

// entry is what a log entry leaves in the files.
type entry struct {
	index uint64
	lines []byte // a record each
	gap   bool   // the one record stands for those of this entry and of some before it
}

// span is a part of the log; none has the zero first index.
type span struct {
	first, last uint64
	at          time.Time // of the last entry
}

// Open opens the log in a directory, which it makes if it is not there. If the directory cannot be used, the log
// tries again until it can: [Log.Check] says why. begins says that Raft's log is empty: files that are there are moved to a
// directory of their own, because they are of another cluster, whose indexes say nothing about this one.
func Open(dir string, begins bool, logger *slog.Logger) *Log {
	l := &Log{dir: dir, begins: begins, fileSize: fileSize, queueSize: queueBytesMax, logger: logger, hurry: make(chan struct{}, 1), done: make(chan struct{}), more: make(chan struct{})}
	l.changed.L = &l.mu
	l.seen = map[lockcluster.RequestID]bool{}
	l.finish(0, l.resume())
	go l.write()
	return l
}

// Add notes what an entry has done: its commands, and the waiting requests that it has ended. The state machine calls
// it, in the order of the log. It does not wait for a disk that fails or hangs: when too much waits to be written, the
// log has a gap.
func (l *Log) Add(index uint64, at time.Time, commands []command.Command, results, ended []lockcluster.Result) {
	if l.has(index) {
		return
	}
	b := l.encoded[:0]
	for r := range recordsOf(index, at, commands, results, ended, l.seen) {
		b = appendRecord(b, r)
	}
	l.encoded = b
	if cap(b) > bufferKept {
		l.encoded = nil
	} else {
		b = bytes.Clone(b)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.covered = max(l.covered, index)
	if len(b) == 0 {
		return
	}
	l.awaitRoom()
	if l.dropped.first == 0 && l.waiting < l.queueSize {
		l.enqueue(entry{index: index, lines: b})
		return
	}
	if l.dropped.first == 0 {
		l.dropped.first = index // the writer logs it: a log line may wait, too
	}
	l.dropped.last, l.dropped.at = index, at
	l.changed.Broadcast()
}

// has reports whether the files have all records of an entry: a node that starts applies the newest part of Raft's log anew.
func (l *Log) has(index uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return index < l.written
}

// awaitRoom waits while the queue is full and the disk keeps writing: whoever sends much may make the cluster slow, but
// not keep anything out of the log. The caller holds mu.
func (l *Log) awaitRoom() {
	if l.waiting < l.queueSize {
		return
	}
	late := false
	timer := time.AfterFunc(roomTimeout, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		late = true
		l.changed.Broadcast()
	})
	defer timer.Stop()
	for l.waiting >= l.queueSize && l.dropped.first == 0 && l.err == nil && !l.closed && !late {
		l.changed.Wait()
	}
}

// Restored notes that the state is that of a snapshot, as of an index: what is in the log before it never
// comes to this node, unless the files have it.
func (l *Log) Restored(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if index <= l.covered {
		return
	}
	l.enqueue(gapEntry(span{l.covered + 1, index, time.Now()}, "its state came from a snapshot, because a backup was restored, the node was behind, or its audit log could not be written before it ended"))
	l.covered = index
}

// gapEntry returns the entry with the record of a gap.
func gapEntry(s span, why string) entry {
	return entry{index: s.last, lines: appendRecord(nil, gapRecord(s.first, s.last, s.at.UTC().Format(time.RFC3339Nano), why)), gap: true}
}

// enqueue has an entry written; the caller holds mu.
func (l *Log) enqueue(e entry) {
	l.pending = append(l.pending, e)
	l.waiting += cap(e.lines)
	if len(l.pending) == togetherMax {
		l.writeNow()
	}
	l.changed.Broadcast()
}

// writeNow has the writer wait for no more entries.
func (l *Log) writeNow() {
	select {
	case l.hurry <- struct{}{}:
	default: // it knows
	}
}

// write writes what was added, until the log is closed.
func (l *Log) write() {
	defer close(l.done)
	for {
		l.collect()
		entries, closed := l.next()
		if len(entries) == 0 && closed {
			return
		}
		err := l.store(entries)
		l.finish(len(entries), err)
		if err != nil {
			if closed {
				return // the entries are in Raft's log, and come again
			}
			time.Sleep(time.Second)
		}
	}
}

// collect waits for an entry to write, and a little for more of them, or for the end of the log.
func (l *Log) collect() {
	l.mu.Lock()
	for len(l.pending) == 0 && l.dropped.first == 0 && l.err == nil && !l.closed {
		l.changed.Wait()
	}
	enough := l.closed || len(l.pending) >= togetherMax
	l.mu.Unlock()
	if enough {
		return
	}
	select {
	case <-l.hurry:
	case <-time.After(writePause):
	}
}

// next returns the entries to write. After an error there may be none: then the log is to be tried.
func (l *Log) next() (entries []entry, closed bool) {
	l.mu.Lock()
	var dropped span
	if len(l.pending) == 0 && l.dropped.first != 0 {
		dropped, l.dropped = l.dropped, span{}
		l.enqueue(gapEntry(dropped, "they came faster than they could be written to the disk"))
	}
	n, size := 0, int64(0)
	for n < min(len(l.pending), togetherMax) && size < l.fileSize {
		size += int64(len(l.pending[n].lines))
		n++
	}
	entries, closed = l.pending[:n], l.closed
	l.mu.Unlock()
	if dropped.first != 0 {
		l.logger.Error("audit log has a gap: it could not be written", "dir", l.dir, "first_index", dropped.first, "last_index", dropped.last)
	}
	return entries, closed
}

// finish notes how the writing of the first n pending entries has ended.
func (l *Log) finish(n int, err error) {
	l.mu.Lock()
	before := l.err
	if l.err = err; err != nil {
		l.err = fmt.Errorf("the audit log cannot be written: %w", err)
	} else {
		for i := range l.pending[:n] {
			l.waiting -= cap(l.pending[i].lines)
		}
		clear(l.pending[:n])
		l.pending, l.written = l.pending[n:], l.last
	}
	if err == nil || before == nil {
		close(l.more)
		l.more = make(chan struct{})
	}
	l.changed.Broadcast()
	l.mu.Unlock()
	switch {
	case err != nil && before == nil:
		l.logger.Error("audit log cannot be written, and waits until it can", "dir", l.dir, "err", err)
	case err == nil && before != nil:
		l.logger.Info("audit log can be written again", "dir", l.dir)
	}
}

// Check returns why the log cannot be written, nil if it can.
func (l *Log) Check(context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.err != nil:
		return l.err
	case l.dropped.first != 0:
		return fmt.Errorf("the audit log cannot be written fast enough: it has a gap from log index %d on", l.dropped.first)
	}
	return nil
}

// Metric returns the metric that says whether the log can be written.
func (l *Log) Metric() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "lockcluster_audit_log_failing", Help: "1 while the audit log of this node cannot be written.",
	}, func() float64 {
		if l.Check(context.Background()) != nil {
			return 1
		}
		return 0
	})
}

// wait returns when everything up to an index is in the files.
func (l *Log) wait(ctx context.Context, index uint64) error {
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.changed.Broadcast()
	})
	defer stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		switch {
		case len(l.pending) > 0 && l.pending[0].index > index,
			len(l.pending) == 0 && (l.dropped.first == 0 || l.dropped.first > index):
			return nil
		case l.err != nil:
			return l.err
		case ctx.Err() != nil:
			return ctx.Err()
		case l.closed:
			return lockcluster.ErrClosed
		}
		l.writeNow()
		l.changed.Wait()
	}
}

// syncTimeout bounds how long [Log.Sync] waits for a disk.
const syncTimeout = 10 * time.Second

// Sync has everything up to an index on the disk, if it can be written. It is to be called before the log entries that
// it came from are dropped. They are dropped all the same if it cannot: Raft's log would fill the disk, and end the locks.
// Their records stay in memory, and a node that ends before they are written records a gap when it starts again.
func (l *Log) Sync(index uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), syncTimeout)
	defer cancel()
	synced := make(chan error, 1)
	go func() { synced <- l.sync(ctx, index) }() // a disk may never answer
	var err error
	select {
	case err = <-synced:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		l.logger.Error("audit log is not on the disk, and Raft's log is cut back without it", "dir", l.dir, "index", index, "err", err)
	}
}

// Close writes what was added, and closes the files. It does not wait for ever for a disk.
func (l *Log) Close() error {
	l.mu.Lock()
	l.closed = true
	l.writeNow()
	l.changed.Broadcast()
	l.mu.Unlock()
	select {
	case <-l.done:
	case <-time.After(syncTimeout):
		return fmt.Errorf("close audit log: the disk of %s does not answer", l.dir)
	}
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}
