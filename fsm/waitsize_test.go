package fsm_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/history"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// emptyStore holds nothing.
type emptyStore struct{}

func (emptyStore) Get(string) ([]byte, bool)                            { return nil, false }
func (emptyStore) Scan(string, string, func(key string, _ []byte) bool) {}

// small is a state without a hash, for many requests in little time.
type small struct {
	t     *testing.T
	tx    *state.Overlay
	index uint64
	ended []state.EndedTicket // by the last request
}

// newSmall returns a state with these features on.
func newSmall(t *testing.T, features ...lockcluster.Feature) *small {
	s := &small{t: t, tx: state.NewOverlay(emptyStore{})}
	for _, f := range features {
		s.set(f.Setting(), "true")
	}
	return s
}

func (s *small) set(name, value string) {
	s.do(lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: name, Value: value}}})
}

func (s *small) do(requests ...lockcluster.Request) (res lockcluster.Result) {
	s.index++
	if s.index%1000 == 0 {
		s.forgetDeleted()
	}
	a := state.Begin(s.tx, state.Env{Index: s.index, Term: 1})
	for _, req := range requests {
		if res = a.Do(command.Command{Request: req}); res.Status == lockcluster.StatusInvalid || res.Status == lockcluster.StatusRefused {
			s.t.Fatalf("%T: %s", req, res.Text)
		}
	}
	a.End()
	s.ended = a.Ended()
	return res
}

// forgetDeleted copies the state: an overlay keeps a mark for each deleted record, and every scan
// steps over them.
func (s *small) forgetDeleted() {
	tx := state.NewOverlay(emptyStore{})
	s.tx.Scan("", "", func(key string, value []byte) bool {
		tx.Put(key, value)
		return true
	})
	s.tx = tx
}

// waiting returns those of tickets that the last request has not ended.
func (s *small) waiting(tickets []uint64) (left []uint64) {
	for _, number := range tickets {
		if !slices.ContainsFunc(s.ended, func(e state.EndedTicket) bool { return e.Number == number }) {
			left = append(left, number)
		}
	}
	return left
}

// branch returns a state that goes on from s, and leaves s alone.
func (s *small) branch() *small {
	return &small{t: s.t, tx: state.NewOverlay(s.tx), index: s.index}
}

func smallKey(i int) lockcluster.Key {
	return lockcluster.Key{Namespace: "default", Repo: string(rune('a' + i)), Path: ".", Workspace: "w"}
}

func smallRelease(i int) lockcluster.Release {
	return lockcluster.Release{Namespace: "default", Text: smallKey(i).Text()}
}

// smallBatch asks for locks and waits for them.
func smallBatch(owner string, p lockcluster.Priority, keys ...int) lockcluster.AcquireBatch {
	r := lockcluster.AcquireBatch{Wait: true, Timeout: time.Hour}
	for _, i := range keys {
		r.Locks = append(r.Locks, lockcluster.Acquire{Key: smallKey(i), Owner: lockcluster.Owner{ID: owner}, Priority: p})
	}
	return r
}

// deadlocked reports by Warshall's algorithm whether some of the waiting requests, which are
// among tickets, wait for themselves through others (Warshall, "A theorem on Boolean matrices",
// JACM 9(1), 1962). A request waits for every request of the holder of its lock, or for the
// batch for which that is reserved.
func deadlocked(r state.Reader, tickets []uint64) bool {
	waiting := make([]*lockcluster.Ticket, len(tickets))
	for i, number := range tickets {
		waiting[i] = state.GetTicket(r, "default", number)
	}
	var reaches [64]uint64 // by request, a bit for each
	for i, t := range waiting {
		held, reserved := state.GetLock(r, "default", t.WaitsFor), uint64(0)
		if held == nil {
			reserved = state.Queue(r, "default", t.WaitsFor, 1)[0].Number
		}
		for j, other := range waiting {
			if held != nil && other.Owner == held.Owner || other.Number == reserved {
				reaches[i] |= 1 << j
			}
		}
	}
	for via := range waiting {
		for i := range waiting {
			if reaches[i]&(1<<via) != 0 {
				reaches[i] |= reaches[via]
			}
		}
	}
	for i := range waiting {
		if reaches[i]&(1<<i) != 0 {
			return true
		}
	}
	return false
}

