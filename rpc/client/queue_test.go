package client_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
)

func switchOn(s *rpctest.System, features ...lockcluster.Feature) {
	for _, f := range features {
		s.Decide(lockcluster.RequestID{}, lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: f.Setting(), Value: "true"}}})
	}
}

func batchOf(key, owner int) lockcluster.AcquireBatch {
	return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{{Key: rpctest.Key(key), Owner: rpctest.Owner(owner)}}}
}

// A caller that waits is told who holds the lock and its place in the queue, and gets the lock in
// the moment in which it is released, also when its node closes meanwhile.
func TestWaitForALock(t *testing.T) {
	s := rpctest.New(t, 3)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	var once sync.Once
	res, err := c.AcquireWait(t.Context(), batchOf(1, 2), 100*time.Millisecond, func(holder *lockcluster.Lock, ticket *lockcluster.Ticket) {
		if holder.Owner != rpctest.Owner(1) || ticket.Position != 1 || ticket.WaitsFor != rpctest.Key(1).Text() {
			t.Errorf("told of holder %+v, ticket %+v", holder, ticket)
		}
		once.Do(func() {
			s.SetLeader(1)
			s.Nodes[0].Close(t)
			time.AfterFunc(200*time.Millisecond, func() {
				s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
			})
		})
	})
	if err != nil || res.Status != lockcluster.StatusGranted || res.Lock.Owner != rpctest.Owner(2) || res.Token.IsZero() {
		t.Fatalf("got %+v, %v", res, err)
	}
}

// Who gives up leaves no request behind, and no lock that it got in the same moment.
func TestGivingUpLeavesNothing(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	for i := range 40 {
		s.Decide(lockcluster.RequestID{}, batchOf(i, 1).Locks[0])
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			time.Sleep(time.Duration(i) * 100 * time.Microsecond)
			cancel()
		})
		wg.Go(func() {
			time.Sleep(2 * time.Millisecond)
			s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(i).Text()})
		})
		res, err := c.AcquireWait(ctx, batchOf(i, 2), 0, nil)
		wg.Wait()
		lock, _, lookErr := c.GetLock(t.Context(), "default", rpctest.Key(i).Text())
		if lookErr != nil {
			t.Fatal(lookErr)
		}
		if got := err == nil && res.Status == lockcluster.StatusGranted; got != (lock != nil) {
			t.Fatalf("try %d: the caller has %v, %v; the lock is %+v", i, res.Status, err, lock)
		}
		if queues, err := c.Queues(t.Context(), "", "", 0); err != nil || len(queues) != 0 {
			t.Fatalf("try %d: queues %+v, %v", i, queues, err)
		}
	}
}

// A lock belongs to its owner, not to the call: a call whose answer is lost does not release what another
// process of the same owner was told meanwhile that it has, and says itself that it has the lock.
func TestLostAnswerReleasesNothing(t *testing.T) {
	key := rpctest.Key(1)
	for name, acquire := range map[string]func(ctx context.Context, c *client.Client) (lockcluster.Result, error){
		"free lock": func(ctx context.Context, c *client.Client) (lockcluster.Result, error) {
			return c.Acquire(ctx, batchOf(1, 7).Locks[0])
		},
		"free lock, waiting if need be": func(ctx context.Context, c *client.Client) (lockcluster.Result, error) {
			return c.AcquireWait(ctx, batchOf(1, 7), 0, nil)
		},
		"held lock": func(ctx context.Context, c *client.Client) (lockcluster.Result, error) {
			return c.AcquireWait(ctx, batchOf(1, 7), 0, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := rpctest.New(t, 1)
			switchOn(s, lockcluster.FeaturePriorities)
			s.HideLeader()
			proxy := rpctest.NewProxy(t, s.Endpoints()[0])
			cut, other := rpctest.Dial(t, client.Config{Endpoints: []string{proxy.Addr()}}), rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
			look := func() *lockcluster.Lock {
				lock, _, err := other.GetLock(t.Context(), "default", key.Text())
				if err != nil {
					t.Fatal(err)
				}
				return lock
			}
			if _, _, err := cut.GetLock(t.Context(), "default", key.Text()); err != nil { // it is connected
				t.Fatal(err)
			}
			if name == "held lock" {
				s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
			} else {
				proxy.Deaf.Store(true)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			type answer struct {
				res lockcluster.Result
				err error
			}
			answered := make(chan answer, 1)
			go func() {
				res, err := acquire(ctx, cut)
				answered <- answer{res, err}
			}()
			if name == "held lock" {
				testutil.WaitFor(t, 10*time.Second, func() bool {
					queues, err := other.Queues(t.Context(), "", "", 0)
					return err == nil && len(queues) == 1
				})
				proxy.Deaf.Store(true)
				s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: key.Text()})
			}
			testutil.WaitFor(t, 10*time.Second, func() bool { l := look(); return l != nil && l.Owner == rpctest.Owner(7) })
			told, err := other.Do(t.Context(), lockcluster.RequestID{}, batchOf(1, 7).Locks[0])
			if err != nil || told.Status != lockcluster.StatusAlreadyHeld {
				t.Fatalf("another process: %+v, %v", told, err)
			}
			proxy.Deaf.Store(false)
			cancel()
			got := <-answered
			if held := look(); held == nil || held.Token != told.Token {
				t.Errorf("the other process has lost its lock: %+v", held)
			}
			if got.err != nil || !got.res.Status.Done() || got.res.Token != told.Token {
				t.Errorf("the call whose answer was lost: %+v, %v", got.res, got.err)
			}
		})
	}
}

