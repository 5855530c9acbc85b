package state_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// switchOn returns the request that turns features on, all without any.
func switchOn(features ...lockcluster.Feature) lockcluster.SetConfig {
	if len(features) == 0 {
		features = []lockcluster.Feature{
			lockcluster.FeatureTimeouts, lockcluster.FeatureBatches, lockcluster.FeatureAsync, lockcluster.FeaturePriorities,
			lockcluster.FeatureDeadlocks, lockcluster.FeatureEvents,
		}
	}
	var r lockcluster.SetConfig
	for _, f := range features {
		r.Settings = append(r.Settings, lockcluster.Setting{Name: f.Setting(), Value: "true"})
	}
	return r
}

func keyOf(name string) lockcluster.Key {
	return lockcluster.Key{Namespace: "default", Repo: name, Path: ".", Workspace: "default"}
}

// lockOf asks for a lock for an owner id.
func lockOf(name, owner string) lockcluster.Acquire {
	return lockcluster.Acquire{Key: keyOf(name), Owner: lockcluster.Owner{ID: owner}}
}

// waitOf asks for locks, and waits for them.
func waitOf(owner string, names ...string) lockcluster.AcquireBatch {
	r := lockcluster.AcquireBatch{Wait: true, Timeout: time.Hour}
	for _, name := range names {
		r.Locks = append(r.Locks, lockOf(name, owner))
	}
	return r
}

func releaseOf(name string) lockcluster.Release {
	return lockcluster.Release{Namespace: "default", Text: keyOf(name).Text()}
}

// mustHold requires that an owner id has a lock, nobody if it is empty.
func (r *rules) mustHold(name, owner string) {
	r.t.Helper()
	held := state.GetLock(r.mem.View(), "default", keyOf(name).Text())
	if got := held != nil; got != (owner != "") || got && held.Owner.ID != owner {
		r.t.Fatalf("lock %s is held by %+v, want %q", name, held, owner)
	}
}

// mustEnd requires that a ticket has ended so.
func (r *rules) mustEnd(ticket uint64, want lockcluster.Status) lockcluster.Result {
	r.t.Helper()
	res := state.GetTicket(r.mem.View(), "default", ticket).Result
	if res.Status != want {
		r.t.Fatalf("ticket %d: %s %s, want %s", ticket, res.Status, res.Text, want)
	}
	return res
}

// A lock lasts as its owner has asked for it last, by whatever request: otherwise it would be another's
// while its owner relies on the answer, or nobody's concern when its owner is gone.
func TestLockLastsAsAskedLast(t *testing.T) {
	type end struct { // of a lock
		ttl     time.Duration
		session string
	}
	never, lease, longer, first, second := end{}, end{ttl: 3 * time.Second}, end{ttl: time.Hour}, end{session: "s1"}, end{session: "s2"}
	for _, c := range []struct{ had, asked, want end }{
		{lease, never, never},
		{lease, longer, longer},
		{lease, second, second},
		{first, never, never},
		{first, longer, longer},
		{first, second, second},
		{never, longer, never},
		{never, second, never},
	} {
		for _, alone := range []bool{true, false} {
			if alone && c.asked.session != "" {
				continue // a single lock has none
			}
			r := newRules(t)
			r.do(switchOn())
			for _, s := range []string{"s1", "s2"} {
				r.want(lockcluster.StatusApplied, lockcluster.OpenSession{Namespace: "default", Session: s, TTL: time.Minute})
			}
			had, asked := lockOf("a", "x"), lockOf("a", "x")
			had.TTL, asked.TTL = c.had.ttl, c.asked.ttl
			granted := r.want(lockcluster.StatusGranted, lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{had}, Session: c.had.session})
			var answer lockcluster.Result
			if alone {
				answer = r.want(lockcluster.StatusAlreadyHeld, asked)
			} else {
				answer = r.want(lockcluster.StatusGranted, lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{asked}, Session: c.asked.session})
			}
			held := state.GetLock(r.mem.View(), "default", had.Key.Text())
			if got := (end{held.TTL, held.Session}); got != c.want || held.Kind != lockcluster.KindOf(held.Owner, held.TTL) || held.Token != granted.Token {
				t.Errorf("had with %+v, asked for with %+v (alone: %v): it is %+v", c.had, c.asked, alone, held)
			}
			if answer.Lock.TTL != held.TTL || answer.Lock.Session != held.Session {
				t.Errorf("had with %+v, asked for with %+v (alone: %v): the answer says %+v", c.had, c.asked, alone, answer.Lock)
			}
			leases := 0
			state.Leases(r.mem.View(), func(l state.Lease) bool {
				if l.Kind == lockcluster.RecordLock {
					leases++
				}
				return true
			})
			if (leases == 1) != (held.TTL > 0) {
				t.Errorf("had with %+v, asked for with %+v (alone: %v): %d leases", c.had, c.asked, alone, leases)
			}
		}
	}
}