func heldLocks(r state.Reader) map[string]lockcluster.Token {
	held := map[string]lockcluster.Token{}
	state.ListLocks(r, "default", state.LockFilter{}, func(l *lockcluster.Lock) bool { held[l.Key.Text()] = l.Token; return true })
	return held
}

// TestDeadlocksEqualReference: in random wait graphs the rules find a deadlock exactly if there
// would be one without them, by each policy. They end it in that entry, and take no held lock.
func TestDeadlocksEqualReference(t *testing.T) {
	const owners, locks = 6, 8
	rnd := testutil.Rand(t)
	graphs, found, requests := 0, map[lockcluster.DeadlockPolicy]int{}, 0
	for want := sizeFrom(t, 3_000); graphs < want; {
		s := newSmall(t, lockcluster.FeaturePriorities, lockcluster.FeatureBatches, lockcluster.FeatureDeadlocks)
		policy := genPolicies[1+rnd.IntN(3)]
		s.set(lockcluster.DeadlockPolicySetting, string(policy))
		var tickets []uint64
		for range 40 {
			var req lockcluster.Request = smallRelease(rnd.IntN(locks))
			if rnd.IntN(8) > 0 {
				keys := rnd.Perm(locks)[:1+rnd.IntN(3)*rnd.IntN(2)]
				req = smallBatch(string(rune('A'+rnd.IntN(owners))), lockcluster.Priority(1+rnd.IntN(4)), keys...)
			}
			before := heldLocks(s.tx)
			without := s.branch()
			without.set(lockcluster.FeatureDeadlocks.Setting(), "")
			if res := without.do(req); res.Status == lockcluster.StatusWaiting {
				tickets = append(tickets, res.Ticket)
			}
			want := deadlocked(without.tx, without.waiting(tickets))
			s.do(req)
			tickets = s.waiting(tickets)
			got := slices.ContainsFunc(s.ended, func(e state.EndedTicket) bool { return e.Result.Status == lockcluster.StatusDeadlock })
			if got != want {
				t.Fatalf("deadlock found: %t, there is one: %t, after %+v", got, want, req)
			}
			if got && deadlocked(s.tx, tickets) {
				t.Fatalf("a deadlock is left after %+v", req)
			}
			after := heldLocks(s.tx)
			for text, token := range before {
				if r, ok := req.(lockcluster.Release); after[text] != token && (!ok || r.Text != text) {
					t.Fatalf("%+v has taken lock %s from its holder", req, text)
				}
			}
			if requests++; got {
				found[policy]++
			}
			if len(tickets) > 1 {
				graphs++
			}
		}
	}
	t.Logf("%d wait graphs, deadlocks found and confirmed: %v", graphs, found)
	for _, policy := range genPolicies[1:] {
		if found[policy] == 0 {
			t.Errorf("policy %s: no deadlock", policy)
		}
	}
}

// waiter is what the test of fairness knows of a waiting request.
type waiter struct {
	priority  lockcluster.Priority
	keys      []int
	at        string
	overtaken int
}