// A request that waits at a node that is cut off from the cluster learns at another node that it has its lock.
func TestWaitLeavesANodeThatIsCutOff(t *testing.T) {
	s := rpctest.New(t, 3)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	granted := false
	res, err := c.AcquireWait(ctx, batchOf(1, 2), 100*time.Millisecond, func(_ *lockcluster.Lock, ticket *lockcluster.Ticket) {
		switch {
		case !granted:
			s.Nodes[0].CutOff(time.Minute)
			s.SetLeader(1)
			s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
			granted = true
		case ticket != nil:
			t.Errorf("told that ticket %d waits, which has its lock", ticket.Number)
			cancel()
		}
	})
	if err != nil || res.Status != lockcluster.StatusGranted || ctx.Err() != nil {
		t.Errorf("got %+v, %v; the caller's time: %v", res, err, ctx.Err())
	}
}

// Who comes back after its lock was granted and has ended is not told that it has it.
func TestWaitLearnsThatItsLockHasEnded(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities, lockcluster.FeatureTimeouts)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	proxy := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{proxy.Addr()}, Timeout: 500 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	req, left := batchOf(1, 2), false
	req.Locks[0].Owner, req.Locks[0].TTL = lockcluster.Owner{ID: "ci"}, time.Second
	res, err := c.AcquireWait(ctx, req, 100*time.Millisecond, func(_ *lockcluster.Lock, ticket *lockcluster.Ticket) {
		switch {
		case !left:
			left = true
			proxy.Deaf.Store(true)
		case ticket == nil && proxy.Deaf.Load():
			s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()}) // granted
			s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()}) // and ended
			if got := s.Decide(lockcluster.RequestID{}, batchOf(1, 3).Locks[0]); got.Status != lockcluster.StatusGranted {
				t.Errorf("the next owner: %+v", got)
			}
			proxy.Deaf.Store(false)
		}
	})
	if err != nil || res.Status != lockcluster.StatusExpired {
		t.Errorf("got %+v, %v", res, err)
	}
}

// Who waits at a node that is behind is not told that it has a lock that was released and granted to another since.
func TestWaitAtANodeThatCatchesUp(t *testing.T) {
	s := rpctest.New(t, 2)
	switchOn(s, lockcluster.FeaturePriorities)
	s.HideLeader()
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	waits := batchOf(1, 2)
	waits.Wait, waits.Timeout = true, time.Hour
	number := s.Decide(lockcluster.RequestID{}, waits).Ticket
	behind := s.Nodes[1]
	behind.CutOff(time.Minute)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[1:]})
	var got lockcluster.Result
	var err error
	var wg sync.WaitGroup
	wg.Go(func() { got, _, err = c.Await(t.Context(), "default", number, 0, 0) })
	testutil.WaitFor(t, 10*time.Second, behind.Awaited)
	for range 2 { // the lock before, and the one that was granted then
		s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
	}
	if next := s.Decide(lockcluster.RequestID{}, batchOf(1, 3).Locks[0]); next.Status != lockcluster.StatusGranted {
		t.Errorf("the next owner: %+v", next)
	}
	behind.CatchUp()
	if wg.Wait(); err != nil || got.Status != lockcluster.StatusExpired {
		t.Errorf("got %+v, %v", got, err)
	}
}

