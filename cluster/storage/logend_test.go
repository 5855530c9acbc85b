package storage

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// What a new leader cuts off was never committed, and is not missed; what is lost
// is, also when the log grows again, until it has got as far as it was.
func TestLogEnd(t *testing.T) {
	dir := t.TempDir()
	open := func(lacks bool, noted entryID) *logEnd {
		t.Helper()
		l, err := openLogEnd(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		if l.lacks.Load() != lacks || l.noted != noted {
			t.Errorf("noted %v, lacks %v; want %v, %v", l.noted, l.lacks.Load(), noted, lacks)
		}
		return l
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l := open(false, entryID{})
	must(l.appended([]*raft.Log{{Term: 5, Index: 99}, {Term: 5, Index: 100}}))
	l.hasSnapshot(entryID{4, 60})
	must(l.cut())
	l = open(true, entryID{4, 60}) // until raft has started and the log was looked at
	must(l.reached(entryID{5, 90}))
	must(l.appended([]*raft.Log{{Term: 7, Index: 91}}))
	l = open(true, entryID{7, 91})
	must(l.reached(entryID{5, 95})) // longer, but of an earlier term
	must(l.cut())
	l = open(true, entryID{7, 91})
	must(l.appended([]*raft.Log{{Term: 7, Index: 91}}))
	if l.lacks.Load() {
		t.Error("it has what it had, and still lacks something")
	}
	must(os.WriteFile(filepath.Join(dir, logEndFile), make([]byte, 24), 0o600))
	l = open(true, endUnknown)
	must(l.appended([]*raft.Log{{Term: 7, Index: 92}}))
	if !l.lacks.Load() {
		t.Error("it is not known what it had, and it lacks nothing")
	}
	must(l.caughtUp())
	if l.lacks.Load() {
		t.Error("it has read linearizably, and still lacks something")
	}
}

// A node that has lost log entries votes as if it had them: not for itself, and for
// another node only if that one has them.
func TestVoteOfNodeThatLacksEntries(t *testing.T) {
	end := &logEnd{noted: entryID{5, 100}}
	end.lacks.Store(true)
	stands := false
	g := &voteGuard{end: end, stands: func() bool { return stands }}
	g.listening.Store(true)
	for _, c := range []struct {
		last   entryID
		stands bool
		want   error
	}{
		{entryID{5, 99}, false, errLacks},
		{entryID{4, 200}, false, errLacks},
		{entryID{5, 100}, false, nil},
		{entryID{6, 90}, false, nil},
		{entryID{5, 100}, true, errLacks},
	} {
		stands = c.stands
		g.asked.Store(&raft.RequestVoteRequest{Term: 9, LastLogTerm: c.last.term, LastLogIndex: c.last.index})
		if err := g.mayVote(9); !errors.Is(err, c.want) {
			t.Errorf("a candidate with entry %s, itself: %v: %v", c.last, c.stands, err)
		}
	}
	if err := g.mayVote(10); !errors.Is(err, errLacks) {
		t.Errorf("in a term nobody has asked for: %v", err)
	}
}

// A fresh node votes only where no log has more than the founding entry, for
// itself and for others; after that it votes freely.
func TestVoteGuard(t *testing.T) {
	last := uint64(1)
	cleared := 0
	g := &voteGuard{lastIndex: func() uint64 { return last }, clearFresh: func() error { cleared++; return nil }}
	g.fresh.Store(true)
	if g.mayVote(2) == nil {
		t.Error("it voted before it could see for whom")
	}
	g.listening.Store(true)
	if g.mayVote(2) == nil {
		t.Error("it voted before it had heard that the other founders are new")
	}
	g.founds.Store(true)
	g.asked.Store(&raft.RequestVoteRequest{Term: 3, LastLogIndex: 9})
	if g.mayVote(3) == nil {
		t.Error("it voted for a node with a longer log")
	}
	last = 5
	if g.mayVote(4) == nil {
		t.Error("it voted for itself with a part of a log")
	}
	last = 1
	if err := g.mayVote(4); err != nil || cleared != 1 {
		t.Errorf("first election: %v", err)
	}
	last = 100
	if err := g.mayVote(5); err != nil || cleared != 1 {
		t.Errorf("later election: %v", err)
	}
}
