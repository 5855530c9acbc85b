package ledger

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/redistest"
)

func lockOf(s *Store, owner lockcluster.Owner, path string) lockcluster.Acquire {
	return lockcluster.Acquire{Owner: owner, Key: lockcluster.Key{Namespace: s.Namespace, Repo: pullNumber(1).Repo, Path: path, Workspace: "default"}}
}

func mustDo(t *testing.T, s *Store, requests ...lockcluster.Request) {
	t.Helper()
	for _, req := range requests {
		_, err := s.do(t.Context(), req)
		must(t, err)
	}
}

func statusOf(s *Store, id PullID, value string) lockcluster.PutDocument {
	return lockcluster.PutDocument{Namespace: s.Namespace, Key: id.Key(), Value: []byte(value)}
}

// inquired gives a pull request an owner, a status, a lock and an inquiry.
func inquired(t *testing.T, s *Store, id PullID) (Fence, Inquiry) {
	t.Helper()
	f, err := s.Claim(t.Context(), id, Owner{}, Replica{Name: "a", Boot: "A"})
	must(t, err)
	mustDo(t, s, lockOf(s, id.Owner(), strconv.Itoa(id.Number)), statusOf(s, id, "{}"))
	q, err := s.Inquire(t.Context(), id)
	must(t, err)
	return f, q
}

func TestReleaseClosed(t *testing.T) {
	t.Parallel()
	s, ctx := startStore(t), t.Context()
	webhook := func(id PullID) { must(t, s.Enqueue(ctx, Entry{Pull: id}, forge.Webhook{})) }
	joins := func(r Replica) func(PullID) {
		return func(PullID) { mustDo(t, s, s.put(replicaPrefix+"b", encode(r))) }
	}
	for i, c := range []struct {
		name      string
		meanwhile func(PullID)
		late      time.Duration
		released  bool
		locks     int
		err       error
	}{
		{name: "a current agent", meanwhile: joins(Replica{Level: Level}), released: true},
		{name: "another's webhook", meanwhile: func(PullID) { webhook(pullNumber(99)) }, released: true},
		{name: "a newer lock", meanwhile: func(id PullID) { mustDo(t, s, lockOf(s, id.Owner(), "newer")) }, released: true, locks: 1},
		{name: "a webhook", meanwhile: webhook, locks: 1},
		{name: "a webhook and a new inquiry", locks: 1, meanwhile: func(id PullID) {
			webhook(id)
			_, err := s.Inquire(ctx, id)
			must(t, err)
		}},
		{name: "a newer status", meanwhile: func(id PullID) { mustDo(t, s, statusOf(s, id, `{"Projects":[]}`)) }, locks: 1},
		{name: "a takeover", meanwhile: func(id PullID) { mustDo(t, s, s.put(ownerPrefix+id.Key(), []byte("{}"))) }, locks: 1, err: ErrFenced},
		{name: "the deadline", meanwhile: func(PullID) {}, late: time.Hour, locks: 1},
		{name: "an older agent", meanwhile: joins(Replica{Level: LevelInterrupt}), locks: 1},
		{name: "the flag", meanwhile: joins(Replica{Level: Level, KeepClosed: true}), locks: 1},
	} {
		f, q := inquired(t, s, pullNumber(i+1))
		c.meanwhile(f.Pull)
		for attempt := range 2 {
			released, err := s.ReleaseClosed(ctx, f, q, time.Now().Add(time.Minute-c.late))
			status, unread := s.Status(ctx, f.Pull)
			must(t, unread)
			if released != c.released || !errors.Is(err, c.err) || len(status.Locks) != c.locks || (status.Stored == nil) != c.released {
				t.Errorf("after %s, attempt %d: released %t, error %v, %d locks, status %q", c.name, attempt, released, err, len(status.Locks), status.Stored)
			}
		}
	}
}

// One transaction cannot cover the inquiry and a legacy system's locks.
func TestReleaseClosedKeepsLegacyLocks(t *testing.T) {
	t.Parallel()
	s := startStore(t, "--legacy-redis=redis://"+redistest.Start(t).Addr+"/0")
	f, q := inquired(t, s, pullNumber(1))
	released, err := s.ReleaseClosed(t.Context(), f, q, time.Now().Add(time.Minute))
	must(t, err)
	if status, err := s.Status(t.Context(), f.Pull); released || len(status.Locks) != 1 {
		t.Errorf("released %t, %d locks (error: %v)", released, len(status.Locks), err)
	}
}

func TestOnlyIdlePullRequestsAreInquired(t *testing.T) {
	t.Parallel()
	s := startStore(t)
	_, err := s.Client.SetSettings(t.Context(), map[string]string{lockcluster.FeaturePriorities.Setting(): "true"}, "test")
	must(t, err)
	asked, running, unknown, waiter := pullNumber(1), pullNumber(2), pullNumber(3), pullNumber(4)
	inquired(t, s, asked)
	mustDo(t, s,
		lockOf(s, running.Owner(), "2"), s.put(statePrefix+running.Key(), encode(State{Finishing: []string{forge.Plan}})),
		lockOf(s, unknown.Owner(), "3"), s.put(statePrefix+unknown.Key(), encode(State{ApplyUnknown: true})),
		lockcluster.AcquireBatch{Wait: true, Locks: []lockcluster.Acquire{lockOf(s, waiter.Owner(), "2")}},
		lockOf(s, lockcluster.Owner{ID: "ci"}, "id"), lockOf(s, pullNumber(-1).Owner(), "api"))
	holders, err := s.Holders(t.Context())
	slices.SortFunc(holders, func(a, b Holder) int { return a.Pull.Number - b.Pull.Number })
	if !slices.Equal(holders, []Holder{{asked, 0}, {running, 1}, {unknown, 0}}) {
		t.Errorf("holders: %v (error: %v)", holders, err)
	}
	for id, want := range map[PullID]error{asked: ErrNotIdle, running: ErrNotIdle, unknown: ErrNotIdle, waiter: ErrNoLocks} {
		if _, err := s.Inquire(t.Context(), id); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", id, err, want)
		}
	}
}
