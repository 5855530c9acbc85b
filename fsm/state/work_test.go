package state

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// working applies entries whose cost has a low limit.
type working struct {
	t     *testing.T
	mem   *Mem
	index uint64
	level int
}

// newWorking returns a state with all features on, and no limit yet.
func newWorking(t *testing.T) *working {
	w := &working{t: t, mem: NewMem(), level: command.LevelWork - 1}
	var features lockcluster.SetConfig
	for _, f := range command.Features {
		features.Settings = append(features.Settings, lockcluster.Setting{Name: f.Setting(), Value: "true"})
	}
	w.do(features)
	return w
}

// do applies requests that must be accepted, in one entry.
func (w *working) do(requests ...lockcluster.Request) {
	w.t.Helper()
	var commands []command.Command
	for _, req := range requests {
		commands = append(commands, command.Command{Request: req})
	}
	results, _ := w.apply(commands)
	for i, res := range results {
		if !res.Status.Done() && res.Status != lockcluster.StatusWaiting {
			w.t.Fatalf("%T: %s %s", requests[i], res.Status, res.Text)
		}
	}
}

// apply returns the answers to the commands of one entry, and how many KiB the entry has allocated.
func (w *working) apply(commands []command.Command) (results []lockcluster.Result, allocated uint64) {
	w.index++
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w.mem.Update(w.index, 1, func(tx Tx) {
		a := Begin(tx, Env{Index: w.index, Term: 1, Level: w.level, Now: time.Unix(1, 0)})
		a.limits.work = 512
		for _, c := range commands {
			results = append(results, a.Do(c))
		}
		a.End()
	})
	runtime.ReadMemStats(&after)
	if err := CheckInvariants(w.mem.View()); err != nil {
		w.t.Fatal(err)
	}
	return results, (after.TotalAlloc - before.TotalAlloc) >> 10
}

func lockFor(name, owner string) lockcluster.Acquire {
	key := lockcluster.Key{Namespace: "default", Repo: name, Path: ".", Workspace: "w"}
	return lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: owner}}
}

// waitFor asks for locks and waits for them.
func waitFor(owner string, names ...string) lockcluster.AcquireBatch {
	r := lockcluster.AcquireBatch{Wait: true, Timeout: time.Hour}
	for _, name := range names {
		r.Locks = append(r.Locks, lockFor(name, owner))
	}
	return r
}

// pull returns requests for locks of a pull request.
func pull(number, locks int) (requests []lockcluster.Request) {
	for i := range locks {
		key := lockcluster.Key{Namespace: "default", Repo: "org/app", Path: fmt.Sprint(number, "-", i), Workspace: "w"}
		requests = append(requests, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{Host: "host.example", Repo: key.Repo, Pull: number}})
	}
	return requests
}

