package history_test

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/history"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// TestRightHistoriesPass: no violation is found in what a correct cluster answered, with
// answers lost, requests retried and leases run out.
func TestRightHistoriesPass(t *testing.T) {
	rnd := testutil.Rand(t)
	requests, reads := 0, 0
	for round := range 200 {
		s := newSim(rnd, []int{0, 10, 30}[round%3])
		s.hosts = round%5 == 0
		s.run(t, 400)
		report := history.Check(s.history(), s.log)
		if err := report.Err(); err != nil {
			t.Fatalf("round %d: %s\n%v", round, report, err)
		}
		requests, reads = requests+report.Requests, reads+report.Reads
	}
	if requests < 200*20 || reads < 200*5 { // less than half of what they have on average
		t.Errorf("only %d requests and %d reads were compared", requests, reads)
	}
}

// mutant is one way in which a cluster may answer wrongly.
type mutant struct {
	name string
	// plant changes the history, if it has a place for the mutant.
	plant     func(rnd *rand.Rand, ops []history.Op) bool
	registers bool // [history.CheckRegisters] finds it too
}

// answered returns the places of the operations for which fits is true.
func answered(ops []history.Op, fits func(*history.Op) bool) []int {
	var at []int
	for i := range ops {
		if ops[i].Outcome == history.Done && ops[i].Index() > 0 && fits(&ops[i]) {
			at = append(at, i)
		}
	}
	return at
}

// change applies f to one of the operations for which fits is true.
func change(fits func(*history.Op) bool, f func(*history.Op)) func(*rand.Rand, []history.Op) bool {
	return func(rnd *rand.Rand, ops []history.Op) bool {
		at := answered(ops, fits)
		if len(at) == 0 {
			return false
		}
		f(&ops[at[rnd.IntN(len(at))]])
		return true
	}
}

func is[R lockcluster.Request](s lockcluster.Status) func(*history.Op) bool {
	return func(op *history.Op) bool {
		_, ok := op.Request.(R)
		return ok && op.Result.Status == s
	}
}

func editLock(l *lockcluster.Lock, f func(*lockcluster.Lock)) *lockcluster.Lock {
	c := *l
	f(&c)
	return &c
}

var mutants = []mutant{
	{name: "granted although held", registers: true, plant: change(func(op *history.Op) bool {
		return is[lockcluster.Acquire](lockcluster.StatusHeld)(op) && op.Result.Lock.TTL == 0 // a lease may have run out
	}, func(op *history.Op) {
		r := op.Request.(lockcluster.Acquire)
		op.Result.Status = lockcluster.StatusGranted
		op.Result.Token.Counter += 1000
		op.Result.Lock = editLock(op.Result.Lock, func(l *lockcluster.Lock) {
			l.Owner, l.Value, l.User, l.Token, l.Revision = r.Owner, r.Value, r.User, op.Result.Token, op.Result.Index
		})
	})},
	{name: "refused although free", registers: true, plant: change(is[lockcluster.Acquire](lockcluster.StatusGranted), func(op *history.Op) {
		op.Result.Status = lockcluster.StatusHeld
		op.Result.Lock = editLock(op.Result.Lock, func(l *lockcluster.Lock) { l.Owner = lockcluster.Owner{Repo: "org/app", Pull: 99} })
	})},
	{name: "wrong holder in the answer", registers: true, plant: change(is[lockcluster.Acquire](lockcluster.StatusHeld), func(op *history.Op) {
		op.Result.Lock = editLock(op.Result.Lock, func(l *lockcluster.Lock) { l.Owner = lockcluster.Owner{Repo: "org/app", Pull: 99} })
	})},
	{name: "token given twice", plant: func(rnd *rand.Rand, ops []history.Op) bool {
		at := answered(ops, is[lockcluster.Acquire](lockcluster.StatusGranted))
		if len(at) < 2 {
			return false
		}
		a, b := &ops[at[0]], &ops[at[1+rnd.IntN(len(at)-1)]]
		b.Result.Token = a.Result.Token
		b.Result.Lock = editLock(b.Result.Lock, func(l *lockcluster.Lock) { l.Token = a.Result.Token })
		return true
	}},
	{name: "token going back", plant: func(_ *rand.Rand, ops []history.Op) bool {
		at := answered(ops, is[lockcluster.Acquire](lockcluster.StatusGranted))
		slices.SortFunc(at, func(i, j int) int { return int(ops[i].Result.Token.Counter) - int(ops[j].Result.Token.Counter) })
		if len(at) < 3 {
			return false
		}
		last := &ops[at[len(at)-1]]
		if last.Result.Index == ops[at[0]].Result.Index {
			return false
		}
		last.Result.Token = lockcluster.Token{Epoch: 1, Counter: 0}
		last.Result.Lock = editLock(last.Result.Lock, func(l *lockcluster.Lock) { l.Token = last.Result.Token })
		return true
	}},
	{name: "released by another", plant: change(func(op *history.Op) bool {
		r, ok := op.Request.(lockcluster.Release)
		return ok && op.Result.Status == lockcluster.StatusNotHolder && r.Guard.Owner != nil
	}, func(op *history.Op) { op.Result.Status = lockcluster.StatusReleased })},
	{name: "nothing found where there is a lock", registers: true, plant: change(is[lockcluster.Release](lockcluster.StatusReleased), func(op *history.Op) {
		op.Result = lockcluster.Result{Status: lockcluster.StatusNotFound, Index: op.Result.Index}
	})},
	{name: "a release lost", plant: change(is[lockcluster.Release](lockcluster.StatusReleased), func(op *history.Op) {
		op.Result.Index += 10_000
	})},
	{name: "held lock read as free", registers: true, plant: change(func(op *history.Op) bool { return op.Read != nil && op.Read.Lock != nil },
		func(op *history.Op) { op.Read.Lock = nil })},
	{name: "free lock read as held", registers: true, plant: change(func(op *history.Op) bool {
		return op.Read != nil && op.Read.Kind == lockcluster.RecordLock && op.Read.Lock == nil
	}, func(op *history.Op) {
		key := lockcluster.Key{Namespace: "default", Repo: "org/app", Path: ".", Workspace: "default", Project: op.Read.Key[len(op.Read.Key)-1:]}
		op.Read.Lock = &lockcluster.Lock{
			Key: key, Kind: lockcluster.KindPull, Owner: lockcluster.Owner{Repo: "org/app", Pull: 99},
			Token: lockcluster.Token{Epoch: 1, Counter: 1}, Revision: 1,
		}
	})},
	{name: "lock missing in a list", plant: change(func(op *history.Op) bool {
		return op.Read != nil && len(op.Read.Locks) > 0 && op.Read.Locks[0].TTL == 0
	}, func(op *history.Op) { op.Read.Locks = op.Read.Locks[1:] })},
	{name: "document of another time", plant: change(is[lockcluster.DeleteDocument](lockcluster.StatusDeleted), func(op *history.Op) {
		d := *op.Result.Document
		d.Revision--
		op.Result.Document = &d
	})},
	{name: "read before it was asked", plant: func(rnd *rand.Rand, ops []history.Op) bool {
		return backInTime(rnd, ops, func(op *history.Op) bool { return op.Read != nil && !op.Read.Stale },
			func(op *history.Op, index uint64) { op.Read.Index = index })
	}},
	{name: "written before it was asked", plant: func(rnd *rand.Rand, ops []history.Op) bool {
		return backInTime(rnd, ops, func(op *history.Op) bool { return op.Request != nil },
			func(op *history.Op, index uint64) { op.Result.Index = index })
	}},
}

