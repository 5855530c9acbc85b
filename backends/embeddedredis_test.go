package backends_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/embedded"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/requestid"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func openRedisNode(t testing.TB, addr, id string, granted func(string, lockcluster.RecordKind, string)) *embedded.Node {
	t.Helper()
	n, err := embedded.OpenRedis("redis://"+addr, 2*time.Second, embedded.Config{NodeID: id, Granted: granted})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close(context.Background()) })
	return n
}

// Clients of two processes compete for few locks while connections to the Redis break before and
// after its scripts. A request whose outcome is unknown is sent again under its id. No two ever
// hold one lock, and both processes end with the same records.
func TestEmbeddedRedisLostAnswers(t *testing.T) {
	s := redistest.Start(t)
	rnd := random(t)
	cut := startCutter(t, s.Addr, rnd)
	nodes := []*embedded.Node{openRedisNode(t, cut.addr, "n1", nil), openRedisNode(t, cut.addr, "n2", nil)}
	cut.before.Store(10)
	cut.after.Store(10)
	const clients, turns, keys = 8, 40, 3
	var holders [keys]atomic.Int32
	var grants, refusals atomic.Int32
	var wg sync.WaitGroup
	for c := range clients {
		wg.Go(func() {
			ids := requestid.New(requestid.NewClientID())
			do := func(req lockcluster.Request) lockcluster.Result {
				id := ids.Begin()
				defer ids.End(id.Sequence, false)
				for {
					res, err := nodes[c%2].Do(t.Context(), id, req)
					if err == nil {
						return res
					}
					if !errors.Is(err, lockcluster.ErrOutcomeUnknown) && !errors.Is(err, lockcluster.ErrNoLeader) && !errors.Is(err, lockcluster.ErrOverloaded) {
						t.Errorf("client %d: %v", c, err)
						return res
					}
				}
			}
			for turn := range turns {
				k := (c + turn) % keys
				l := acquirePull(lockKey(fmt.Sprint("k", k)), c+1)
				if do(l).Status != lockcluster.StatusGranted {
					refusals.Add(1)
					continue
				}
				grants.Add(1)
				if holders[k].Add(1) != 1 {
					t.Errorf("two clients hold %s", l.Key.Text())
				}
				time.Sleep(time.Millisecond) // let others try
				holders[k].Add(-1)
				if res := do(lockcluster.Release{Namespace: l.Key.Namespace, Text: l.Key.Text(), Guard: lockcluster.Guard{Owner: &l.Owner}}); res.Status != lockcluster.StatusReleased {
					t.Errorf("release: %s", res.Status)
				}
			}
		})
	}
	wg.Wait()
	cut.before.Store(0)
	cut.after.Store(0)
	var hashes [2]state.Hashes
	for i, n := range nodes {
		view, err := n.View(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		hashes[i] = view.Hashes()
		if err := state.CheckInvariants(view); err != nil {
			t.Error(err)
		}
	}
	if hashes[0] != hashes[1] {
		t.Error("the two processes have other records")
	}
	t.Logf("%d grants, %d refusals, %d connections cut", grants.Load(), refusals.Load(), cut.cuts.Load())
	if grants.Load() == 0 || refusals.Load() == 0 || cut.cuts.Load() == 0 {
		t.Error("nothing was tested")
	}
}

// A Redis that loses acknowledged entries, as at a failover, may lose locks. But no fencing token is
// granted twice, whichever process grants next, what it had stored stays, and all go on from there.
func TestEmbeddedRedisLosesEntries(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	ctx := t.Context()
	const prefix = "{lockcluster:enhanced}:"
	keys := []string{prefix + "records", prefix + "node", prefix + "log"}
	for _, next := range []string{"that had seen them", "that had not"} {
		t.Run(next, func(t *testing.T) {
			if err := raw.FlushAll(ctx).Err(); err != nil {
				t.Fatal(err)
			}
			a, b := openRedisNode(t, s.Addr, "a", nil), openRedisNode(t, s.Addr, "b", nil)
			acquire := func(n *embedded.Node, path string) lockcluster.Token {
				t.Helper()
				res, err := n.Do(ctx, lockcluster.RequestID{}, acquirePull(lockKey(path), 1))
				if err != nil || res.Status != lockcluster.StatusGranted {
					t.Fatalf("%s: %s %v", path, res.Status, err)
				}
				return res.Token
			}
			acquire(a, "kept")
			if _, err := b.View(ctx); err != nil { // b has seen what is kept
				t.Fatal(err)
			}
			var dumps []string
			for _, k := range keys {
				dump, err := raw.Dump(ctx, k).Result()
				if err != nil {
					t.Fatal(err)
				}
				dumps = append(dumps, dump)
			}
			first := b
			if next == "that had seen them" {
				first = a
			} else if err := b.Close(ctx); err != nil { // it would see them, too, within a second
				t.Fatal(err)
			}
			last := acquire(a, "lost")
			for i, k := range keys {
				if err := raw.RestoreReplace(ctx, k, 0, dumps[i]).Err(); err != nil {
					t.Fatal(err)
				}
			}
			if next != "that had seen them" {
				// Another process of the Redis has what it has copied.
				if err := raw.HSet(ctx, prefix+"node", "run", "another").Err(); err != nil {
					t.Fatal(err)
				}
				first = openRedisNode(t, s.Addr, "b", nil)
			}
			if got := acquire(first, "next"); !last.Less(got) {
				t.Errorf("token %s after %s", got, last)
			}
			if got := acquire(a, "more"); !last.Less(got) {
				t.Errorf("token %s after %s", got, last)
			}
			view, err := a.View(ctx)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			state.ListLocks(view, lockcluster.DefaultNamespace, state.LockFilter{}, func(l *lockcluster.Lock) bool { got += l.Key.Path + " "; return true })
			if got != "kept more next " {
				t.Errorf("the locks are %s", got)
			}
		})
	}
}

// What a process has leased ends on time, and not before, also when that process is gone. Redis 6.0
// does for it.
func TestEmbeddedRedisOtherProcessEndsLeases(t *testing.T) {
	testutil.Long(t)
	s := redistest.StartOld(t)
	a, b := openRedisNode(t, s.Addr, "a", nil), openRedisNode(t, s.Addr, "b", nil)
	const ttl = time.Second
	l := acquirePull(lockKey("leased"), 1)
	l.Owner, l.TTL = lockcluster.Owner{ID: "me"}, ttl
	start := time.Now()
	if res, err := a.Do(t.Context(), lockcluster.RequestID{}, l); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%s %v", res.Status, err)
	}
	if err := a.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	testutil.WaitFor(t, time.Minute, func() (err error) {
		if rerr := b.Read(t.Context(), func(r state.Reader, _ uint64) {
			if state.GetLock(r, l.Key.Namespace, l.Key.Text()) != nil {
				err = errors.New("the lease has not ended")
			}
		}); rerr != nil {
			return rerr
		}
		return err
	})
	if took := time.Since(start); took < ttl {
		t.Errorf("a lease of %v ended after %v", ttl, took)
	}
}