// TestNobodyWaitsTooLong: whatever arrives, is cancelled or runs out of time, no request is
// overtaken for a lock more often than [lockcluster.OvertakesMax] for each priority above its own,
// and within a priority the first that has come is served first.
func TestNobodyWaitsTooLong(t *testing.T) {
	const locks = 4
	rnd := testutil.Rand(t)
	s := newSmall(t, lockcluster.FeaturePriorities, lockcluster.FeatureBatches)
	for i := range locks {
		s.do(lockcluster.Acquire{Key: smallKey(i), Owner: lockcluster.Owner{ID: "first"}})
	}
	waiting := map[uint64]*waiter{}
	var numbers, batches []uint64
	most, served := [5]int{}, 0
	// took notes that a request has got a lock, or has reserved it.
	took := func(number uint64) {
		w := waiting[number]
		for _, other := range numbers {
			o := waiting[other]
			if other >= number {
				break
			}
			if o == nil || o.at != w.at {
				continue
			}
			if o.overtaken++; o.overtaken > lockcluster.OvertakesMax*int(lockcluster.PriorityCritical-o.priority) || o.priority == w.priority {
				t.Fatalf("ticket %d of priority %s is overtaken by %d of priority %s, the %dth time", other, o.priority, number, w.priority, o.overtaken)
			}
			most[o.priority] = max(most[o.priority], o.overtaken)
		}
	}
	size := sizeFrom(t, 20_000)
	for event := range size {
		mode := event / 1000 % 3 // the adversary changes its mind
		switch n := rnd.IntN(100); {
		case n < 8 && len(numbers) > 0:
			number := numbers[rnd.IntN(len(numbers))]
			s.do(lockcluster.CancelWait{Namespace: "default", Ticket: number})
		case n < 12 && len(numbers) > 0:
			number := numbers[rnd.IntN(len(numbers))]
			r := lockcluster.Expire{Namespace: "default", Kind: lockcluster.RecordTicket, Key: history.TicketKey(number), Term: 1}
			state.Leases(s.tx, func(l state.Lease) bool {
				r.LeaseEpoch = l.Epoch
				return l.Key != r.Key
			})
			if res := s.do(r); res.Status != lockcluster.StatusExpired {
				t.Fatalf("time limit of ticket %d: %s", number, res.Status)
			}
		case n < 55 && len(numbers) > 10 || len(numbers) > 150:
			s.do(smallRelease(rnd.IntN(locks)))
		default:
			p := lockcluster.Priority(1 + rnd.IntN(4))
			if mode > 0 && rnd.IntN(10) > 0 { // a flood of urgent requests
				p = lockcluster.Priority(2 + mode)
			}
			w := &waiter{priority: p, keys: rnd.Perm(locks)[:1]}
			if len(batches) < 8 && rnd.IntN(10) == 0 {
				w.keys = rnd.Perm(locks)[:2+rnd.IntN(2)]
			}
			res := s.do(smallBatch(fmt.Sprint("o", event), p, w.keys...))
			if res.Status != lockcluster.StatusWaiting {
				break
			}
			w.at = state.GetTicket(s.tx, "default", res.Ticket).WaitsFor
			waiting[res.Ticket], numbers = w, append(numbers, res.Ticket)
			if len(w.keys) > 1 {
				batches = append(batches, res.Ticket)
			}
		}
		for _, e := range s.ended {
			if e.Result.Status == lockcluster.StatusGranted && waiting[e.Number] != nil {
				took(e.Number)
				served++
			}
			delete(waiting, e.Number)
		}
		for _, number := range batches {
			if w := waiting[number]; w != nil {
				if now := state.GetTicket(s.tx, "default", number).WaitsFor; now != w.at {
					took(number)
					w.at, w.overtaken = now, 0
				}
			}
		}
		gone := func(number uint64) bool { return waiting[number] == nil }
		numbers, batches = slices.DeleteFunc(numbers, gone), slices.DeleteFunc(batches, gone)
	}
	t.Logf("%d events, %d requests served; most overtakes of one request: low %d, normal %d, high %d, critical %d", size, served, most[1], most[2], most[3], most[4])
	if served == 0 || most[1] == 0 {
		t.Error("nobody was overtaken")
	}
}

