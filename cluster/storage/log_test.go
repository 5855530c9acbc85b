package storage

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func logOf(t *testing.T, term, from, to uint64) *raft.InmemStore {
	t.Helper()
	s := raft.NewInmemStore()
	for i := from; i <= to && to > 0; i++ {
		if err := s.StoreLog(&raft.Log{Index: i, Term: term, Type: raft.LogNoop}); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// gapLog is a log as raft-boltdb leaves it after a snapshot was installed.
type gapLog struct{ *raft.InmemStore }

func (g gapLog) GetLog(index uint64, l *raft.Log) error {
	if index >= 8 && index <= 12 {
		return raft.ErrLogNotFound
	}
	return g.InmemStore.GetLog(index, l)
}

// How a log stands to a snapshot at index 10 of term 3.
func TestClassifyLog(t *testing.T) {
	cases := []struct {
		name string
		log  raft.LogStore
		want logClass
	}{
		{"empty", logOf(t, 3, 1, 0), logEmpty},
		{"ends before", logOf(t, 3, 1, 9), logBehind},
		{"ends there", logOf(t, 3, 1, 10), logAgrees},
		{"goes on", logOf(t, 3, 5, 20), logAgreesBeyond},
		{"other term", logOf(t, 2, 1, 20), logConflicts},
		{"begins after", logOf(t, 3, 11, 20), logAbove},
		{"begins too late", logOf(t, 3, 12, 20), logTooFarAbove},
		{"gap", gapLog{logOf(t, 3, 1, 20)}, logGap},
	}
	for _, tc := range cases {
		got, err := classifyLog(tc.log, 10, 3)
		if err != nil || got != tc.want {
			t.Errorf("%s: class %d, %v; want %d", tc.name, got, err, tc.want)
		}
	}
}

func newTestGuard(stop func(error)) *guard {
	g := &guard{halter: halt.New(stop), stall: 5 * time.Second}
	g.writesArmed.Store(true)
	g.readsArmed.Store(true)
	return g
}

// Starting repairs a log that does not fit the newest snapshot, as often as it
// is started, and leaves one alone that fits.
func TestRepairLogAtStart(t *testing.T) {
	for name, tc := range map[string]struct {
		log         *raft.InmemStore
		first, last uint64
	}{
		"fits":      {logOf(t, 3, 5, 20), 5, 20},
		"behind":    {logOf(t, 3, 1, 9), 0, 0},
		"conflicts": {logOf(t, 2, 1, 20), 0, 0},
	} {
		g := newTestGuard(func(err error) { t.Errorf("%s: %v", name, err) })
		store := &guardedSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), guard: g, log: newGuardedLog(tc.log, g)}
		_, trans := raft.NewInmemTransport("n1:1")
		sink, err := store.Create(1, 10, 3, raft.Configuration{}, 1, trans)
		if err != nil {
			t.Fatal(err)
		}
		MarkOwn(sink)
		if err := sink.Close(); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if _, err := store.repairLog(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			first, _ := tc.log.FirstIndex()
			last, _ := tc.log.LastIndex()
			if first != tc.first || last != tc.last && tc.last != 0 {
				t.Errorf("%s: log holds %d to %d, want %d to %d", name, first, last, tc.first, tc.last)
			}
		}
	}
}

// onRaft runs f on a goroutine that a halt may end, and reports whether it did.
func onRaft(h *halt.Halter, f func()) (ended bool) {
	h.Release()
	done := make(chan bool, 1)
	go func() {
		finished := false
		defer func() { done <- !finished }()
		f()
		finished = true
	}()
	return <-done
}

// A store that fails stops the node, and what was told to it never returns.
func TestFailedWriteHalts(t *testing.T) {
	var halted error
	g := newTestGuard(func(err error) { halted = err })
	log := newGuardedLog(failingLog{logOf(t, 1, 1, 3)}, g)
	if !onRaft(g.halter, func() { _ = log.StoreLog(&raft.Log{Index: 4}) }) {
		t.Error("the write returned")
	}
	if !errors.Is(halted, halt.ErrStorage) || halt.ExitCode(halted) != halt.ExitCodeStorage {
		t.Errorf("halted with %v", halted)
	}
}

type failingLog struct{ *raft.InmemStore }

func (failingLog) StoreLogs([]*raft.Log) error { return errors.New("input/output error") }