// Of a batch that was granted while the caller was away, and has lost one of its locks since, the caller learns which it has.
func TestTicketThatHasLostALock(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities, lockcluster.FeatureBatches)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	both := batchOf(1, 2)
	both.Locks, both.Wait, both.Timeout = append(both.Locks, batchOf(2, 2).Locks[0]), true, time.Hour
	number := s.Decide(lockcluster.RequestID{}, both).Ticket
	for range 2 { // the lock before, and the one that was granted then
		s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
	}
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	got, _, err := c.Ticket(t.Context(), "default", number)
	if err != nil || got.Status != lockcluster.StatusExpired || len(got.Results) != 2 ||
		got.Results[0].Status != lockcluster.StatusExpired || got.Results[1].Status != lockcluster.StatusGranted {
		t.Errorf("got %+v, %v", got, err)
	}
}

// A lock that has ended before the answer arrived was not acquired, though the cluster remembers that it was granted.
func TestAnswerThatComesTooLate(t *testing.T) {
	for name, ttl := range map[string]time.Duration{"its time was over": time.Second, "long lease": time.Hour, "no lease": 0} {
		t.Run(name, func(t *testing.T) {
			s := rpctest.New(t, 1)
			switchOn(s, lockcluster.FeatureTimeouts, lockcluster.FeatureBatches, lockcluster.FeaturePriorities)
			proxy := rpctest.NewProxy(t, s.Endpoints()[0])
			c := rpctest.Dial(t, client.Config{Endpoints: []string{proxy.Addr()}, TryTimeout: 300 * time.Millisecond, Timeout: time.Second})
			req := batchOf(1, 1).Locks[0]
			req.Owner, req.TTL = lockcluster.Owner{ID: "ci"}, ttl
			if _, _, err := c.GetLock(t.Context(), "default", req.Key.Text()); err != nil { // it is connected
				t.Fatal(err)
			}
			proxy.Deaf.Store(true)
			defer time.AfterFunc(1100*time.Millisecond, func() {
				s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: req.Key.Text()}) // as its end does
				proxy.Deaf.Store(false)
			}).Stop()
			stays := batchOf(2, 1).Locks[0]
			stays.Owner = req.Owner
			res, err := c.AcquireWait(t.Context(), lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{req, stays}}, 0, nil)
			if err != nil || res.Status != lockcluster.StatusExpired || len(res.Results) != 2 ||
				res.Results[0].Status != lockcluster.StatusExpired || res.Results[1].Status != lockcluster.StatusGranted {
				t.Errorf("got %+v, %v", res, err)
			}
		})
	}
}

// A caller that waits is told that the cluster does not answer, and waits on.
func TestWaitDuringAnOutage(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 500 * time.Millisecond})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	told := false
	res, err := c.AcquireWait(ctx, batchOf(1, 2), 100*time.Millisecond, func(_ *lockcluster.Lock, ticket *lockcluster.Ticket) {
		if s.SetLeader(-1); ticket == nil {
			told = true
			s.SetLeader(0)
			s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
		}
	})
	if err != nil || res.Status != lockcluster.StatusGranted || !told {
		t.Errorf("got %+v, %v; told of the outage: %v", res, err, told)
	}
}

// A node that has not heard of a ticket yet does not say that there is none.
func TestTicketAtANodeThatIsBehind(t *testing.T) {
	s := rpctest.New(t, 2)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	s.Nodes[1].CutOff(time.Minute)
	waits := batchOf(1, 2)
	waits.Wait, waits.Timeout = true, time.Hour
	number := s.Decide(lockcluster.RequestID{}, waits).Ticket
	for range 5 { // each begins at any of the nodes
		c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), TryTimeout: 200 * time.Millisecond})
		for name, ask := range map[string]func() (lockcluster.Result, *lockcluster.Ticket, error){
			"await": func() (lockcluster.Result, *lockcluster.Ticket, error) {
				return c.Await(t.Context(), "default", number, 0, 100*time.Millisecond)
			},
			"look": func() (lockcluster.Result, *lockcluster.Ticket, error) {
				return c.Ticket(t.Context(), "default", number)
			},
		} {
			if got, ticket, err := ask(); err != nil || got.Status != lockcluster.StatusWaiting || ticket == nil || ticket.Position != 1 {
				t.Fatalf("%s: %+v, %+v, %v", name, got, ticket, err)
			}
		}
	}
}