// A node halts when one entry takes it too long or too much memory, and again after each restart.
// So an entry decides only some of the short requests that cost much; the others are decided when
// their senders try again. A transaction with too many of them is refused, and changes nothing.
func TestCostOfEntryIsBounded(t *testing.T) {
	testutil.Long(t)
	const requests = 300
	value := []byte(strings.Repeat("v", 16<<10))
	key := lockcluster.Key{Namespace: "default", Repo: "org/app", Path: ".", Workspace: "w"}
	lock := lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "x"}, TTL: time.Hour, Value: value}
	again, other := lock, lock
	again.Value, other.Value, other.Owner.ID = nil, nil, "y"
	same := func(req lockcluster.Request) func(int) lockcluster.Request {
		return func(int) lockcluster.Request { return req }
	}
	document := lockcluster.PutDocument{Namespace: "default", Key: "d", Value: value}
	large := waitFor("y", "a")
	large.Locks[0].Value = value
	many := []lockcluster.Request{lockFor("m", "x")}
	var wanted []lockcluster.Request // locks for which y waits, and then another
	for i := range requests {
		many = append(many, waitFor("y", "m"))
		name := fmt.Sprint("a", i)
		wanted = append(wanted, lockFor(name, "x"), waitFor("y", name), waitFor("z", name))
	}
	for name, c := range map[string]struct {
		first  []lockcluster.Request
		each   func(i int) lockcluster.Request
		sameID bool
		want   lockcluster.Status // of each request
		whole  lockcluster.Status // of a transaction with all of them
		// entries is how many it takes to decide all. Another number means that the rules count something else than
		// before: nodes of both versions would differ, unless that is so from a new level on.
		entries int
	}{
		"TTL of a large document": {
			first: []lockcluster.Request{document}, each: same(lockcluster.SetTTL{Namespace: "default", Key: "d", TTL: time.Hour}),
			want: lockcluster.StatusStored, whole: lockcluster.StatusInvalid, entries: 10,
		},
		"lease of a large lock": {
			first: []lockcluster.Request{lock}, each: same(again), want: lockcluster.StatusAlreadyHeld, whole: lockcluster.StatusInvalid, entries: 18,
		},
		"large lock of somebody": {
			first: []lockcluster.Request{lock}, each: same(other), want: lockcluster.StatusHeld, whole: lockcluster.StatusConflict, entries: 10,
		},
		"large answer asked for again": {
			first: []lockcluster.Request{document}, each: same(lockcluster.DeleteDocument{Namespace: "default", Key: "d"}), sameID: true,
			want: lockcluster.StatusDeleted, whole: lockcluster.StatusApplied, entries: 10,
		},
		"large request that waits": {
			first: []lockcluster.Request{lockFor("a", "x"), large}, each: same(lockcluster.CancelWait{Namespace: "default", Ticket: 1, Owner: &lockcluster.Owner{ID: "z"}}),
			want: lockcluster.StatusNotHolder, whole: lockcluster.StatusInvalid, entries: 10,
		},
		"request for a lock of somebody who waits for many": {
			first: append(many, lockFor("a", "y")), each: func(i int) lockcluster.Request { return waitFor(fmt.Sprint("z", i), "a") },
			want: lockcluster.StatusWaiting, whole: lockcluster.StatusInvalid, entries: 150,
		},
		"release of a lock for somebody who waits for many": {
			first: wanted, each: func(i int) lockcluster.Request {
				return lockcluster.Release{Namespace: "default", Text: lockFor(fmt.Sprint("a", i), "").Key.Text()}
			},
			want: lockcluster.StatusReleased, whole: lockcluster.StatusApplied, entries: 76,
		},
		"release of a pull request of another host": {
			first: pull(1, requests), each: same(lockcluster.ReleaseByPull{Namespace: "default", Repo: "org/app", Pull: 1, Host: "other.example"}),
			want: lockcluster.StatusReleased, whole: lockcluster.StatusInvalid, entries: 150,
		},
	} {
		t.Run(name, func(t *testing.T) {
			start := func(level int) *working {
				w := newWorking(t)
				w.do(c.first...)
				w.level = level
				return w
			}
			var commands []command.Command
			txn := lockcluster.Txn{Namespace: "default"}
			for i := range requests {
				id := lockcluster.RequestID{ClientID: "c", Sequence: uint64(i + 1)}
				if c.sameID {
					id.Sequence = 1
				}
				commands = append(commands, command.Command{ID: id, Request: c.each(i)})
				txn.Requests = append(txn.Requests, c.each(i))
			}

			before := start(command.LevelWork - 1)
			results, unbounded := before.apply(commands)
			for i, res := range results {
				if res.Status != c.want {
					t.Fatalf("before that level, request %d: %s %s", i, res.Status, res.Text)
				}
			}
			w := start(command.LevelMax)
			entries := 0
			for left := commands; len(left) > 0; entries++ {
				results, allocated := w.apply(left)
				if allocated > unbounded/4 {
					t.Fatalf("%d KiB for one entry, all at once take %d", allocated, unbounded)
				}
				var postponed []command.Command
				for i, res := range results {
					switch res.Status {
					case lockcluster.StatusNotActive:
						postponed = append(postponed, left[i])
					case c.want:
					default:
						t.Fatalf("%s %s, want %s", res.Status, res.Text, c.want)
					}
				}
				if len(postponed) == len(left) {
					t.Fatal("an entry has decided nothing")
				}
				left = postponed
			}
			if entries != c.entries {
				t.Errorf("all are decided after %d entries, want %d", entries, c.entries)
			}

			w = start(command.LevelMax)
			data := w.mem.View().Hashes().Data
			results, allocated := w.apply([]command.Command{{Request: txn}})
			if results[0].Status != c.whole || allocated > unbounded/4 {
				t.Errorf("a transaction with all: %s %s, want %s; it took %d KiB", results[0].Status, results[0].Text, c.whole, allocated)
			}
			if c.whole != lockcluster.StatusApplied && w.mem.View().Hashes().Data != data {
				t.Error("a transaction that was refused has changed something")
			}
		})
	}
}