// A snapshot that raft installs again and again stops the node.
func TestRepeatedInstallHalts(t *testing.T) {
	var halted error
	g := newTestGuard(func(err error) { halted = err })
	store := &guardedSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), guard: g, log: newGuardedLog(logOf(t, 3, 11, 12), g)}
	_, trans := raft.NewInmemTransport("n1:1")
	install := func() error {
		sink, err := store.Create(1, 10, 3, raft.Configuration{}, 1, trans)
		if err != nil {
			return err
		}
		return sink.Close()
	}
	for range installsMax - 1 {
		if err := install(); err != nil {
			t.Fatal(err)
		}
	}
	if !onRaft(g.halter, func() { _ = install() }) || !errors.Is(halted, halt.ErrStuck) {
		t.Errorf("halted with %v", halted)
	}
}

// A monotonic store says so to raft through both wrappers.
func TestMonotonicIsForwarded(t *testing.T) {
	for store, want := range map[string]bool{WAL: true, BoltDB: false} {
		d, err := Open(testOptions(t.TempDir(), store))
		if err != nil {
			t.Fatal(err)
		}
		m, ok := d.Log.(raft.MonotonicLogStore)
		if got := ok && m.IsMonotonic(); got != want {
			t.Errorf("%s: monotonic %v, want %v", store, got, want)
		}
		if err := d.Close(); err != nil {
			t.Error(err)
		}
	}
}

// testOptions are those of a node that founds a cluster in dir.
func testOptions(dir, logStore string) Options {
	return Options{
		Dir: dir, LogStore: logStore, NodeID: "n1", ClusterID: "c", Halter: halt.New(func(error) {}), Stall: time.Minute,
		Logger: slog.New(slog.DiscardHandler), Library: hclog.NewNullLogger(),
	}
}

// A log entry that the disk has changed stops the node that reads it; it is
// not handed on to the others.
func TestDamagedEntryHalts(t *testing.T) {
	data, err := command.EncodeEntry(command.LevelMax, time.Unix(1, 0), nil)
	if err != nil {
		t.Fatal(err)
	}
	store := raft.NewInmemStore()
	var halted error
	g := newTestGuard(func(err error) { halted = err })
	log := newGuardedLog(store, g)
	if err := log.StoreLogs([]*raft.Log{{Index: 1, Term: 1, Data: data}, {Index: 2, Term: 1, Data: append(data[:len(data)-1:len(data)-1], 'x')}}); err != nil {
		t.Fatal(err)
	}
	var entry raft.Log
	if err := log.GetLog(1, &entry); err != nil {
		t.Fatalf("a good entry: %v", err)
	}
	if !onRaft(g.halter, func() { _ = log.GetLog(2, &entry) }) || !errors.Is(halted, command.ErrCorrupt) {
		t.Errorf("a damaged entry was read, halted with %v", halted)
	}
}

// Raft may delete what a snapshot covers, from the first entry on, and the end of the log
// where nothing is committed. It may append what follows. Everything else stops the node,
// changes nothing, and is remembered.
func TestLogKeepsWhatIsCommitted(t *testing.T) {
	type change struct {
		what     string
		do       func(*guardedLog) error
		harmless bool
	}
	remove := func(from, to uint64) func(*guardedLog) error {
		return func(l *guardedLog) error { return l.DeleteRange(from, to) }
	}
	store := func(indexes ...uint64) func(*guardedLog) error {
		var logs []*raft.Log
		for _, i := range indexes {
			logs = append(logs, &raft.Log{Index: i, Term: 9, Type: raft.LogNoop})
		}
		return func(l *guardedLog) error { return l.StoreLogs(logs) }
	}
	for _, c := range []change{
		{"compaction up to the snapshot", remove(5, 10), true},
		{"compaction beyond the snapshot", remove(5, 11), false},
		{"a hole below the snapshot", remove(6, 8), false},
		{"the end, not committed", remove(16, 20), true},
		{"the end, partly committed", remove(15, 20), false},
		{"everything", remove(1, 20), false},
		{"what is not there", remove(1, 4), true},
		{"a purge for a snapshot older than what is committed", (*guardedLog).purge, false},
		{"the next entries", store(21, 22), true},
		{"an entry that is there", store(20), false},
		{"an entry after a gap", store(22), false},
		{"next, and then one that is there", store(21, 12), false},
	} {
		var halted error
		var noted uint64
		g := newTestGuard(func(err error) { halted = err })
		inner := logOf(t, 3, 5, 20)
		log := newGuardedLog(inner, g)
		log.snapshot.Store(10)
		log.committed = func() uint64 { return 15 }
		log.refused = func(committed uint64) error { noted = committed; return nil }
		var err error
		ended := onRaft(g.halter, func() { err = c.do(log) })
		if ended == c.harmless || err != nil {
			t.Errorf("%s: refused %v, %v", c.what, ended, err)
		}
		if c.harmless {
			continue
		}
		first, _ := inner.FirstIndex()
		last, _ := inner.LastIndex()
		if first != 5 || last != 20 || noted != 15 || !errors.Is(halted, halt.ErrHarmful) {
			t.Errorf("%s: the log has %d to %d; %d was noted; halted with %v", c.what, first, last, noted, halted)
		}
	}
}