// However many locks have queues, and however long these are, all are listed.
func TestManyQueues(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities)
	const locks, waiters = 2_001, 150
	wait := func(key, owner int) {
		req := batchOf(key, owner)
		req.Wait, req.Timeout = true, time.Hour
		if res := s.Decide(lockcluster.RequestID{}, req); res.Status != lockcluster.StatusWaiting {
			t.Fatalf("got %+v", res)
		}
	}
	for i := range locks {
		s.Decide(lockcluster.RequestID{}, batchOf(i, 1).Locks[0])
		wait(i, 2)
	}
	for i := 1; i < waiters; i++ {
		wait(0, 2+i)
	}
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	queues, err := c.Queues(t.Context(), "", "", 1<<40)
	if err != nil || len(queues) != locks {
		t.Fatalf("%d queues, %v; want %d", len(queues), err, locks)
	}
	for i, q := range queues {
		if q.Text != rpctest.Key(i).Text() {
			t.Fatalf("queue %d is that of %s", i, q.Text)
		}
	}
	if got := len(queues[0].Tickets); got != waiters {
		t.Errorf("%d of %d tickets", got, waiters)
	}
}

// A wait ends with its client: it does not try on, which nothing could answer.
func TestClosedClientDoesNotWait(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	_, err := c.AcquireWait(ctx, batchOf(1, 2), 100*time.Millisecond, func(*lockcluster.Lock, *lockcluster.Ticket) { _ = c.Close() })
	if !errors.Is(err, lockcluster.ErrClosed) || ctx.Err() != nil {
		t.Errorf("got %v; the caller's time: %v", err, ctx.Err())
	}
}

// A caller of a feature that is off learns which, and how to turn it on.
func TestFeatureDisabled(t *testing.T) {
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	res, err := c.AcquireWait(t.Context(), batchOf(1, 1), 0, nil)
	if want := `feature disabled: priority-queuing: turn it on with "lockcluster cluster feature enable priority-queuing"`; err != nil || res.Status != lockcluster.StatusRefused || res.Text != want {
		t.Errorf("got %+v, %v", res, err)
	}
}

// A watcher sees every event once and in order, through any change of nodes, or is told that it
// has missed some.
func TestEventsGoOnAtAnotherNode(t *testing.T) {
	s := rpctest.New(t, 3)
	switchOn(s, lockcluster.FeatureEvents)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	const locks = 300
	var got []uint64
	begun := make(chan struct{})
	go func() {
		<-begun
		for i := range locks {
			s.Decide(lockcluster.RequestID{}, batchOf(i, 1).Locks[0])
			if i == locks/3 {
				s.Nodes[0].Close(t)
			}
		}
	}()
	s.Decide(lockcluster.RequestID{}, batchOf(locks, 1).Locks[0])
	first := uint64(2)
	close(begun)
	for e, err := range c.Events(ctx, client.EventFilter{After: first - 1}) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Type != lockcluster.EventAcquired || e.Owner != rpctest.Owner(1) {
			t.Fatalf("got %+v", e)
		}
		if got = append(got, e.Index); len(got) == locks+1 {
			break
		}
	}
	for i, index := range got {
		if index != first+uint64(i) {
			t.Fatalf("event %d is of index %d", i, index)
		}
	}
	for range lockcluster.EventsMax {
		s.Decide(lockcluster.RequestID{}, lockcluster.AcquireBatch{Locks: batchOf(1, 1).Locks})
		s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
	}
	var compacted *lockcluster.CompactedError
	errs := slices.Collect(func(yield func(error) bool) {
		for _, err := range c.Events(ctx, client.EventFilter{After: first}) {
			yield(err)
			return
		}
	})
	if !errors.As(errs[0], &compacted) || compacted.Index <= first {
		t.Errorf("got %v", errs)
	}
}