// backInTime gives an operation the index of one that had returned long before.
func backInTime(rnd *rand.Rand, ops []history.Op, fits func(*history.Op) bool, set func(*history.Op, uint64)) bool {
	at := answered(ops, fits)
	rnd.Shuffle(len(at), func(i, j int) { at[i], at[j] = at[j], at[i] })
	for _, i := range at {
		for j := range ops {
			for k := range ops[:j] {
				a, b := &ops[k], &ops[j]
				if a.Outcome == history.Done && b.Outcome == history.Done && 0 < a.Index() && a.Index() < b.Index() && b.Return < ops[i].Invoke {
					set(&ops[i], a.Index())
					return true
				}
			}
		}
	}
	return false
}

// TestMutantsAreCaught: a single wrong answer in an otherwise right history is found, and
// shown with few operations and without stored values.
func TestMutantsAreCaught(t *testing.T) {
	testutil.Long(t)
	rnd := testutil.Rand(t)
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			planted := 0
			for range 60 {
				s := newSim(rnd, 0)
				s.run(t, 300)
				ops := s.history()
				if !m.plant(rnd, ops) {
					continue
				}
				planted++
				report := history.Check(ops, s.log)
				if len(report.Violations) == 0 {
					t.Fatalf("not found: %s", report)
				}
				if v := report.Violations[0]; len(v.Ops) > 6 || strings.Contains(v.String(), "secret") {
					t.Errorf("shown with %d operations:\n%s", len(v.Ops), v)
				}
			}
			if planted < 10 {
				t.Errorf("planted only %d times", planted)
			}
		})
	}
}

// TestLostEntriesAreCaught: it is a violation if the log lacks what was acknowledged.
func TestLostEntriesAreCaught(t *testing.T) {
	s := newSim(testutil.Rand(t), 0)
	s.run(t, 400)
	for name, log := range map[string]history.Log{"end": s.log[:len(s.log)/2], "first entry": s.log[1:]} {
		if report := history.Check(s.history(), log); report.Err() == nil {
			t.Errorf("not found: the log has lost its %s: %s", name, report)
		}
	}
}

// TestRepeatedRequestsAreCaught: a state machine that carries out a retry as a new request
// is found out, with the log and without. Without it, somebody must have seen the first
// time before the second.
func TestRepeatedRequestsAreCaught(t *testing.T) {
	rnd := testutil.Rand(t)
	const runs = 30
	withLog, without := 0, 0
	for range runs {
		s := newSim(rnd, 20)
		s.forgets, s.locks = true, true
		s.run(t, 1000)
		if history.Check(s.history(), s.log).Err() != nil {
			withLog++
		}
		if history.CheckRegisters(history.Registers(s.history()), perKey).Err() != nil {
			without++
		}
	}
	if withLog < runs || without == 0 {
		t.Errorf("found in %d of %d histories with the log, in %d without", withLog, runs, without)
	}
}