// A process that could not read all records again, after the Redis had lost some, decides nothing until it has.
func TestEmbeddedRedisThatCannotBeReadAgain(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	ctx := t.Context()
	acl := func(rule string) {
		t.Helper()
		if err := raw.Do(ctx, "acl", "setuser", "late", rule).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for _, rule := range []string{"on", ">late", "~*", "&*", "+@all"} {
		acl(rule)
	}
	late := openRedisNode(t, "late:late@"+s.Addr, "late", nil)
	take := func(n *embedded.Node, pull int) (lockcluster.Result, error) {
		return n.Do(ctx, lockcluster.RequestID{}, acquirePull(lockKey("new"), pull))
	}
	for range 3 {
		if _, err := late.Do(ctx, lockcluster.RequestID{}, acquirePull(lockKey("old"), 1)); err != nil {
			t.Fatal(err)
		}
	}
	acl("-hscan")
	if err := raw.FlushAll(ctx).Err(); err != nil {
		t.Fatal(err)
	}
	if res, err := take(openRedisNode(t, s.Addr, "other", nil), 1); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%s, %v", res.Status, err)
	}
	for range 3 {
		limited, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		if res, err := late.Do(limited, lockcluster.RequestID{}, acquirePull(lockKey("new"), 2)); err == nil {
			t.Errorf("it has decided on old records: %s", res.Status)
		}
		cancel()
	}
	acl("+hscan")
	if res, err := take(late, 2); err != nil || res.Status != lockcluster.StatusHeld {
		t.Errorf("%s, %v", res.Status, err)
	}
}

// After a Redis has come back empty, what an administrator has set is there again without a request: where users are
// asked for, nobody could send one.
func TestEmbeddedRedisThatWasEmptied(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	n := openRedisNode(t, s.Addr, "a", nil)
	set := lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: "locks.timeout", Value: "7s"}}}
	if res, err := n.Do(t.Context(), lockcluster.RequestID{}, set); err != nil || res.Status != lockcluster.StatusApplied {
		t.Fatalf("%s %s, %v", res.Status, res.Text, err)
	}
	if err := raw.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	testutil.WaitFor(t, 20*time.Second, func() bool {
		stored, err := raw.HGetAll(t.Context(), "{lockcluster:enhanced}:records").Result()
		return err == nil && strings.Contains(fmt.Sprint(stored), "7s")
	})
}