// An empty log goes on right after the newest snapshot. A leader that sends other entries has a log
// that did not lead to the snapshot's state, for example because a restore was interrupted.
func TestLogGoesOnAfterTheSnapshot(t *testing.T) {
	for _, index := range []uint64{1, 10, 11, 12} {
		var halted error
		g := newTestGuard(func(err error) { halted = err })
		log := newGuardedLog(raft.NewInmemStore(), g)
		log.snapshot.Store(10)
		onRaft(g.halter, func() { _ = log.StoreLog(&raft.Log{Index: index, Term: 9, Type: raft.LogNoop}) })
		if (halted == nil) != (index == 11) || halted != nil && !errors.Is(halted, halt.ErrHarmful) {
			t.Errorf("entry %d after a snapshot at 10: halted with %v", index, halted)
		}
	}
}

// A snapshot of the node's own state that is complete only after a newer one was installed does not
// count: raft would take it for the newest, and refuse what follows the installed one.
func TestOvertakenSnapshotIsGivenUp(t *testing.T) {
	g := newTestGuard(func(err error) { t.Error(err) })
	store := &guardedSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), guard: g, log: newGuardedLog(logOf(t, 3, 1, 10), g)}
	_, trans := raft.NewInmemTransport("n1:1")
	var sinks [2]raft.SnapshotSink
	for i, index := range []uint64{10, 11} {
		var err error
		if sinks[i], err = store.Create(1, index, 3, raft.Configuration{}, 1, trans); err != nil {
			t.Fatal(err)
		}
	}
	MarkOwn(sinks[0])
	if err := sinks[1].Close(); err != nil {
		t.Fatal(err)
	}
	if err := sinks[0].Close(); err == nil || store.log.snapshot.Load() != 11 {
		t.Errorf("closed with %v, the newest snapshot is at %d", err, store.log.snapshot.Load())
	}
}

// A snapshot of another node that ends before what is committed is not installed: the
// state would go back in time. One late copy harms nobody, so the node goes on.
func TestOlderSnapshotIsNotInstalled(t *testing.T) {
	g := newTestGuard(func(err error) { t.Error(err) })
	inner := logOf(t, 3, 1, 20)
	store := &guardedSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), guard: g, log: newGuardedLog(inner, g)}
	store.log.committed = func() uint64 { return 15 }
	_, trans := raft.NewInmemTransport("n1:1")
	sink, err := store.Create(1, 14, 9, raft.Configuration{}, 1, trans)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err == nil || !strings.Contains(err.Error(), "15") {
		t.Errorf("it was installed: %v", err)
	}
	if first, _ := inner.FirstIndex(); first != 1 || store.log.snapshot.Load() != 0 {
		t.Errorf("the log begins at %d, the newest snapshot at %d", first, store.log.snapshot.Load())
	}
}

// A term after which there could be no election is not taken over.
func TestMadeUpTermHalts(t *testing.T) {
	var halted error
	g := newTestGuard(func(err error) { halted = err })
	stable := &guardedStable{StableStore: raft.NewInmemStore(), guard: g}
	if err := stable.SetUint64([]byte(keyCurrentTerm), 1000); err != nil {
		t.Fatal(err)
	}
	if !onRaft(g.halter, func() { _ = stable.SetUint64([]byte(keyCurrentTerm), math.MaxUint64) }) || !errors.Is(halted, halt.ErrHarmful) {
		t.Errorf("halted with %v", halted)
	}
	if term, err := stable.GetUint64([]byte(keyCurrentTerm)); term != 1000 || err != nil {
		t.Errorf("term %d, %v", term, err)
	}
}