// A watcher whose node is cut off from the cluster goes on at another one, and learns that there is no leader.
func TestEventsLeaveANodeThatIsCutOff(t *testing.T) {
	s := rpctest.New(t, 2, func(c *rpc.Config, _ *rpc.System) { c.ConfirmInterval = 50 * time.Millisecond })
	switchOn(s, lockcluster.FeatureEvents)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: time.Second})
	if _, err := c.Do(t.Context(), lockcluster.RequestID{}, batchOf(1, 1).Locks[0]); err != nil { // it knows the leader
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(30*time.Second, cancel).Stop()
	seen := 0
	for e, err := range c.Events(ctx, client.EventFilter{After: 1}) {
		if seen++; seen == 1 {
			s.Nodes[0].CutOff(time.Millisecond)
			s.SetLeader(1)
			s.Decide(lockcluster.RequestID{}, batchOf(2, 1).Locks[0])
			continue
		}
		if err != nil || e.Text != rpctest.Key(2).Text() {
			t.Errorf("got %+v, %v", e, err)
		}
		break
	}
}

// Without a leader a caller that follows the events is told so, also when a node takes as long as it may to say that.
func TestEventsWithoutALeader(t *testing.T) {
	s := rpctest.New(t, 1, func(c *rpc.Config, _ *rpc.System) { c.ConfirmInterval = 5 * time.Second })
	switchOn(s, lockcluster.FeatureEvents)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: time.Second})
	s.Nodes[0].CutOff(time.Minute)
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(30*time.Second, cancel).Stop()
	for e, err := range c.Events(ctx, client.EventFilter{After: 1}) {
		if !errors.Is(err, lockcluster.ErrNoLeader) || ctx.Err() != nil {
			t.Errorf("%+v, %v; the caller's time: %v", e, err, ctx.Err())
		}
	}
}

// A lease that has ended before the answer to its extension arrived was not extended, though the cluster remembers that it was.
func TestExtensionThatComesTooLate(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeatureTimeouts)
	proxy := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{proxy.Addr()}, TryTimeout: 300 * time.Millisecond})
	req := batchOf(1, 1).Locks[0]
	req.Owner, req.TTL = lockcluster.Owner{ID: "ci"}, time.Hour
	if res, err := c.Acquire(t.Context(), req); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%+v, %v", res, err)
	}
	proxy.Deaf.Store(true)
	defer time.AfterFunc(time.Second, func() {
		s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: req.Key.Text()}) // as its end does
		proxy.Deaf.Store(false)
	}).Stop()
	res, err := c.Extend(t.Context(), lockcluster.Extend{Namespace: "default", Text: req.Key.Text(), Guard: lockcluster.Guard{Owner: &req.Owner}})
	if err != nil || res.Status != lockcluster.StatusNotFound {
		t.Errorf("got %+v, %v", res, err)
	}
}

// nodeWithOneLateAnswer answers one request, late, and refuses all others.
type nodeWithOneLateAnswer struct {
	rpc.Node
	late  time.Duration
	first atomic.Uint64 // the sequence of that request
}

func (n *nodeWithOneLateAnswer) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if n.first.CompareAndSwap(0, id.Sequence); n.first.Load() != id.Sequence {
		return lockcluster.Result{}, lockcluster.ErrDenied
	}
	time.Sleep(n.late)
	return n.Node.Do(ctx, id, req)
}

// A refusal of the second extension does not say that nothing was done: the first has changed the lock.
func TestRefusalAfterALateExtension(t *testing.T) {
	node := &nodeWithOneLateAnswer{late: time.Second}
	s := rpctest.New(t, 1, func(_ *rpc.Config, sys *rpc.System) { node.Node, sys.Node = sys.Node, node })
	switchOn(s, lockcluster.FeatureTimeouts)
	req := batchOf(1, 1).Locks[0]
	req.Owner, req.TTL = lockcluster.Owner{ID: "ci"}, node.late
	s.Decide(lockcluster.RequestID{}, req)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: time.Minute})
	_, err := c.Extend(t.Context(), lockcluster.Extend{Namespace: "default", Text: req.Key.Text(), Guard: lockcluster.Guard{Owner: &req.Owner}})
	if !errors.Is(err, lockcluster.ErrOutcomeUnknown) || errors.Is(err, lockcluster.ErrDenied) {
		t.Errorf("got %v", err)
	}
}