// A batch that goes on to its next lock may close a cycle, though nobody has asked for anything.
func TestBatchThatGoesOnEndsDeadlock(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("a", "x"))
	r.do(lockOf("b", "z"))
	r.do(lockOf("c", "y"))
	batch := r.want(lockcluster.StatusWaiting, waitOf("y", "a", "b")).Ticket
	other := r.want(lockcluster.StatusWaiting, waitOf("z", "c")).Ticket
	r.want(lockcluster.StatusReleased, releaseOf("a")) // y waits for z now, and z for y
	if res := r.mustEnd(other, lockcluster.StatusDeadlock); !strings.Contains(res.Text, `owner "z" waits for c/./default/, held by owner "y" waits for b/./default/, held by owner "z"`) {
		t.Errorf("text %q", res.Text)
	}
	r.want(lockcluster.StatusReleased, releaseOf("b"))
	r.mustEnd(batch, lockcluster.StatusGranted)
}

// Deadlocks that are there when the detection is turned on are ended, too.
func TestDeadlocksBeforeDetection(t *testing.T) {
	r := newRules(t)
	r.do(switchOn(lockcluster.FeaturePriorities))
	var last uint64
	for _, pair := range [][2]string{{"a", "b"}, {"c", "d"}} {
		r.do(lockOf(pair[0], pair[0]))
		r.do(lockOf(pair[1], pair[1]))
		r.want(lockcluster.StatusWaiting, waitOf(pair[0], pair[1]))
		last = r.want(lockcluster.StatusWaiting, waitOf(pair[1], pair[0])).Ticket
	}
	r.do(switchOn(lockcluster.FeatureDeadlocks))
	r.mustEnd(last, lockcluster.StatusDeadlock)
	r.mustEnd(last-2, lockcluster.StatusDeadlock)
}

// What a batch has reserved is kept from others, not from its owner: Atlantis takes a refusal
// that names its own pull request for success.
func TestOwnReservationIsNoObstacle(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("b", "x"))
	batch := r.want(lockcluster.StatusWaiting, waitOf("y", "a", "b")).Ticket
	r.want(lockcluster.StatusHeld, lockOf("a", "z"))
	later := r.want(lockcluster.StatusWaiting, waitOf("z", "a")).Ticket
	r.want(lockcluster.StatusGranted, lockOf("a", "y"))
	r.mustHold("a", "y")
	r.want(lockcluster.StatusReleased, releaseOf("b"))
	r.mustEnd(batch, lockcluster.StatusGranted)
	r.want(lockcluster.StatusReleased, releaseOf("a"))
	r.mustEnd(later, lockcluster.StatusGranted)
}

// A transaction may release a lock and take it for another owner, before those who wait. Its
// other request for that lock is served, and a cycle that it closes is ended.
func TestTransactionThatReleasesAndTakes(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("a", "x"))
	r.do(lockOf("b", "w"))
	waits := r.want(lockcluster.StatusWaiting, waitOf("w", "a")).Ticket
	own := r.want(lockcluster.StatusWaiting, waitOf("y", "a")).Ticket
	cycle := r.want(lockcluster.StatusWaiting, waitOf("y", "b")).Ticket
	r.want(lockcluster.StatusApplied, lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{releaseOf("a"), lockOf("a", "y")}})
	r.mustHold("a", "y")
	r.mustEnd(own, lockcluster.StatusGranted)
	r.mustEnd(cycle, lockcluster.StatusDeadlock)
	r.mustEnd(waits, 0)
}