// The log's cache takes little memory also when the entries are large. What it does not have is
// read from the disk, and an entry that has replaced another one is read as it is now.
func TestLogCacheOfLargeEntries(t *testing.T) {
	testutil.Long(t)
	d, err := Open(testOptions(t.TempDir(), BoltDB)) // raft-wal has buffers of its own
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	store := func(index, term uint64) {
		t.Helper()
		data, err := command.EncodeEntry(command.LevelMax, time.UnixMilli(int64(index)), [][]byte{make([]byte, 8<<20)})
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Log.StoreLog(&raft.Log{Index: index, Term: term, Data: data}); err != nil {
			t.Fatal(err)
		}
	}
	const last = 16
	before := heap()
	for i := uint64(1); i <= last; i++ {
		store(i, 1)
	}
	if after := heap(); after > before+2*logCacheBytes {
		t.Errorf("%d MB are in memory", (after-before)>>20)
	}
	if err := d.Log.DeleteRange(last, last); err != nil {
		t.Fatal(err)
	}
	store(last, 2)
	for i := uint64(1); i <= last; i++ {
		var entry raft.Log
		if err := d.Log.GetLog(i, &entry); err != nil || entry.Index != i || entry.Term != 1+i/last || len(entry.Data) < 8<<20 {
			t.Errorf("entry %d is read as %d of term %d with %d bytes, %v", i, entry.Index, entry.Term, len(entry.Data), err)
		}
	}
}

// What a snapshot has taken the place of is gone from the cache too: an entry that was
// never committed must not be sent to anyone by a later leader.
func TestPurgedEntriesAreNotCached(t *testing.T) {
	g := newTestGuard(func(err error) { t.Error(err) })
	log := newGuardedLog(raft.NewInmemStore(), g)
	cache := log.cached()
	if err := cache.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 2}}); err != nil {
		t.Fatal(err)
	}
	store := &guardedSnapshots{SnapshotStore: raft.NewInmemSnapshotStore(), guard: g, log: log}
	_, trans := raft.NewInmemTransport("n1:1")
	sink, err := store.Create(1, 10, 3, raft.Configuration{}, 1, trans)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	var entry raft.Log
	if err := cache.GetLog(2, &entry); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("entry 2 of term %d is still there: %v", entry.Term, err)
	}
}

// What could not be written to node.json is written by the next call.
func TestIdentityIsWrittenAfterAFailure(t *testing.T) {
	o := testOptions(t.TempDir(), WAL)
	d, err := openDataDir(o)
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	blocked := filepath.Join(o.Dir, identityFile+".new")
	if err := os.Mkdir(blocked, 0o700); err != nil {
		t.Fatal(err)
	}
	note := func() error { return d.change(func(id *identity) { id.Committed = 7 }) }
	if note() == nil {
		t.Error("a directory was written to")
	}
	if err := errors.Join(os.Remove(blocked), note()); err != nil {
		t.Fatal(err)
	}
	if id, err := readIdentity(o.Dir, ""); err != nil || id.Committed != 7 {
		t.Errorf("node.json has %+v, %v", id, err)
	}
}

// What a node has made in a directory is removed if the cluster did not take it, and
// nothing else: not what was there, and no data of a node that has been in a cluster.
func TestUnclaimRemovesOnlyWhatARefusedNodeHasMade(t *testing.T) {
	for _, joined := range []bool{false, true} {
		dir := t.TempDir()
		mine := filepath.Join(dir, "pid")
		if err := os.WriteFile(mine, []byte("1"), 0o600); err != nil {
			t.Fatal(err)
		}
		undo := Unclaim(dir)
		o := testOptions(dir, WAL)
		o.ClusterID, o.Joins = "", true
		d, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		if joined {
			err = d.SetClusterID("c")
		}
		if err := errors.Join(err, d.Close(), undo()); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(mine); err != nil || IsNew(dir) == joined {
			t.Errorf("joined %v: node.json is gone: %v, another file: %v", joined, IsNew(dir), err)
		}
		if err := Unclaim(dir)(); err != nil || IsNew(dir) == joined {
			t.Errorf("joined %v: without a start: %v", joined, err)
		}
	}
}

// An entry that raft cannot have stored where it is read is an error: raft would panic, or take a
// command for nothing.
func TestCheckEntry(t *testing.T) {
	members := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "a:1"}}})
	for _, c := range []struct {
		name  string
		entry raft.Log
		ok    bool
	}{
		{"the entry of a new leader", raft.Log{Index: 7, Type: raft.LogNoop}, true},
		{"members", raft.Log{Index: 7, Type: raft.LogConfiguration, Data: members}, true},
		{"another index", raft.Log{Index: 8, Type: raft.LogNoop}, false},
		{"no such type", raft.Log{Index: 7, Type: 16, Data: []byte("x")}, false},
		{"a command that became nothing", raft.Log{Index: 7, Type: raft.LogNoop, Data: []byte("x")}, false},
		{"broken members", raft.Log{Index: 7, Type: raft.LogConfiguration, Data: members[:len(members)/2]}, false},
		{"a broken command", raft.Log{Index: 7, Type: raft.LogCommand, Data: []byte("x")}, false},
	} {
		if err := safely(func() error { return checkEntry(7, &c.entry) }); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
