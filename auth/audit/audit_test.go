package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func open(t *testing.T, dir string) *Log {
	t.Helper()
	return Open(dir, false, slog.New(slog.DiscardHandler))
}

// add adds the entry of an index, which is the same each time: it has one to three records.
func add(l *Log, index uint64) {
	var commands []command.Command
	var results []lockcluster.Result
	for i := range 1 + index%3 {
		commands = append(commands, command.Command{
			Origin:  &lockcluster.Origin{User: "ann", Server: "grpc", Address: "10.0.0.1"},
			Request: lockcluster.DeleteDocument{Namespace: "default", Key: fmt.Sprintf("%d-%d", index, i)},
		}, command.Command{Request: lockcluster.KeepAlive{Session: "quiet"}})
		results = append(results, lockcluster.Result{Status: lockcluster.StatusDeleted, Index: index}, lockcluster.Result{Status: lockcluster.StatusApplied, Index: index})
	}
	l.Add(index, time.Unix(int64(index), 0), commands, results, nil)
}

// keys returns what the records after an index are about.
func keys(t *testing.T, l *Log, after uint64) (all []string) {
	t.Helper()
	err := l.Read(t.Context(), after, time.Time{}, false, func(r *lockcluster.AuditRecord) error {
		if r != nil {
			all = append(all, r.Key)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func wantKeys(from, to uint64) (all []string) {
	for index := from; index <= to; index++ {
		for i := range 1 + index%3 {
			all = append(all, fmt.Sprintf("%d-%d", index, i))
		}
	}
	return all
}

// A node that ends at any byte of a file, and applies the log anew from any entry that the files reach, has each
// record once.
func TestEachRecordOnce(t *testing.T) {
	const last = 12
	whole := t.TempDir()
	l := open(t, whole)
	for index := uint64(1); index <= last; index++ {
		add(l, index)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := l.files()
	if err != nil || len(names) != 1 {
		t.Fatal(names, err)
	}
	text, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	for size := 0; size <= len(text); size += 7 {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(names[0])), text[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		l := open(t, dir)
		for index := uint64(1); index <= last+3; index++ {
			add(l, index)
		}
		if got, want := keys(t, l, 0), wantKeys(1, last+3); !slices.Equal(got, want) {
			t.Fatalf("after an end at byte %d: %q, want %q", size, got, want)
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// The files are bounded: the oldest go. What is left has no gap.
func TestFilesAreBounded(t *testing.T) {
	l := open(t, t.TempDir())
	defer l.Close()
	l.fileSize = 2000
	for index := uint64(1); index <= 2000; index++ {
		add(l, index)
		if err := l.wait(t.Context(), index); err != nil {
			t.Fatal(err)
		}
	}
	names, err := l.files()
	if err != nil || len(names) != filesMax {
		t.Errorf("%d files, %v", len(names), err)
	}
	got := keys(t, l, 0)
	want := wantKeys(1, 2000)
	if len(got) == 0 || !slices.Equal(got, want[len(want)-len(got):]) {
		t.Errorf("%d records are left, which are not the last ones", len(got))
	}
}

// However much clients write, what operators and administrators did stays, an import too, also if the node ends while it thins a file out; of that, too,
// the oldest goes at last.
func TestWhatAdministratorsDidStays(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir)
	l.fileSize = 2000
	fill := func(from, to uint64) {
		for index := from; index < to; index++ {
			add(l, index)
			if err := l.wait(t.Context(), index); err != nil {
				t.Fatal(err)
			}
		}
	}
	remove := func(index uint64) {
		name := fmt.Sprint("user", index)
		l.Add(index, time.Unix(int64(index), 0), []command.Command{
			{Request: lockcluster.RemoveUser{Name: name}},
			{Request: lockcluster.Import{Namespace: "default", Documents: []lockcluster.PutDocument{{Key: name + "-import"}}}},
		}, []lockcluster.Result{
			{Status: lockcluster.StatusApplied, Index: index},
			{Status: lockcluster.StatusApplied, Index: index, Results: []lockcluster.Result{{Status: lockcluster.StatusApplied}}},
		}, nil)
	}
	want := []string{"user100", "user100-import", "user900", "user900-import"}
	fill(1, 100)
	remove(100)
	fill(101, 900)
	remove(900)
	fill(901, 2000)
	users := func() []string {
		return slices.DeleteFunc(keys(t, l, 0), func(key string) bool { return !strings.HasPrefix(key, "user") })
	}
	if got := users(); !slices.Equal(got, want) {
		t.Errorf("of the changes of users there are left %q", got)
	}
	names, err := l.files()
	if err != nil || len(names) != filesMax+2 {
		t.Fatalf("%d files, %v", len(names), err)
	}
	original := strings.TrimSuffix(names[0], thinnedSuffix) + fileSuffix
	text, err := os.ReadFile(names[0])
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(original, text, 0o600), os.WriteFile(names[0], text[:len(text)/2], 0o600)); err != nil {
		t.Fatal(err)
	}
	if got := users(); !slices.Equal(got, want) {
		t.Errorf("after an end in between there are left %q", got)
	}
	fill(2000, 2100)
	if _, err := os.Stat(original); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file is not thinned out again: %v", err)
	}
	if got := users(); !slices.Equal(got, want) {
		t.Errorf("then there are left %q", got)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// A request that is repeated within one log entry leaves one record, and one of a transaction that was refused says no more than that.
func TestRecordsInventNothing(t *testing.T) {
	acquire := lockcluster.Acquire{Key: lockcluster.Key{Namespace: "default", Repo: "a/b", Path: ".", Workspace: "w"}, Owner: lockcluster.Owner{ID: "me"}}
	txn := lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{acquire, lockcluster.DeleteDocument{Namespace: "default", Key: "k"}}}
	id := lockcluster.RequestID{ClientID: "c", Sequence: 1}
	var got []string
	again := id
	again.AckedBelow = 1
	for r := range recordsOf(7, time.Unix(1, 0), []command.Command{{ID: id, Request: acquire}, {ID: again, Request: acquire}, {Request: txn}, {Request: txn}}, []lockcluster.Result{
		{Status: lockcluster.StatusGranted, Index: 7},
		{Status: lockcluster.StatusGranted, Index: 7},
		{Status: lockcluster.StatusRefused, Index: 7, Results: []lockcluster.Result{{Status: lockcluster.StatusGranted}, {Status: lockcluster.StatusRefused}}},
		{Status: lockcluster.StatusApplied, Index: 7, Results: []lockcluster.Result{{Status: lockcluster.StatusGranted}, {Status: lockcluster.StatusDeleted}}},
	}, nil, map[lockcluster.RequestID]bool{}) {
		got = append(got, r.Action+" "+r.Result)
	}
	if want := []string{"acquire granted", "transaction refused", "acquire granted", "delete-document deleted"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// A node that starts again and again, and applies all of the log anew each time, has each record once in many files.
func TestEachRecordOnceInManyFiles(t *testing.T) {
	dir := t.TempDir()
	for last := uint64(50); last <= 500; last += 50 {
		l := open(t, dir)
		l.fileSize = 20_000
		for index := uint64(1); index <= last; index++ {
			add(l, index)
			if index%7 == 0 {
				if err := l.wait(t.Context(), index); err != nil {
					t.Fatal(err)
				}
			}
		}
		if got, want := keys(t, l, 0), wantKeys(1, last); !slices.Equal(got, want) {
			t.Fatalf("after %d entries there are %d records, want %d", last, len(got), len(want))
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A new cluster, whose log begins at index 1, has all its records though the directory has those of another one. These are kept.
func TestNewLogInAUsedDirectory(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir)
	for index := uint64(1); index <= 100; index++ {
		add(l, index)
	}
	l.Sync(100)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = Open(dir, true, slog.New(slog.DiscardHandler))
	add(l, 5)
	l.Restored(50)
	add(l, 51)
	if got, want := keys(t, l, 0), slices.Concat(wantKeys(5, 5), []string{""}, wantKeys(51, 51)); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	before, err := filepath.Glob(filepath.Join(dir, "before-*"))
	if err != nil || len(before) != 1 {
		t.Fatalf("directories of before: %q, %v", before, err)
	}
	l = open(t, before[0])
	if got, want := keys(t, l, 0), wantKeys(1, 100); !slices.Equal(got, want) {
		t.Errorf("of the other log there are left %q", got)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// What a node was given as a snapshot leaves a record that says so, and what it had already leaves none.
func TestSnapshotLeavesRecord(t *testing.T) {
	dir := t.TempDir()
	l := open(t, dir)
	add(l, 5)
	l.Sync(7) // two entries were quiet
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = open(t, dir)
	defer l.Close()
	l.Restored(7) // its own
	add(l, 8)
	l.Restored(20)
	add(l, 21)
	want := slices.Concat(wantKeys(5, 5), wantKeys(8, 8), []string{""}, wantKeys(21, 21))
	if got := keys(t, l, 0); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// A client that leaves more than may wait to be written keeps nothing out of the log, also if the node starts again and
// applies it all anew.
func TestLargeRequestHidesNothing(t *testing.T) {
	txn := lockcluster.Txn{Namespace: "db1"}
	res := lockcluster.Result{Status: lockcluster.StatusApplied, Index: 10}
	for range 2000 {
		txn.Requests = append(txn.Requests, lockcluster.ReleaseByPull{Namespace: "db1", Repo: strings.Repeat("\x01", 1000), Pull: 1})
		res.Results = append(res.Results, lockcluster.Result{Status: lockcluster.StatusReleased})
	}
	dir := t.TempDir()
	for range 2 {
		l := open(t, dir)
		l.queueSize = 1 << 20
		for index := uint64(1); index <= 40; index++ {
			if index == 10 {
				l.Add(index, time.Unix(10, 0), []command.Command{{Request: txn}}, []lockcluster.Result{res}, nil)
				continue
			}
			add(l, index)
		}
		if n := l.waiting; n > 6<<20 {
			t.Errorf("%d bytes wait to be written", n)
		}
		if got, want := keys(t, l, 10), wantKeys(11, 40); !slices.Equal(got, want) {
			t.Errorf("%d records %q, want %d", len(got), got, len(want))
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A log that cannot be written keeps nobody waiting and little memory. What it has lost is one gap, and a node that starts
// again and has only a snapshot of what was not written has a gap, too.
func TestDirectoryThatCannotBeWritten(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "audit")
	obstacle := func() {
		t.Helper()
		if err := os.WriteFile(dir, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	clear := func(l *Log) {
		t.Helper()
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
		testutil.WaitFor(t, 10*time.Second, func() error { return l.Check(t.Context()) })
	}
	obstacle()
	l := open(t, dir)
	l.queueSize = 2000
	for index := uint64(1); index <= 1000; index++ {
		add(l, index)
	}
	l.Sync(1000)
	if err := l.Check(t.Context()); err == nil || l.waiting > 4000 {
		t.Errorf("the log is well: %v, and %d bytes wait", err, l.waiting)
	}
	clear(l)
	add(l, 1001)
	got := keys(t, l, 0)
	kept := slices.Index(got, "")
	if kept < 1 || !slices.Equal(got, slices.Concat(wantKeys(1, 1000)[:kept], []string{""}, wantKeys(1001, 1001))) {
		t.Errorf("%q", got)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}

	moved := dir + ".away"
	if err := os.Rename(dir, moved); err != nil {
		t.Fatal(err)
	}
	obstacle()
	l = open(t, dir)
	add(l, 1002)
	l.Sync(1002)
	if err := l.Close(); err != nil { // its records are lost
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(dir), os.Rename(moved, dir)); err != nil {
		t.Fatal(err)
	}
	l = open(t, dir)
	defer l.Close()
	l.Restored(1002)
	add(l, 1003)
	if got, want := keys(t, l, 1001), slices.Concat([]string{""}, wantKeys(1003, 1003)); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

// A newest file that is damaged is cut off there, and the log entries come again. An older one leaves a gap.
func TestDamagedFiles(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"zeros within":      func(b []byte) []byte { clear(b[len(b)/2 : len(b)/2+300]); return b },
		"zeros at the end":  func(b []byte) []byte { clear(b[len(b)/2:]); return b },
		"nothing but zeros": func(b []byte) []byte { clear(b); return b },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			l := open(t, dir)
			l.fileSize = 5000
			for index := uint64(1); index <= 100; index++ {
				add(l, index)
				if err := l.wait(t.Context(), index); err != nil {
					t.Fatal(err)
				}
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			names, err := l.files()
			if err != nil || len(names) < 3 {
				t.Fatal(names, err)
			}
			spoil := func(name string) {
				b, err := os.ReadFile(name)
				if err == nil {
					err = os.WriteFile(name, damage(b), 0o600)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			spoil(names[len(names)-1])
			l = open(t, dir)
			for index := uint64(1); index <= 100; index++ {
				add(l, index)
			}
			if got, want := keys(t, l, 0), wantKeys(1, 100); !slices.Equal(got, want) {
				t.Errorf("%q, want %q", got, want)
			}
			spoil(names[1])
			got, want := keys(t, l, 0), wantKeys(1, 100)
			gap := slices.Index(got, "")
			if gap < 0 || !slices.Equal(got[:gap], want[:gap]) || !slices.Equal(got[gap+1:], want[len(want)-len(got)+gap+1:]) {
				t.Errorf("%q", got)
			}
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// Who follows gets what comes, and what there was.
func TestFollow(t *testing.T) {
	l := open(t, t.TempDir())
	defer l.Close()
	add(l, 1)
	enough := errors.New("enough")
	var got []string
	err := l.Read(t.Context(), 0, time.Time{}, true, func(r *lockcluster.AuditRecord) error {
		if r == nil {
			add(l, uint64(len(got)))
			return nil
		}
		if got = append(got, r.Key); len(got) >= 6 {
			return enough
		}
		return nil
	})
	if want := []string{"1-0", "1-1", "2-0", "2-1", "2-2", "5-0"}; !errors.Is(err, enough) || !slices.Equal(got, want) {
		t.Errorf("%q, %v, want %q", got, err, want)
	}
}

// Who follows a log that cannot be written gets an error, whether it failed before the call or after: another node has what comes.
func TestFollowALogThatCannotBeWritten(t *testing.T) {
	testutil.Long(t)
	l := open(t, t.TempDir())
	defer l.Close()
	add(l, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	fails := false
	for _, when := range []string{"after the call", "before the call"} {
		records := 0
		err := l.Read(ctx, 0, time.Time{}, true, func(r *lockcluster.AuditRecord) error {
			if r != nil {
				records++
			} else if !fails {
				fails = true
				_ = l.file.Close()
				add(l, 2)
			}
			return nil
		})
		if err == nil || ctx.Err() != nil || records != 2 {
			t.Errorf("it failed %s: %d records, %v", when, records, err)
		}
	}
}

// Whoever is read to while files are thinned out gets what operators did in them once, and a gap wherever other records are missing.
func TestThinnedOutWhileRead(t *testing.T) {
	for name, atEnd := range map[string]bool{"in the middle": false, "at the end": true} {
		t.Run(name, func(t *testing.T) {
			l := open(t, t.TempDir())
			defer l.Close()
			l.fileSize = 2000
			last := uint64(0)
			fill := func(n int) {
				for range n {
					if last++; last%20 != 0 {
						add(l, last)
					} else {
						l.Add(last, time.Unix(int64(last), 0), []command.Command{{Request: lockcluster.RemoveUser{Name: "ann"}}, {Request: lockcluster.RemoveUser{Name: "bob"}}},
							[]lockcluster.Result{{Status: lockcluster.StatusApplied, Index: last}, {Status: lockcluster.StatusApplied, Index: last}}, nil)
					}
					if err := l.wait(t.Context(), last); err != nil {
						t.Fatal(err)
					}
				}
			}
			fill(45)
			operators, at, gap, enough := 0, uint64(0), false, errors.New("enough")
			if err := l.Read(t.Context(), 0, time.Time{}, true, func(r *lockcluster.AuditRecord) error {
				if last == 45 && (r == nil) == atEnd {
					fill(500)
				}
				switch {
				case r == nil && at == last && last > 45:
					return enough
				case r == nil:
				case r.Action == actionGap:
					gap = true
				default:
					if r.Index > at+1 && !gap || r.Index < at {
						t.Errorf("index %d after %d, gap: %t", r.Index, at, gap)
					}
					if at, gap = r.Index, false; r.Action == "remove-user" {
						operators++
					}
				}
				return nil
			}); !errors.Is(err, enough) {
				t.Fatal(err)
			}
			if want := int(last / 20 * 2); operators != want {
				t.Errorf("%d records of operators, want %d", operators, want)
			}
		})
	}
}

// A record says which lock was granted or released, though nobody has named it, and what a user may do.
func TestRecordsSayWhat(t *testing.T) {
	l := open(t, t.TempDir())
	defer l.Close()
	f := fsm.New(fsm.Hooks{Audit: l.Add})
	lock := func(dir string, owner lockcluster.Owner) lockcluster.Acquire {
		return lockcluster.Acquire{Key: lockcluster.Key{Namespace: "default", Repo: "a/b", Path: dir, Workspace: "w"}, Owner: owner}
	}
	pull, next := lockcluster.Owner{Repo: "a/b", Pull: 7}, lockcluster.Owner{ID: "next"}
	level := command.LevelReacquire - 1 // the last one at which a CancelWait releases locks
	for i, req := range []lockcluster.Request{
		lockcluster.SetConfig{Settings: []lockcluster.Setting{
			{Name: lockcluster.FeaturePriorities.Setting(), Value: "true"},
			{Name: lockcluster.FeatureTimeouts.Setting(), Value: "true"},
			{Name: lockcluster.FeatureBatches.Setting(), Value: "true"},
		}},
		lock("d", pull), lock("e", pull),
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lock("d", next)}, Wait: true, Timeout: time.Hour},
		lockcluster.ReleaseByPull{Namespace: "default", Repo: "a/b", Pull: 7},
		lockcluster.CancelWait{Namespace: "default", Ticket: 1},
		lockcluster.OpenSession{Namespace: "default", Session: "s1", TTL: time.Hour},
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lock("s", next)}, Session: "s1"},
		lockcluster.CloseSession{Namespace: "default", Session: "s1"},
		lock("f", next),
		lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lock("g", next), lock("f", next)}},
		lockcluster.ForceRelease{Namespace: "default", Text: lock("f", next).Key.Text(), Actor: "ann", Reason: "gone"},
		lockcluster.PutUser{Name: "ann", Condition: lockcluster.PutIfAbsent, Role: lockcluster.RoleClient, Namespaces: []string{"db1"}, Token: make([]byte, lockcluster.TokenHashSize)},
		lockcluster.PutUser{Name: "ann", Condition: lockcluster.PutIfPresent, Token: make([]byte, lockcluster.TokenHashSize), Revoke: true},
	} {
		b, err := command.EncodeCommand(lockcluster.RequestID{}, req)
		if err == nil {
			b, err = command.EncodeEntry(level, time.Unix(1, 0), [][]byte{b})
		}
		if err != nil {
			t.Fatal(err)
		}
		f.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Data: b}) // few
		if _, is := req.(lockcluster.CancelWait); is {
			level = command.LevelMax
		}
	}
	var got []string
	if err := l.Read(t.Context(), 4, time.Time{}, false, func(r *lockcluster.AuditRecord) error {
		if r != nil {
			got = append(got, strings.Join([]string{r.Action, r.Key, r.Owner, r.Result, r.Reason}, "|"))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"release-by-pull|a/b/d/w/|pull request #7 of a/b|released|", "release-by-pull|a/b/e/w/|pull request #7 of a/b|released|",
		`grant|a/b/d/w/|owner "next"|granted|it was free for waiting request 1`,
		"cancel-wait|waiting request 1||released|", `cancel-wait|a/b/d/w/|owner "next"|released|`,
		"open-session|s1||applied|", `acquire-batch|a/b/s/w/|owner "next"|granted|`, "close-session|s1||released|", `close-session|a/b/s/w/|owner "next"|released|`,
		`acquire|a/b/f/w/|owner "next"|granted|`,
		`acquire-batch|a/b/g/w/|owner "next"|granted|`, `acquire-batch|a/b/f/w/|owner "next"|already held|`, `force-release|a/b/f/w/|owner "next"|released|ann: gone`,
		"put-user|ann||applied|added, role client in db1, a new token", "put-user|ann||applied|a new token, no older token",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// No record has a stored value, a setting's value or the hash of a token.
func TestNoSecrets(t *testing.T) {
	secret := bytes.Repeat([]byte("S3CRET"), 6)
	l := open(t, t.TempDir())
	defer l.Close()
	key := lockcluster.Key{Namespace: "default", Repo: "acme/infra", Path: ".", Workspace: "default"}
	owner := lockcluster.Owner{Repo: "acme/infra", Pull: 1}
	for i, req := range []lockcluster.Request{
		lockcluster.Acquire{Key: key, Owner: owner, Value: secret},
		lockcluster.PutDocument{Namespace: "default", Key: "k", Value: secret},
		lockcluster.PutUser{Name: "ann", Token: secret[:lockcluster.TokenHashSize]},
		lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: "a", Value: string(secret)}}},
		lockcluster.Import{Namespace: "default", Locks: []lockcluster.Acquire{{Key: key, Owner: owner, Value: secret}}},
	} {
		index := uint64(i + 1) // few
		l.Add(index, time.Now(), []command.Command{{Request: req}}, []lockcluster.Result{{Status: lockcluster.StatusApplied, Index: index, Results: []lockcluster.Result{{}}}}, nil)
	}
	if got := keys(t, l, 0); len(got) != 5 {
		t.Errorf("%d records: %q", len(got), got)
	}
	names, _ := l.files()
	for _, name := range names {
		if b, err := os.ReadFile(name); err != nil || strings.Contains(string(b), "S3CRET") {
			t.Errorf("%v, %s", err, b)
		}
	}
}