// One release may close a cycle whose end closes the next, and so on. What the searches look at is
// bounded together: past that, who gets a lock does not wait any more. No deadlock is left.
func TestChainOfDeadlocksIsBounded(t *testing.T) {
	const cycles, others = 100, 300
	allocated := map[int]uint64{}
	for _, level := range []int{command.LevelWork - 1, command.LevelMax} {
		w := newWorking(t)
		chain := []lockcluster.Request{lockFor("c", "y"), lockFor("m", "x"), lockFor("a999", "x")}
		for i := range cycles {
			// The first owner gets lock a, for which the batch of the second waits then, and waits for lock b of the second.
			first, second := fmt.Sprint("first", i), fmt.Sprint("second", i)
			a, b, next := fmt.Sprint("a", 999-i), fmt.Sprint("b", i), fmt.Sprint("a", 998-i)
			chain = append(chain, lockFor(b, second), waitFor(first, a), waitFor(first, b), waitFor(first, "c"), waitFor(second, next, a))
		}
		for range others {
			chain = append(chain, waitFor("y", "m"))
		}
		w.do(chain...)
		w.level = level
		results, kib := w.apply([]command.Command{{Request: lockcluster.Release{Namespace: "default", Text: lockFor("a999", "").Key.Text()}}})
		if allocated[level] = kib; results[0].Status != lockcluster.StatusReleased {
			t.Fatalf("level %d: %s %s", level, results[0].Status, results[0].Text)
		}

		w.level = command.LevelWork - 1
		setting := lockcluster.Setting{Name: lockcluster.FeatureDeadlocks.Setting()}
		w.do(lockcluster.SetConfig{Settings: []lockcluster.Setting{setting}})
		setting.Value = "true"
		w.mem.Update(w.index+1, 1, func(tx Tx) {
			a := Begin(tx, Env{Index: w.index + 1, Term: 1})
			a.Do(command.Command{Request: lockcluster.SetConfig{Settings: []lockcluster.Setting{setting}}}) // has all looked at
			a.End()
			if ended := a.Ended(); len(ended) > 0 {
				t.Errorf("level %d: %d deadlocks were left: %s", level, len(ended), ended[0].Result.Text)
			}
		})
	}
	t.Logf("KiB by level: %v", allocated)
	if allocated[command.LevelMax] > allocated[command.LevelWork-1]/4 {
		t.Errorf("KiB by level: %v", allocated)
	}
}

// Pull requests that are closed release all their locks at once, however many these are. Only a
// transaction that releases the same ones again and again is refused.
func TestPullRequestsReleaseManyLocks(t *testing.T) {
	const pulls, locks = 5, 1000 // of which an entry may look at 512 for nothing
	w := newWorking(t)
	var closed []command.Command
	for i := range pulls {
		w.do(pull(i+1, locks)...)
		closed = append(closed, command.Command{Request: lockcluster.ReleaseByPull{Namespace: "default", Repo: "org/app", Pull: i + 1}})
	}
	w.level = command.LevelMax
	txn := lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{closed[0].Request, closed[0].Request}}
	if results, _ := w.apply([]command.Command{{Request: txn}}); results[0].Status != lockcluster.StatusInvalid {
		t.Errorf("the same pull request again and again: %s", results[0].Status)
	}
	txn.Requests = txn.Requests[:1]
	results, _ := w.apply(append(closed[1:], command.Command{Request: txn}))
	for i, res := range results {
		if i == len(results)-1 && res.Status == lockcluster.StatusApplied {
			res = res.Results[0]
		}
		if res.Status != lockcluster.StatusReleased || len(res.Locks) != locks {
			t.Errorf("request %d: %s with %d locks, want all %d", i, res.Status, len(res.Locks), locks)
		}
	}
}
