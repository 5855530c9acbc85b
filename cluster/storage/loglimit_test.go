package storage

import (
	"math"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/fsm/command"
)

// A node that starts with a long log takes its snapshot after the replay. An earlier
// one would cover almost nothing, and the log would grow with every restart.
func TestLongLogAtStartIsSnapshottedAfterItsReplay(t *testing.T) {
	const last = 100
	data, err := command.EncodeEntry(command.LevelMax, time.Unix(1, 0), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, store := range []string{WAL, BoltDB} {
		t.Run(store, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			appendEntries := func(d *Disk, first, last uint64) {
				t.Helper()
				var logs []*raft.Log
				for i := first; i <= last; i++ {
					logs = append(logs, &raft.Log{Index: i, Term: 1, Data: data})
				}
				must(d.Log.StoreLogs(logs))
			}
			dir := t.TempDir()
			d, err := Open(testOptions(dir, store))
			must(err)
			appendEntries(d, 1, last)
			must(d.Close())
			d, err = Open(testOptions(dir, store))
			must(err)
			defer d.Close()

			var limit *LogLimit
			check := func(applied uint64, want bool, when string) {
				t.Helper()
				due := limit.Due(applied)
				if due != want {
					t.Fatalf("%s: a snapshot is due: %v, want %v", when, due, want)
				}
				if due {
					must(limit.Snapshot(func() error { return nil }))
				}
			}

			limit = d.LimitLog(Limits{Entries: last + 1, Interval: time.Hour, Bytes: math.MaxUint64})
			check(last, false, "after the replay of few entries")

			limit = d.LimitLog(Limits{Entries: last / 2, Interval: time.Hour, Bytes: math.MaxUint64})
			check(last-1, false, "before the end of the replay of many entries")
			check(last, true, "after the replay of many entries")
			check(last+1, false, "within the interval after that snapshot")

			limit = d.LimitLog(Limits{Entries: 10 * last, Interval: time.Hour, Bytes: uint64(last / 2 * len(data))})
			check(1, false, "at the beginning of the replay")
			appendEntries(d, last+1, 2*last)
			check(2, true, "after the log has grown during the replay")
			check(last-1, false, "before the end of the replay")
			check(last, true, "after the replay")
			check(last+1, false, "after that snapshot")
		})
	}
}
