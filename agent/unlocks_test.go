package agent_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// The faults of a [faultyBalancer], which it injects in turn.
const (
	delayRequests = iota // also beyond the agent's timeouts, so that they arrive after their retry
	dropAnswers          // until the connection is closed
	closeConnection
	faultKinds
)

// faultyBalancer is a TCP proxy that gives each connection to the next node.
type faultyBalancer struct {
	addr   string
	faults atomic.Int64

	mu     sync.Mutex // guards what follows
	random *rand.Rand // nil: no faults
}

func startFaultyBalancer(t *testing.T, backends []string) *faultyBalancer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	b := &faultyBalancer{addr: l.Addr().String()}
	go func() {
		for i := 0; ; i++ {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go b.serve(conn, backends[i%len(backends)])
		}
	}()
	return b
}

func (b *faultyBalancer) setRandom(random *rand.Rand) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.random = random
}

// draw returns the fault for the next piece of a request, or -1, and its duration.
func (b *faultyBalancer) draw() (kind int64, d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.random == nil || b.random.IntN(200) > 0 {
		return -1, 0
	}
	return (b.faults.Add(1) - 1) % faultKinds, time.Duration(b.random.IntN(4000)) * time.Millisecond
}

func (b *faultyBalancer) serve(agent net.Conn, backend string) {
	defer agent.Close()
	node, err := net.Dial("tcp", backend)
	if err != nil {
		return
	}
	defer node.Close()
	var deaf atomic.Bool
	go func() {
		for buffer := make([]byte, 32<<10); ; {
			n, err := node.Read(buffer)
			if err != nil {
				_ = agent.Close()
				return
			}
			if !deaf.Load() {
				_, _ = agent.Write(buffer[:n]) // delayed requests still arrive after the agent has hung up
			}
		}
	}()
	for buffer := make([]byte, 32<<10); ; {
		n, err := agent.Read(buffer)
		if err != nil {
			time.Sleep(time.Second) // lets the node execute what has arrived
			return
		}
		kind, d := b.draw()
		switch kind {
		case delayRequests:
			time.Sleep(d)
		case dropAnswers:
			deaf.Store(true)
			time.AfterFunc(d, func() { _ = agent.Close() })
		case closeConnection:
			_ = agent.Close()
		}
		if _, err := node.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// atlantisLock returns the key and value of a lock as Atlantis stores it.
func atlantisLock(repo, dir string, pull int) (key, value string) {
	record, _ := json.Marshal(compat.ProjectLock{ // cannot fail
		Project: compat.Project{RepoFullName: repo, Path: dir}, User: compat.User{Username: "developer"}, Workspace: "default", Time: time.Now(),
		Pull: compat.PullRequest{Num: pull, HeadBranch: "change", BaseBranch: "main", Author: "developer", BaseRepo: compat.Repo{
			FullName: repo, VCSHost: compat.VCSHost{Hostname: "127.0.0.1", Type: compat.VCSGithub},
		}},
	})
	return compat.LockKeyPrefix + repo + "/" + dir + "/default/", string(record)
}

// contender is one Atlantis that takes and releases one lock, each time for a new pull request.
type contender struct {
	t       *testing.T
	redis   *redis.Client
	dir     string
	totals  *unlockTotals
	deleted map[string]bool // by the values that it has tried to store
}

type unlockTotals struct{ pulls, unlocks, unconfirmed atomic.Int64 }

// cycle sends GET, SET, GET, DEL. Without take it only releases what a SET without an answer has stored.
func (c *contender) cycle(take bool) {
	ctx := c.t.Context()
	key, value := atlantisLock("acme/app", c.dir, int(c.totals.pulls.Add(1)))
	held, err := c.redis.Get(ctx, key).Result()
	if errors.Is(err, redis.Nil) && take {
		c.deleted[value] = false
		if c.redis.Set(ctx, key, value, 0).Err() != nil {
			return
		}
		if held, err = c.redis.Get(ctx, key).Result(); held != value && (err == nil || errors.Is(err, redis.Nil)) {
			c.t.Errorf("%s was freed wrongly: it is %q instead of %q", key, held, value)
		}
	}
	switch deleted, ours := c.deleted[held]; {
	case !ours:
		time.Sleep(10 * time.Millisecond)
	case deleted:
		c.t.Errorf("%s was left by its unlock: %s", key, held)
	default:
		c.deleted[held] = true
		if c.redis.Del(ctx, key).Err() != nil { // Atlantis does not repeat it
			c.totals.unconfirmed.Add(1)
		}
		c.totals.unlocks.Add(1)
	}
}

// Two sidecars compete for the same locks through one faulty proxy. LOCKCLUSTER_AGENT_UNLOCKS sets the number of unlocks.
func TestChaosUnlocksThroughFaultyProxy(t *testing.T) {
	testutil.Long(t)
	want := int64(sizeFrom(t, "LOCKCLUSTER_AGENT_UNLOCKS", 500))
	cluster := startSecuredCluster(t)
	proxy := startFaultyBalancer(t, cluster.GRPC())
	var totals unlockTotals
	var contenders []*contender
	for range 2 {
		addr := testutil.FreeAddr(t)
		runInBackground(t, "serving Redis", append([]string{"agent", "--redis-only", "--redis-addr=" + addr, "--endpoints=" + proxy.addr}, cluster.credentials...)...)
		// On a starved machine the default timeout would repeat a SET, and a second grant would look like a lock left.
		pool := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: patience})
		t.Cleanup(func() { _ = pool.Close() })
		for i := range 8 {
			contenders = append(contenders, &contender{t, pool, fmt.Sprint("d", i), &totals, map[string]bool{}})
		}
	}
	proxy.setRandom(testutil.Rand(t))
	var stop atomic.Bool
	var group sync.WaitGroup
	defer group.Wait()
	defer stop.Store(true)
	for _, c := range contenders {
		group.Go(func() {
			for !stop.Load() {
				c.cycle(true)
			}
		})
	}
	for !t.Failed() && (totals.unlocks.Load() < want || proxy.faults.Load() < 2*faultKinds) {
		before := totals.unlocks.Load()
		testutil.WaitFor(t, patience, func() bool { return t.Failed() || totals.unlocks.Load() > before })
	}
	stop.Store(true)
	group.Wait()
	proxy.setRandom(nil)
	testutil.WaitFor(t, patience, func() error {
		for _, c := range contenders {
			c.cycle(false)
		}
		locks, _, err := cluster.client.CollectLocks(t.Context(), client.LockFilter{})
		if len(locks) > 0 && !t.Failed() {
			return fmt.Errorf("%d locks are left, such as %s", len(locks), locks[0].Key.Text())
		}
		return err
	})
	t.Logf("%d unlocks, %d of them answered with an error; %d faults; %s", totals.unlocks.Load(), totals.unconfirmed.Load(), proxy.faults.Load(), loadAverage())
}
