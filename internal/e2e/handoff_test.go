package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// SwitchOn turns features on.
func (c *Nodes) SwitchOn(t testing.TB, features ...lockcluster.Feature) {
	t.Helper()
	for _, f := range features {
		if _, err := c.Run(t.Context(), "cluster", "feature", "enable", string(f)); err != nil {
			t.Fatal(err)
		}
	}
}

// contended is a lock that workers hand to each other.
type contended struct {
	key    lockcluster.Key
	holder atomic.Pointer[string] // who believes to hold it
	token  atomic.Uint64          // counter of the newest grant that somebody used
}

// handOffs are workers that fight for a few locks, and what they have seen.
type handOffs struct {
	t      *testing.T
	nodes  *Nodes
	locks  []*contended
	deaths int          // one of so many requests is a worker's last one
	done   atomic.Int64 // grants to a request that had waited
	gone   atomic.Int64 // workers that died while they waited or held a lock
	gaveUp atomic.Int64
	ctx    context.Context // of all workers
}

// A lock goes from one waiting request to the next: none is left out, none gets it while
// another has it. Meanwhile leaders are killed, workers die while they wait or hold, and others give up.
// LOCKCLUSTER_HANDOFFS says how many hand-offs.
func TestKillDuringHandOffs(t *testing.T) {
	testutil.Long(t)
	want := int64(times(t, "LOCKCLUSTER_HANDOFFS", 200))
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	c := Start(t, 3)
	c.SwitchOn(t, lockcluster.FeaturePriorities, lockcluster.FeatureTimeouts)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	// What a dead worker held is free after its session's time to live: meanwhile nobody hands it on.
	h := &handOffs{t: t, nodes: c, ctx: ctx, deaths: 50 + int(want)/100}
	for i := range 16 {
		h.locks = append(h.locks, &contended{key: lockcluster.Key{
			Namespace: lockcluster.DefaultNamespace, Repo: fmt.Sprintf("org/app%d", i), Path: ".", Workspace: "default",
		}})
	}
	var wg sync.WaitGroup
	for i := range 4 * len(h.locks) {
		wg.Go(func() { h.work(rand.New(rand.NewPCG(seed, uint64(i)+1)), i) })
	}
	kills, start := 0, time.Now()
	for h.done.Load() < want && !t.Failed() {
		before := h.done.Load()
		pause(rnd)
		leader := c.Leader(t)
		leader.Kill()
		pause(rnd)
		leader.Start(t)
		c.WaitServing(t)
		kills++
		testutil.WaitFor(t, 2*time.Minute, func() error {
			if now := h.done.Load(); now < before+20+want/100 && !t.Failed() {
				return fmt.Errorf("%d hand-offs since the leader was killed", now-before)
			}
			return nil
		})
	}
	stop()
	wg.Wait()
	t.Logf("%d hand-offs in %s, the leader killed %d times, %d workers died, %d gave up: no lock was lost or had two holders",
		h.done.Load(), time.Since(start).Round(time.Second), kills, h.gone.Load(), h.gaveUp.Load())
}

// work takes and releases two of the locks until the test ends. Each life has a session of its own.
func (h *handOffs) work(rnd *rand.Rand, worker int) {
	name := fmt.Sprintf("w%02d", worker)
	locks := []*contended{h.locks[worker%len(h.locks)], h.locks[(worker+1)%len(h.locks)]}
	for life := 0; h.ctx.Err() == nil && !h.t.Failed(); life++ {
		c, err := client.New(client.Config{Endpoints: h.nodes.GRPC()})
		if err != nil {
			h.t.Error(err)
			return
		}
		session, err := c.OpenSession(h.ctx, client.SessionConfig{Name: name, TTL: 5 * time.Second, LockDelay: time.Second})
		if err == nil {
			h.live(c, session, rnd, locks, fmt.Sprintf("%s.%d", name, life))
		}
		_ = c.Close() // as a process that ends: its session expires
		h.gone.Add(1)
	}
}

// live goes on until the worker dies.
func (h *handOffs) live(c *client.Client, session *client.Session, rnd *rand.Rand, locks []*contended, owner string) {
	for h.ctx.Err() == nil {
		l := locks[rnd.IntN(len(locks))]
		ctx, cancel := context.WithTimeout(h.ctx, 2*time.Minute)
		gives := rnd.IntN(10) == 0
		if gives {
			time.AfterFunc(time.Duration(rnd.IntN(100))*time.Millisecond, cancel)
		}
		if rnd.IntN(h.deaths) == 0 { // it dies in this moment, whatever it does
			time.AfterFunc(time.Duration(rnd.IntN(100))*time.Millisecond, func() { _ = c.Close() })
		}
		res, err := c.AcquireWait(ctx, lockcluster.AcquireBatch{
			Locks:   []lockcluster.Acquire{{Key: l.key, Owner: lockcluster.Owner{ID: owner}, Priority: lockcluster.Priority(1 + rnd.IntN(4))}},
			Session: session.ID(),
		}, 0, nil)
		expired := ctx.Err() != nil && !gives && h.ctx.Err() == nil
		cancel()
		switch {
		case expired:
			h.t.Errorf("%s has waited for %s for two minutes", owner, l.key.Text())
			return
		case err != nil && gives:
			h.gaveUp.Add(1)
			continue
		case err != nil, res.Status != lockcluster.StatusGranted:
			return // it is dead, or its session is
		}
		if !h.hold(l, &res, session, owner) {
			return
		}
		rel, err := c.Do(context.WithoutCancel(h.ctx), lockcluster.RequestID{}, lockcluster.Release{
			Namespace: l.key.Namespace, Text: l.key.Text(), Guard: lockcluster.Guard{Token: res.Token},
		})
		if err != nil {
			return
		}
		if rel.Status != lockcluster.StatusReleased {
			select {
			case <-session.Lost():
				return
			default:
				h.t.Errorf("%s has lost %s while its session lived: %s", owner, l.key.Text(), rel.Status)
			}
		}
	}
}

// hold uses the lock for a moment, as its only holder. It reports whether the worker still has it.
func (h *handOffs) hold(l *contended, res *lockcluster.Result, session *client.Session, owner string) bool {
	select {
	case <-session.Lost():
		return false
	default:
	}
	if !l.holder.CompareAndSwap(nil, &owner) {
		if other := l.holder.Load(); other != nil {
			h.t.Errorf("%s got %s while %s has it", owner, l.key.Text(), *other)
		}
		return false
	}
	if before := l.token.Swap(res.Token.Counter); before >= res.Token.Counter {
		h.t.Errorf("%s got %s with token %s after one with %d", owner, l.key.Text(), res.Token, before)
	}
	if res.Ticket != 0 {
		h.done.Add(1)
	}
	time.Sleep(time.Millisecond)
	l.holder.Store(nil)
	return true
}
