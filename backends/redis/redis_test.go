package redis

import (
	"errors"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/internal/redistest"
)

// open returns the store of a new Redis with a fence and an id, and that Redis.
func open(t *testing.T, f store.Fence, id string) (*server, *redistest.Server) {
	t.Helper()
	r := redistest.Start(t)
	a, err := ParseURL("redis://" + r.Addr)
	if err != nil {
		t.Fatal(err)
	}
	s := Open(a, 5*time.Second).(*server)
	t.Cleanup(func() { _ = s.Close() })
	if _, err := s.Raise(t.Context(), f, store.Claim{ID: id, Over: []string{store.NoStore}}); err != nil {
		t.Fatal(err)
	}
	return s, r
}

func put(key string) []store.Change {
	return []store.Change{{Place: store.Place{Kind: lockcluster.RecordLock, Key: key}, New: store.Entry{Value: []byte("x")}}}
}

func wantAbsent(t *testing.T, r *redistest.Server, key string) {
	t.Helper()
	raw := r.Client()
	defer raw.Close()
	if n, err := raw.Exists(t.Context(), "pr/"+key).Result(); n != 0 || err != nil {
		t.Errorf("the commit was carried out: %d, %v", n, err)
	}
}

// A commit that arrives after its sender has raised the fence anew changes nothing,
// whether it is the first of its handle or a later one.
func TestLateCommitChangesNothing(t *testing.T) {
	f := store.Fence{Term: 1}
	s, r := open(t, f, "id")
	for _, earlier := range []int{0, 1} {
		for range earlier {
			if err := s.Commit(t.Context(), f, "id", lockcluster.Token{}, put("there")); err != nil {
				t.Fatal(err)
			}
		}
		late := s.handles[0]
		late.seq++
		if _, err := s.Raise(t.Context(), f, store.Claim{}); err != nil {
			t.Fatal(err)
		}
		if err := s.send(t.Context(), f, "", lockcluster.Token{}, 0, late, put("late")); err == nil {
			t.Error("the late commit returned no error")
		}
		wantAbsent(t, r, "late")
	}
}

// A store that is emptied or replaced between the reading of what a request
// needs and its commit gets nothing of that commit.
func TestCommitToAnotherStoreChangesNothing(t *testing.T) {
	for _, now := range []string{"", "another"} {
		f := store.Fence{Term: 3, Epoch: 1}
		s, r := open(t, f, "id")
		raw := r.Client()
		defer raw.Close()
		if err := raw.HSet(t.Context(), sideKey, idField, now).Err(); err != nil {
			t.Fatal(err)
		}
		err := s.Commit(t.Context(), f, "id", lockcluster.Token{}, put("b"))
		if !errors.Is(err, lockcluster.ErrOtherStore) || !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			t.Errorf("the commit: %v", err)
		}
		wantAbsent(t, r, "b")
	}
}