// A request that nobody has overtaken does not go before older ones of a higher priority.
func TestOnlyTheOvertakenRise(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("a", "holder"))
	ask := func(p lockcluster.Priority) uint64 {
		req := waitOf(fmt.Sprint(r.index), "a")
		req.Locks[0].Priority = p
		return r.want(lockcluster.StatusWaiting, req).Ticket
	}
	old := ask(lockcluster.PriorityLow)
	var high []uint64
	for range 100 {
		high = append(high, ask(lockcluster.PriorityHigh))
	}
	young := ask(lockcluster.PriorityLow)
	want := append([]uint64{}, high[:32]...) // then it counts as high, and is older
	want = append(append(append(want, old), high[32:]...), young)
	for i, ticket := range want {
		r.do(releaseOf("a"))
		if got := state.GetTicket(r.mem.View(), "default", ticket); got.Result.Status != lockcluster.StatusGranted {
			t.Fatalf("release %d: ticket %d waits still", i, ticket)
		}
	}
}

// What a transaction has ended is told as what a request has ended is.
func TestTransactionTellsWhatHasEnded(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(acquire("default", "org/app", ".", "default", "", 1))
	ticket := r.want(lockcluster.StatusWaiting, lockcluster.AcquireBatch{
		Locks: []lockcluster.Acquire{acquire("default", "org/app", ".", "default", "", 2)}, Wait: true,
	}).Ticket
	r.mem.Update(r.index+1, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: r.index + 1, Term: 1})
		a.Do(command.Command{Request: lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{
			lockcluster.ReleaseByPull{Namespace: "default", Repo: "org/app", Pull: 2},
		}}})
		a.End()
		if ended := a.Ended(); len(ended) != 1 || ended[0].Number != ticket || ended[0].Result.Status != lockcluster.StatusCancelled {
			t.Errorf("ended: %+v, want ticket %d", ended, ticket)
		}
	})
}

// An owner that comes back in a new session keeps its lock when the old session ends.
func TestLockMovesToNewSession(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	for _, id := range []string{"s1", "s2"} {
		r.want(lockcluster.StatusApplied, lockcluster.OpenSession{Namespace: "default", Session: id, TTL: time.Minute})
	}
	batch := lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lockOf("a", "x")}, Session: "s1"}
	r.want(lockcluster.StatusGranted, batch)
	batch.Session = "s2"
	if res := r.do(batch); res.Results[0].Status != lockcluster.StatusAlreadyHeld || res.Lock.Session != "s2" {
		t.Fatalf("got %+v", res)
	}
	r.want(lockcluster.StatusReleased, lockcluster.CloseSession{Namespace: "default", Session: "s1"})
	r.mustHold("a", "x")
	r.want(lockcluster.StatusReleased, lockcluster.CloseSession{Namespace: "default", Session: "s2"})
	r.mustHold("a", "")
}

// A session's limit counts the locks that it waits for: they may all come at once.
func TestSessionLimitCountsWhatItWaitsFor(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.want(lockcluster.StatusApplied, lockcluster.OpenSession{Namespace: "default", Session: "s1", TTL: time.Minute})
	r.do(lockOf("a", "x"))
	accepted := 0
	for i := range lockcluster.SessionItemsMax/lockcluster.BatchSizeMax + 1 {
		req := waitOf("y", "a")
		for j := range lockcluster.BatchSizeMax - 1 {
			req.Locks = append(req.Locks, lockOf(fmt.Sprintf("z%d-%d", i, j), "y"))
		}
		req.Session = "s1"
		if r.apply(req).Status == lockcluster.StatusWaiting {
			accepted++
		}
	}
	if want := lockcluster.SessionItemsMax / lockcluster.BatchSizeMax; accepted != want {
		t.Errorf("%d batches wait, want %d", accepted, want)
	}
	r.do(releaseOf("a"))
}

// apply is do without reading the whole state.
func (r *rules) apply(req lockcluster.Request) (res lockcluster.Result) {
	r.index++
	r.mem.Update(r.index, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: r.index, Term: 1})
		res = a.Do(command.Command{Request: req})
		a.End()
	})
	return res
}