// TestBatchesAreWhole: after each entry an owner has all locks of its batch or none that it did
// not have before, and no batches wait for each other for ever: their order sees to it.
func TestBatchesAreWhole(t *testing.T) {
	testutil.Long(t)
	const locks = 12
	rnd := testutil.Rand(t)
	size, done, waited := sizeFrom(t, 20_000), 0, 0
	for done < size {
		s := newSmall(t, lockcluster.FeaturePriorities, lockcluster.FeatureBatches)
		var has [][]int // the locks of each batch that was granted
		asked := map[uint64][]int{}
		held := 0
		grant := func(owner lockcluster.Owner, keys []int) {
			for _, i := range keys {
				if l := state.GetLock(s.tx, "default", smallKey(i).Text()); l == nil || l.Owner != owner {
					t.Fatalf("%s does not have lock %d of its batch %v", owner, i, keys)
				}
			}
			has, held = append(has, keys), held+len(keys)
		}
		check := func() {
			for _, e := range s.ended {
				if keys := asked[e.Number]; keys != nil {
					grant(e.Result.Lock.Owner, keys)
					delete(asked, e.Number)
				}
			}
			if got := state.GetStats(s.tx).Locks; got != uint64(held) {
				t.Fatalf("%d locks are held, the batches that were granted have %d", got, held)
			}
		}
		free := func() {
			i := rnd.IntN(len(has))
			keys := has[i]
			has, held = slices.Delete(has, i, i+1), held-len(keys)
			var r lockcluster.Txn
			r.Namespace = "default"
			for _, key := range keys {
				r.Requests = append(r.Requests, smallRelease(key))
			}
			s.do(r)
			check()
		}
		for range 500 {
			done++
			owner, keys := fmt.Sprint("o", done), rnd.Perm(locks)[:1+rnd.IntN(5)]
			res := s.do(smallBatch(owner, lockcluster.Priority(1+rnd.IntN(4)), keys...))
			if res.Status == lockcluster.StatusGranted {
				grant(lockcluster.Owner{ID: owner}, keys)
			} else {
				asked[res.Ticket] = keys
				waited++
			}
			check()
			for len(asked) > 20 || len(has) > 0 && rnd.IntN(3) == 0 {
				free()
			}
		}
		for len(asked) > 0 {
			if len(has) == 0 {
				t.Fatalf("%d batches wait, and nobody has a lock", len(asked))
			}
			free()
		}
		if err := state.CheckInvariants(s.tx); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d batches, %d of them had to wait; all were granted whole", done, waited)
}

// follower reads the events piece by piece.
type follower struct {
	after      uint64
	last       int // number of the event that it has seen last
	seen, gaps int
}

// read reads at least n events, and then to the end of their entry.
func (f *follower) read(r state.Reader, n int) error {
	var wrong error
	gap := (*lockcluster.CompactedError)(nil)
	err := state.Events(r, f.after, func(e lockcluster.Event) bool {
		if e.Index != f.after && n <= 0 {
			return false
		}
		number, err := strconv.Atoi(e.User)
		if number *= 2; e.Type == lockcluster.EventReleased {
			number++
		}
		if err != nil || f.last != 0 && number != f.last+1 {
			wrong = fmt.Errorf("%s %q of entry %d after event %d", e.Type, e.User, e.Index, f.last)
			return false
		}
		f.after, f.last, f.seen, n = e.Index, number, f.seen+1, n-1
		return true
	})
	if errors.As(err, &gap) {
		f.after, f.last, f.gaps = gap.Index, 0, f.gaps+1
		return nil
	}
	return errors.Join(err, wrong)
}

// TestEventsOnceOrGap: whoever reads the events in pieces of any size, however often old ones are
// dropped meanwhile, sees each once and in order, or learns of a gap.
func TestEventsOnceOrGap(t *testing.T) {
	rnd := testutil.Rand(t)
	s := newSmall(t, lockcluster.FeatureEvents)
	followers := make([]follower, 8)
	for i := range followers {
		followers[i].after = s.index
	}
	size, noted := sizeFrom(t, 30_000), 0
	long := strings.Repeat("p", 3500) // so that few events are enough to have some dropped
	for noted < size {
		var requests []lockcluster.Request
		for range 1 + rnd.IntN(20) {
			noted += 2
			key := smallKey(0)
			key.Path = long
			requests = append(requests, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "o"}, User: strconv.Itoa(noted / 2)},
				lockcluster.Release{Namespace: "default", Text: key.Text()})
		}
		s.do(requests...)
		for i := range followers {
			if rnd.IntN(1+i*i*5) == 0 { // some read often, some hardly ever
				if err := followers[i].read(s.tx, 1+rnd.IntN(100*(1+i))); err != nil {
					t.Fatalf("reader %d: %v", i, err)
				}
			}
		}
	}
	gaps := 0
	for i := range followers {
		gaps += followers[i].gaps
	}
	t.Logf("%d events, dropped up to entry %d of %d; readers: %+v", noted, state.CompactedIndex(s.tx), s.index, followers)
	if followers[0].seen != noted || gaps == 0 {
		t.Error("the fast reader has missed some, or the slow ones none")
	}
}