// Who gives up a request that the cluster has forgotten is not told that it got nothing: it may hold the lock.
func TestGivingUpAForgottenTicket(t *testing.T) {
	s := rpctest.New(t, 1)
	s.Quiet = true
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := c.AcquireWait(ctx, batchOf(1, 2), time.Second, func(_ *lockcluster.Lock, ticket *lockcluster.Ticket) {
		if ticket == nil {
			return
		}
		s.Decide(lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: rpctest.Key(1).Text()})
		other := batchOf(1, 3)
		other.Wait, other.Timeout = true, time.Hour
		for range 100_001 { // more than the cluster keeps after their end
			waits := s.Decide(lockcluster.RequestID{}, other)
			s.Decide(lockcluster.RequestID{}, lockcluster.CancelWait{Namespace: "default", Ticket: waits.Ticket})
		}
		cancel()
	})
	if !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}

// nodeWithLostAnswers decides requests, and says of a granted lock that the outcome is unknown.
type nodeWithLostAnswers struct{ rpc.Node }

func (n nodeWithLostAnswers) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	res, err := n.Node.Do(ctx, id, req)
	if res.Status == lockcluster.StatusGranted {
		return lockcluster.Result{}, lockcluster.ErrOutcomeUnknown
	}
	return res, err
}

// A busy client lets the cluster forget an answer early. Its caller then gets no result that
// looks like a refusal: it holds the lock.
func TestAcquireWhoseAnswerIsForgotten(t *testing.T) {
	s := rpctest.New(t, 1, func(_ *rpc.Config, sys *rpc.System) { sys.Node = nodeWithLostAnswers{sys.Node} })
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 10 * time.Minute})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		_, err := c.Acquire(ctx, batchOf(1, 1).Locks[0])
		failed <- err
	}()
	testutil.WaitFor(t, 20*time.Second, func() bool { return s.Count(lockcluster.RequestID{ClientID: c.ID(), Sequence: 1}) > 0 })
	others := func(n int) {
		for range n {
			if _, err := c.Do(t.Context(), lockcluster.RequestID{}, batchOf(1, 2).Locks[0]); err != nil {
				t.Fatal(err)
			}
		}
	}
	others(10_001) // more than a client keeps an id for
	cancel()
	testutil.WaitFor(t, 20*time.Second, func() bool {
		others(1) // acknowledges it
		return len(failed) > 0
	})
	if err := <-failed; !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		t.Errorf("got %v", err)
	}
}

// After a late answer to an extension the lease is extended once more, also when the caller has named the lock's revision:
// most of the first extension may be over.
func TestLateAnswerToAnExtension(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeatureTimeouts)
	proxy := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{proxy.Addr()}, TryTimeout: 300 * time.Millisecond})
	req := batchOf(1, 1).Locks[0]
	req.Owner, req.TTL = lockcluster.Owner{ID: "ci"}, time.Hour
	held, err := c.Acquire(t.Context(), req)
	if err != nil || held.Status != lockcluster.StatusGranted {
		t.Fatalf("%+v, %v", held, err)
	}
	proxy.Deaf.Store(true)
	var first uint64
	defer time.AfterFunc(time.Second, func() {
		for first <= held.Lock.Revision { // until the cluster has extended it
			time.Sleep(time.Millisecond)
			first = s.Decide(lockcluster.RequestID{}, batchOf(1, 2).Locks[0]).Lock.Revision // it is held
		}
		proxy.Deaf.Store(false)
	}).Stop()
	res, err := c.Extend(t.Context(), lockcluster.Extend{Namespace: "default", Text: req.Key.Text(), Guard: lockcluster.Guard{Revision: held.Lock.Revision}})
	if err != nil || res.Status != lockcluster.StatusRenewed || res.Token != held.Token || first <= held.Lock.Revision || res.Lock.Revision <= first {
		t.Errorf("got %+v, %v; the lock had revision %d, then %d", res, err, held.Lock.Revision, first)
	}
}

// A wait that ends with the caller's deadline has timed out: the cluster is not away, and nothing waits any more.
func TestWaitUntilTheDeadline(t *testing.T) {
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeaturePriorities)
	s.Decide(lockcluster.RequestID{}, batchOf(1, 1).Locks[0])
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	res, err := c.AcquireWait(ctx, batchOf(1, 2), 0, nil)
	if err != nil || res.Status != lockcluster.StatusTimedOut {
		t.Errorf("got %+v, %v", res, err)
	}
	if now, _, err := c.Ticket(t.Context(), "default", res.Ticket); err != nil || now.Status == lockcluster.StatusWaiting {
		t.Errorf("the ticket: %+v, %v", now, err)
	}
}
