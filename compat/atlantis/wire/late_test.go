//go:build linux

package wire

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	atlantisredis "github.com/runatlantis/atlantis/server/core/redis"
	"github.com/runatlantis/atlantis/server/events/models"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A write that a Redis client has given up is not carried out when the network or a
// paused node delivers it at last. The lock has gone on by then, through Atlantis's own
// code in other processes, and stays with its new holder; or it was released, and stays
// free. LOCKCLUSTER_LATE_RUNS says how often.
func TestLateWrites(t *testing.T) {
	testutil.Long(t)
	runs := setting(t, "LOCKCLUSTER_LATE_RUNS", 12)
	rnd := testutil.Rand(t)
	l := newLink(t)
	kinds := clientKinds
	if err := havePython(); err != nil {
		fmt.Fprintf(os.Stderr, "NOT RUN: %s with redis-py: %v; apt-get install python3-redis\n", t.Name(), err)
		kinds = slices.DeleteFunc(slices.Clone(kinds), func(k clientKind) bool { return k.name == "redis-py" })
	}
	tg := startCluster(t)
	s := &lateSetup{link: l, nodes: tg, opening: make(chan struct{}, 4), scores: map[string]*lateScore{}}
	for i := range tg.servers {
		s.atlantis = append(s.atlantis, startWorker(t, tg.config(t, i)))
	}
	// Atlantis takes and frees other locks all the time.
	busy, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	for i, w := range s.atlantis {
		others.Go(func() {
			for busy.Err() == nil {
				_ = lockAndUnlock(w, fmt.Sprintf("other%d", i), 9) // fails while its node is paused
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
	defer others.Wait()
	defer stop()

	all := make([]lateRun, runs)
	for i := range all {
		all[i] = newLateRun(rnd, i, kinds)
	}
	// A paused node stops everything that goes through it, so a few runs share a pause.
	paused := max(2, runs/10)
	cut := runs - 2*paused
	s.cutLinks(t, all[:cut], cut >= 100)
	s.pause(t, all[cut:cut+paused], tg.leader(t))
	s.pause(t, all[cut+paused:], (tg.leader(t)+1)%3) // a follower
	for _, k := range kinds {
		t.Logf("%s: %s", k.name, s.scores[k.name])
	}
}

// lateRun is one write that is given up.
type lateRun struct {
	kind  clientKind
	write string // DEL, SET or EVAL
	path  string // of the lock; no other run has it
	from  netip.Addr
	node  int // which the client uses
	lost  loss
	hasty bool // the lock goes on while the client still repeats its DEL
	cut   time.Duration
}

var localhost = netip.AddrFrom4([4]byte{127, 0, 0, 1})

func newLateRun(rnd *rand.Rand, i int, kinds []clientKind) lateRun {
	r := lateRun{
		kind:  kinds[i%len(kinds)],
		write: []string{"DEL", "SET", "EVAL"}[(i+i/len(kinds))%3],
		path:  fmt.Sprintf("late%d", i),
		from:  netip.AddrFrom4([4]byte{127, byte(1 + rnd.IntN(250)), byte(i >> 8), byte(i)}),
		node:  rnd.IntN(3),
		lost:  []loss{lossBoth, lossBoth, lossWhole}[rnd.IntN(3)],
		cut:   3*time.Second + time.Duration(rnd.Int64N(int64(3*time.Second))),
	}
	if rnd.IntN(3) == 0 { // Atlantis's code runs at the client's address
		r.from, r.lost = localhost, lossBoth
	} else {
		// Only go-redis is known by its address over a new connection.
		r.hasty = r.write == "DEL" && r.kind.goRedis && rnd.IntN(2) == 0
	}
	if r.write == "DEL" && rnd.IntN(3) == 0 { // it is carried out, and repeated nevertheless
		r.lost, r.hasty = lossAnswers, true
	}
	return r
}

func (r lateRun) String() string {
	return fmt.Sprintf("%s of %s by %s from %s at node %d (lost: %s, hasty: %v, cut: %v)", r.write, r.path, r.kind.name, r.from, r.node+1, r.lost, r.hasty, r.cut)
}

// lateScore counts what came of the runs of one kind of client.
type lateScore struct{ runs, late, wrong, failed int }

func (s *lateScore) String() string {
	if s == nil {
		return "no runs"
	}
	return fmt.Sprintf("%d runs, in %d of them the write or its answer was still under way when the lock had gone on: %d locks lost or taken for nobody, %d runs failed", s.runs, s.late, s.wrong, s.failed)
}

type lateSetup struct {
	link     *link
	nodes    target
	atlantis []*worker // one for each node
	opening  chan struct{}
	mu       sync.Mutex
	scores   map[string]*lateScore
}

// errLate is what must not happen.
var errLate = errors.New("a late write was carried out")

func (s *lateSetup) note(t *testing.T, r lateRun, late bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	score := s.scores[r.kind.name]
	if score == nil {
		score = &lateScore{}
		s.scores[r.kind.name] = score
	}
	score.runs++
	if late {
		score.late++
	}
	switch {
	case errors.Is(err, errLate):
		score.wrong++
	case err != nil:
		score.failed++
	}
	if err != nil {
		t.Errorf("%s: %v", r, err)
	}
}

// cutLinks does the runs side by side, each with a cut of its own; long ones last
// up to 15 s, after which the kernel may take as long again to send anything.
func (s *lateSetup) cutLinks(t *testing.T, runs []lateRun, long bool) {
	var wg sync.WaitGroup
	for _, r := range runs {
		if long {
			r.cut = 3*time.Second + 4*(r.cut-3*time.Second)
		}
		wg.Go(func() {
			late, err := s.run(r, func(conns []tcpConn) error { return s.link.cut(conns, r.lost, r.cut) }, func() {})
			s.note(t, r, late, err)
		})
	}
	wg.Wait()
}

// pause stops a node before the clients of all runs write, until all their locks have
// gone on.
func (s *lateSetup) pause(t *testing.T, runs []lateRun, node int) {
	var wg, ready, done sync.WaitGroup
	paused := make(chan struct{})
	for _, r := range runs {
		r.node = node
		r.lost, r.hasty = "until the node goes on", r.hasty && r.lost != lossAnswers
		ready.Add(1)
		done.Add(1)
		isReady, isDone := sync.OnceFunc(ready.Done), sync.OnceFunc(done.Done)
		wg.Go(func() {
			defer isDone()
			defer isReady()
			late, err := s.run(r, func([]tcpConn) error {
				isReady()
				<-paused
				return nil
			}, isDone)
			s.note(t, r, late, err)
		})
	}
	ready.Wait()
	s.nodes.signal(t, node, syscall.SIGSTOP)
	close(paused)
	done.Wait()
	s.nodes.signal(t, node, syscall.SIGCONT)
	wg.Wait()
}

// run does one run. It calls begin when the client is about to write, and end when the
// lock has gone on. It reports whether the write was still under way then.
func (s *lateSetup) run(r lateRun, begin func([]tcpConn) error, end func()) (late bool, err error) {
	key, value := redisLock(r.path, 1)
	words := []any{"del", key}
	next := 2 // the pull request that has the lock at last
	switch r.write {
	case "SET":
		words, next = []any{"set", key, value}, 0
	case "EVAL": // it frees the lock of pull request 1 only, so that one takes it again
		words, next = unlockIfWords(r.path, 1), 1
	}
	before := [][]any{{"set", key, value}, {"get", key}}
	if r.write == "SET" {
		before = before[1:]
	}
	c, err := s.open(r, before)
	if err != nil {
		return false, err
	}
	defer c.close()

	if err := begin(c.conns()); err != nil {
		return false, err
	}
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		_ = c.do(words...) // the client gives up, or was answered after it has sent the write again
		c.close()
	}()
	// Other nodes than the client's, which may be paused.
	a, b := s.atlantis[(r.node+1)%3], s.atlantis[(r.node+2)%3]
	switch {
	case r.lost == lossAnswers: // the DEL is carried out
		err = until(time.Minute, func() error {
			held, err := holder(a, r.path)
			if err == nil && held != 0 {
				err = fmt.Errorf("pull request %d has the lock after the DEL", held)
			}
			return err
		})
	case r.hasty:
		time.Sleep(r.cut / 3)
		err = free(a, r.path)
	default:
		<-gone
		err = free(a, r.path)
	}
	if err != nil {
		return false, err
	}
	// A DEL that somebody else sends from the client's address cannot be told from the
	// client's repetition.
	if r.lost != lossAnswers || r.from != localhost {
		if err := errors.Join(hold(b, r.path, 3), free(b, r.path)); err != nil {
			return false, err
		}
	}
	if next != 0 {
		if err := hold(a, r.path, next); err != nil {
			return false, err
		}
	}
	late = s.link.underway(c.conns())
	end()
	<-gone
	if err := until(2*time.Minute, func() error { return s.link.over(c.conns()) }); err != nil {
		return late, err
	}
	held, err := holder(b, r.path)
	if err == nil && held != next {
		err = fmt.Errorf("%w: pull request %d has the lock, want %d (0: nobody)", errLate, held, next)
	}
	return late, err
}

// open opens the client of a run, which then sends the commands. Few do so at the same
// time, and they try again: a busy machine must not fail the test.
func (s *lateSetup) open(r lateRun, commands [][]any) (c client, err error) {
	s.opening <- struct{}{}
	defer func() { <-s.opening }()
	err = until(2*time.Minute, func() (err error) {
		if c, err = r.kind.open(r.from, s.nodes.servers[r.node], s.nodes.servers); err != nil {
			return fmt.Errorf("open the client: %w", err)
		}
		for _, words := range commands {
			if err := c.do(words...); err != nil {
				c.close()
				return fmt.Errorf("%s before the write: %w", words[0], err)
			}
		}
		return nil
	})
	return c, err
}

// redisLock is a lock of a pull request as Atlantis stores it.
func redisLock(path string, pull int) (key, value string) {
	lock := projectLock("acme/late", path, pull)
	b, err := json.Marshal(lock)
	if err != nil {
		panic(err)
	}
	return "pr/" + models.GenerateLockKey(lock.Project, lock.Workspace), string(b)
}

// unlockIfWords is the command that Atlantis's UnlockIfOwnedByPull sends.
func unlockIfWords(path string, pull int) []any {
	var sent sentWords
	c := redis.NewClient(&redis.Options{})
	defer c.Close()
	c.AddHook(&sent)
	db, _ := atlantisredis.NewWithClient(c, "", "")
	_, _ = db.UnlockIfOwnedByPull(models.NewProject("acme/late", path, ""), "default", pull)
	return sent.words
}

// sentWords is a go-redis hook that keeps a command instead of sending it.
type sentWords struct{ words []any }

func (s *sentWords) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *sentWords) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (s *sentWords) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error {
		s.words = cmd.Args()
		return redis.Nil
	}
}

// until waits for a condition as [testutil.WaitFor] does, in any goroutine.
func until(timeout time.Duration, cond func() error) error {
	for deadline := time.Now().Add(timeout); ; time.Sleep(100 * time.Millisecond) {
		if err := cond(); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// holder returns the pull request that has the lock; 0: none.
func holder(w *worker, path string) (pull int, err error) {
	err = until(time.Minute, func() error {
		rep := w.call(order{Op: "get", Repo: "acme/late", Path: path})
		pull = rep.Pull
		return rep.error()
	})
	return pull, err
}

// free unlocks until nobody has the lock.
func free(w *worker, path string) error {
	return until(time.Minute, func() error {
		held, err := holder(w, path)
		if err != nil || held == 0 {
			return err
		}
		w.call(order{Op: "unlock", Repo: "acme/late", Path: path})
		return fmt.Errorf("pull request %d still has the lock", held)
	})
}

// hold takes a free lock.
func hold(w *worker, path string, pull int) error {
	var held int
	err := until(time.Minute, func() error {
		rep := w.call(order{Op: "trylock", Repo: "acme/late", Path: path, Pull: pull})
		held = rep.Pull
		return rep.error()
	})
	if err == nil && held != pull {
		err = fmt.Errorf("%w: pull request %d has the lock that was free for %d", errLate, held, pull)
	}
	return err
}

func (r report) error() error {
	if r.Err != "" {
		return errors.New(r.Err)
	}
	return nil
}