// A switch to the legacy system, which knows no maintenance, ends it and says so; a lock that is
// blocked for the lock-delay can go there and back.
func TestLegacySystemDecides(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.want(lockcluster.StatusApplied, lockcluster.OpenSession{Namespace: "default", Session: "s1", TTL: time.Minute, LockDelay: time.Minute})
	r.want(lockcluster.StatusGranted, lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lockOf("a", "x")}, Session: "s1"})
	r.want(lockcluster.StatusExpired, lockcluster.Expire{Namespace: "default", Kind: lockcluster.RecordSession, Key: "s1", LeaseEpoch: 1, Term: 1})
	delayed := state.GetLock(r.mem.View(), "default", keyOf("a").Text())
	if err := command.ValidateLock("default", delayed); err != nil || delayed.Kind != lockcluster.KindDelayed {
		t.Errorf("lock of kind %d: %v", delayed.Kind, err)
	}
	r.want(lockcluster.StatusApplied, lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: "default", Actor: "jane", Reason: "test"}})
	r.want(lockcluster.StatusApplied, lockcluster.SetMigration{ExpectedEpoch: 1, Next: lockcluster.Migration{
		Mode: lockcluster.ModeLegacy, Legacy: "redis", Namespace: "default",
	}})
	state.Maintenances(r.mem.View(), "default", func(m *lockcluster.Maintenance) bool {
		t.Errorf("%+v is still under way", m)
		return true
	})
	inside := lockcluster.Shadow{Namespace: "default", Epoch: 2, Requests: []lockcluster.Request{waitOf("x", "a")}}
	r.want(lockcluster.StatusInvalid, inside)
}

func eventsOf(r state.Reader, after uint64) (all []lockcluster.Event, err error) {
	err = state.Events(r, after, func(e lockcluster.Event) bool { all = append(all, e); return true })
	return all, err
}

// Whoever follows the events learns that a backup was restored, and then sees all that happens,
// whatever index the backup was made at.
func TestEventsAfterRestore(t *testing.T) {
	for _, made := range []uint64{10, 1_000_000} {
		backup, now := newRules(t), newRules(t)
		backup.index, now.index = made, 500
		for _, r := range []*rules{backup, now} {
			r.do(switchOn())
			r.do(lockOf("a", "x"))
		}
		before := now.mem.View()
		index := before.Index() + 1
		backup.mem.Update(index, 1, func(tx state.Tx) { state.RaiseEpoch(tx, before) })
		backup.index = index + 1
		backup.do(releaseOf("a"))
		view := backup.mem.View()
		var gap *lockcluster.CompactedError
		if _, err := eventsOf(view, before.Index()); !errors.As(err, &gap) {
			t.Fatalf("backup of index %d: %v, want a gap", made, err)
		}
		if all, err := eventsOf(view, gap.Index); err != nil || len(all) != 1 || all[0].Type != lockcluster.EventReleased {
			t.Errorf("backup of index %d: %+v, %v, want the release", made, all, err)
		}
	}
}

// Each request that is queued has an event that says how it has ended, also when its owner gets
// the lock by another request.
func TestEveryQueuedRequestHasItsEnd(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("a", "x"))
	r.do(waitOf("y", "a"))
	r.do(waitOf("y", "a"))
	r.do(releaseOf("a"))
	all, err := eventsOf(r.mem.View(), r.index-1)
	if err != nil || len(all) != 3 || all[1].Type != lockcluster.EventQueuedAcquired || all[2].Type != lockcluster.EventQueuedAcquired || all[2].Ticket != 2 {
		t.Errorf("events %+v, %v", all, err)
	}
}

// countingTx counts what a request reads and writes.
type countingTx struct {
	state.Tx
	n int
}

func (c *countingTx) Get(key string) ([]byte, bool) { c.n++; return c.Tx.Get(key) }
func (c *countingTx) Put(key string, value []byte)  { c.n++; c.Tx.Put(key, value) }
func (c *countingTx) Delete(key string)             { c.n++; c.Tx.Delete(key) }
func (c *countingTx) Scan(prefix, from string, yield func(string, []byte) bool) {
	c.Tx.Scan(prefix, from, func(key string, value []byte) bool { c.n++; return yield(key, value) })
}