// After a Redis has lost entries, the users and settings that were set last count: those that another process has set
// there since, else those that a process still knows. A user who was removed would be back.
func TestEmbeddedRedisKeepsTheLastSettingsAfterALoss(t *testing.T) {
	for name, later := range map[string]string{"set again since": "9s", "not set since": ""} {
		t.Run(name, func(t *testing.T) {
			s := redistest.Start(t)
			raw := s.Client()
			defer raw.Close()
			ctx := t.Context()
			acl := func(rule string) {
				t.Helper()
				if err := raw.Do(ctx, "acl", "setuser", "late", rule).Err(); err != nil {
					t.Fatal(err)
				}
			}
			for _, rule := range []string{"on", ">late", "~*", "&*", "+@all"} {
				acl(rule)
			}
			set := func(n *embedded.Node, value string) {
				t.Helper()
				res, err := n.Do(ctx, lockcluster.RequestID{}, lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: "locks.timeout", Value: value}}})
				if err != nil || res.Status != lockcluster.StatusApplied {
					t.Fatalf("%s %s, %v", res.Status, res.Text, err)
				}
			}
			late := openRedisNode(t, "late:late@"+s.Addr, "late", nil)
			set(late, "5s")
			const prefix = "{lockcluster:enhanced}:"
			dumps := map[string]string{}
			for _, k := range []string{"records", "node", "log"} {
				dumps[k] = raw.Dump(ctx, prefix+k).Val()
			}
			set(late, "7s")
			acl("-evalsha")
			for k, dump := range dumps { // another process of the Redis has what it has copied
				if err := raw.RestoreReplace(ctx, prefix+k, 0, dump).Err(); err != nil {
					t.Fatal(err)
				}
			}
			if err := raw.HSet(ctx, prefix+"node", "run", "another").Err(); err != nil {
				t.Fatal(err)
			}
			other, want := openRedisNode(t, s.Addr, "other", nil), "7s" // it knows nothing of what was lost
			if later != "" {
				set(other, later)
				want = later
			}
			acl("+evalsha")
			if res, err := late.Do(ctx, lockcluster.RequestID{}, acquirePull(lockKey("next"), 1)); err != nil || res.Status != lockcluster.StatusGranted {
				t.Fatalf("%s, %v", res.Status, err)
			}
			for _, n := range []*embedded.Node{other, late} {
				view, err := n.View(ctx)
				if err != nil {
					t.Fatal(err)
				}
				if got := state.GetSetting(view, "locks.timeout"); got != want {
					t.Errorf("the setting is %q, want %q", got, want)
				}
			}
		})
	}
}

// A Redis that can be read and takes no writes is no Redis that can be used: its memory is used up, or it could not save.
func TestEmbeddedRedisThatTakesNoWrites(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	n := openRedisNode(t, s.Addr, "a", nil)
	set := func(name, value string) {
		t.Helper()
		if err := raw.ConfigSet(t.Context(), name, value).Err(); err != nil {
			t.Fatal(err)
		}
	}
	refused := func() {
		t.Helper()
		if _, err := n.Do(t.Context(), lockcluster.RequestID{}, acquirePull(lockKey("a"), 1)); !errors.Is(err, lockcluster.ErrNoSpace) {
			t.Errorf("a lock was asked for: %v", err)
		}
		for range 3 {
			if err := n.AwaitCurrent(t.Context()); err != nil {
				t.Errorf("read: %v", err)
			}
			if n.Ready() == nil {
				t.Error("the node says that it is ready")
			}
		}
	}
	ready := func() { testutil.WaitFor(t, 20*time.Second, func() bool { return n.Ready() == nil }) }
	set("maxmemory", "1")
	refused()
	set("maxmemory", "0")
	ready()
	if err := os.RemoveAll(raw.ConfigGet(t.Context(), "dir").Val()["dir"]); err != nil {
		t.Fatal(err)
	}
	set("save", "3600 1")
	if err := raw.BgSave(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	testutil.WaitFor(t, 20*time.Second, func() bool {
		return strings.Contains(raw.Info(t.Context(), "persistence").Val(), "rdb_last_bgsave_status:err")
	})
	refused()
	set("stop-writes-on-bgsave-error", "no")
	ready()
}
