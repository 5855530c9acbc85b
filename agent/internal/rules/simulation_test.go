package rules_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func pick[T any](w *world, choices ...T) T { return choices[w.rng.IntN(len(choices))] }

func (w *world) seconds(choices ...time.Duration) time.Duration {
	return pick(w, choices...) * time.Second
}

func (w *world) randomScript() script {
	s := script{launch: w.seconds(0, 0, 0, 2), forge: w.seconds(0, 0, 1), preHook: w.seconds(0, 1, 8), work: w.seconds(1, 1, 4), postHook: w.seconds(0, 0, 3)}
	switch w.rng.IntN(20) {
	case 0:
		s.forge = 40 * time.Second
	case 1:
		s.work = 50 * time.Second
	case 2, 3, 4, 5:
		s.ending = pick(w, forgeError, declined, notAllowed, stepFails, policyFails)
	}
	return s
}

// act does what a user or an operator might.
func (w *world) act(p *pull) {
	target := pick(w, "", "", "", " -d "+p.dirs[0], " -d "+p.dirs[1], pick(w, "", " -d typo"))
	switch n := w.rng.IntN(24); {
	case n < 3 || p.closed && n < 16:
		p.push(w.randomScript())
	case n < 9:
		p.comment("plan"+target+pick(w, "", fmt.Sprint(" -- -var=", w.index)), w.randomScript())
	case n == 9:
		p.unparsed(pick(w, "paln", "apply"+target), w.randomScript())
	case n < 16:
		p.comment("apply"+target, w.randomScript())
	case n < 19:
		p.comment(pick(w, "unlock", "cancel", "unlock", "cancel", "version"), w.randomScript())
	case n == 19:
		p.close()
	case n == 20:
		p.order(ledger.OrderMove, pick(w, w.replicas...).Name)
	case n == 21:
		p.order(ledger.OrderInterrupt, p.state.Generation)
	case p.state.ApplyUnknown:
		p.resume()
	case n == 22:
		p.order(ledger.OrderPriority, pick(w, "high", "low"))
	default:
		w.trace(p.id.String(), "an operator releases a lock")
		w.release(p, pick(w, p.dirs...))
	}
}

func (w *world) injectFault() {
	r := cmp.Or(pick(w, w.pulls...).owner, pick(w, w.replicas...))
	switch w.rng.IntN(8) {
	case 0:
		r.kill()
	case 1, 2:
		r.fuse = 1 + w.rng.IntN(20)
	case 3, 4:
		w.trace("pause", r.Name)
		r.resumes = w.now.Add(w.seconds(2, 9, 9, 20))
	case 5:
		w.trace("lose the quorum")
		w.outage = w.now.Add(w.seconds(1, 5, 15))
	case 6:
		r.drained = !r.drained
	case 7:
		w.forgeOutage, w.forgeDelay = w.now.Add(w.seconds(0, 5, 60)), w.seconds(0, 0, 8)
	}
}

func (w *world) restartDead() {
	for i, r := range w.replicas {
		if r.dead {
			w.replicas[i] = w.boot(r.Name, pick(w, r.disk, newDisk()))
		}
	}
}

// settle runs until these pull requests are at rest, and judges them.
func (w *world) settle(pulls ...*pull) {
	for deadline := w.now.Add(time.Hour); w.now.Before(deadline) && slices.ContainsFunc(pulls, func(p *pull) bool { return w.unrest(p) != "" }); {
		w.run(step)
	}
	for _, p := range pulls {
		w.judgeRest(p)
	}
}

// simulate runs one history: three pull requests, two of which compete for a directory.
func simulate(seed uint64, log *strings.Builder) *world {
	w := newWorld(seed)
	defer w.stop()
	w.log, w.stalls = log, pick(w, 0, 0.05, 0.2)
	w.autoplan, w.policies, w.procfs = w.rng.IntN(4) > 0, w.rng.IntN(2) > 0, w.rng.IntN(10) > 0
	w.usual.preHook, w.untested = w.seconds(0, 3), w.rng.IntN(2) > 0
	w.open("p", "shared")
	w.open("q", "shared")
	w.open("x", "y")
	for range 30 {
		w.run(w.seconds(0, 1, 2, 5, 12))
		switch n := w.rng.IntN(12); {
		case n < 2:
			w.injectFault()
		case n == 2:
			w.restartDead()
		case w.quorum():
			w.act(pick(w, w.pulls...))
		}
	}
	for _, r := range w.replicas {
		r.fuse, r.drained = 0, false
	}
	w.restartDead()
	w.settle(w.pulls...)
	return w
}

// Random histories keep the promises, and every pull request comes to rest. LOCKCLUSTER_HISTORIES sets their number.
func TestSimulation(t *testing.T) {
	histories, err := strconv.ParseUint(cmp.Or(os.Getenv("LOCKCLUSTER_HISTORIES"), "1000"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	first, counts := uint64(testutil.Seed(t)), map[string]int{}
	for i := range histories {
		w := simulate(first+i, nil)
		if len(w.violations) > 0 {
			t.Fatalf("history %d (LOCKCLUSTER_SEED=%d): %q\n%s", i, int64(first+i), w.violations, simulate(first+i, &strings.Builder{}).log)
		}
		for _, p := range w.pulls {
			for _, line := range p.journal {
				kind, _, _ := strings.Cut(line, " ")
				counts[kind]++
			}
		}
	}
	t.Logf("%d histories without a violation: %d plans, %d applies, %d merges, %d notices", histories, counts["plan"], counts["apply"], counts["merge"], counts["lockcluster:"])
	if counts["merge"] < int(histories/10) {
		t.Error("too few merges: refusing everything keeps the promises too")
	}
}

// A seed repeats its history exactly.
func TestSimulationIsDeterministic(t *testing.T) {
	for seed := range uint64(20) {
		first, second := simulate(seed, &strings.Builder{}), simulate(seed, &strings.Builder{})
		if first.log.String() != second.log.String() {
			t.Fatalf("seed %d gives two histories", seed)
		}
	}
}