// work returns how many records a request reads and writes.
func (r *rules) work(req lockcluster.Request) int {
	r.index++
	var c countingTx
	r.mem.Update(r.index, 1, func(tx state.Tx) {
		c.Tx = tx
		a := state.Begin(&c, state.Env{Index: r.index, Term: 1})
		if res := a.Do(command.Command{Request: req}); res.Status == lockcluster.StatusRefused || res.Status == lockcluster.StatusInvalid {
			r.t.Fatalf("%T: %s", req, res.Text)
		}
		a.End()
	})
	return c.n
}

// Twice as many waiting requests are not more than about twice the work for the one request that
// ends them all, and the same for each that comes, however they are tangled.
func TestWorkGrowsWithWhatWaits(t *testing.T) {
	testutil.Long(t)
	session := lockcluster.OpenSession{Namespace: "default", Session: "s1", TTL: time.Minute}
	maintenance := lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: "default", Actor: "jane", Reason: "test"}}
	ended := maintenance
	ended.End = true
	inSession := func(r lockcluster.AcquireBatch) lockcluster.AcquireBatch { r.Session = "s1"; return r }
	for name, c := range map[string]struct {
		first []lockcluster.Request
		each  func(i int) lockcluster.Request
		last  lockcluster.Request
	}{
		"one owner, one lock": {
			[]lockcluster.Request{lockOf("a", "x")},
			func(int) lockcluster.Request { return waitOf("y", "a") }, releaseOf("a"),
		},
		"many owners in a session that ends": {
			[]lockcluster.Request{session, inSession(waitOf("x", "a"))},
			func(i int) lockcluster.Request { return inSession(waitOf(fmt.Sprint(i), "a")) },
			lockcluster.CloseSession{Namespace: "default", Session: "s1"},
		},
		"many queues of a maintenance": {
			[]lockcluster.Request{maintenance},
			func(i int) lockcluster.Request { return waitOf(fmt.Sprint(i), fmt.Sprint("l", i)) }, ended,
		},
		"an owner that gets many locks and waits for others": {
			[]lockcluster.Request{session, lockOf("other", "x")},
			func(i int) lockcluster.Request {
				l := fmt.Sprint("l", i/3)
				return []lockcluster.Request{
					lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{lockOf(l, "x")}, Session: "s1"}, waitOf("y", l), waitOf("y", "other"),
				}[i%3]
			},
			lockcluster.CloseSession{Namespace: "default", Session: "s1"},
		},
		"an owner that gets the lock of many cycles": { // each of them waits for it, and it for each
			[]lockcluster.Request{lockOf("a", "x")},
			func(i int) lockcluster.Request {
				owner := fmt.Sprint("o", i/3)
				return []lockcluster.Request{lockOf("l"+owner, owner), waitOf(owner, "a"), waitOf("y", "l"+owner)}[i%3]
			},
			lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{releaseOf("a"), lockOf("a", "y")}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			works := map[int]int{}
			for _, n := range []int{1500, 3000} {
				r := newRules(t)
				r.do(switchOn())
				for _, req := range c.first {
					r.do(req)
				}
				for i := range n {
					if work := r.work(c.each(i)); work > 100 {
						t.Fatalf("request %d reads and writes %d records", i, work)
					}
				}
				works[n] = r.work(c.last)
				if err := state.CheckInvariants(r.mem.View()); err != nil {
					t.Fatal(err)
				}
			}
			if works[3000] > works[1500]*5/2 {
				t.Errorf("%d records for 1500, %d for 3000", works[1500], works[3000])
			}
			t.Logf("%d records for 1500, %d for 3000", works[1500], works[3000])
		})
	}
}

// A request that was granted cannot be given up any more: another process of its owner may have been told that it has the lock.
func TestGrantedRequestKeepsItsLock(t *testing.T) {
	r := newRules(t)
	r.do(switchOn())
	r.do(lockOf("a", "first"))
	ticket := r.want(lockcluster.StatusWaiting, waitOf("x", "a")).Ticket
	r.do(releaseOf("a"))
	r.want(lockcluster.StatusAlreadyHeld, lockOf("a", "x"))
	r.want(lockcluster.StatusNotFound, lockcluster.CancelWait{Namespace: "default", Ticket: ticket})
	r.mustHold("a", "x")
}
