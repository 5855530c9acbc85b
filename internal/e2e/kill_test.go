package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

const loadClients = 64

func TestMain(m *testing.M) {
	redis.SetLogger(quiet{}) // servers that do not answer are what these tests are about
	code := m.Run()
	RemoveBinary()
	os.Exit(code)
}

// quiet keeps go-redis from writing beside the tests' own output.
type quiet struct{}

// Printf implements go-redis's logging interface.
func (quiet) Printf(context.Context, string, ...any) {}

// times returns how often a fault shall strike: the environment variable, or
// what a commit's run can afford.
func times(t *testing.T, variable string, otherwise int) int {
	t.Helper()
	s := os.Getenv(variable)
	if s == "" {
		return otherwise
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q: want a number above 0", variable, s)
	}
	return n
}

// pause waits for a random moment: faults must strike at any point of the load.
func pause(rnd *rand.Rand) {
	<-time.After(300*time.Millisecond + time.Duration(rnd.Int64N(int64(time.Second))))
}

// Every acknowledged lock survives the leader's kill -9 at random moments, and
// none is granted twice. LOCKCLUSTER_KILLS says how many kills.
func TestKillLeader(t *testing.T) {
	kills := times(t, "LOCKCLUSTER_KILLS", 3)
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	c := Start(t, 3)
	load := StartLoad(t, c, loadClients, seed)
	var at []time.Duration
	for range kills {
		pause(rnd)
		leader := c.Leader(t)
		at = append(at, time.Since(load.Start))
		leader.Kill()
		pause(rnd)
		leader.Start(t)
		c.WaitServing(t)
	}
	pause(rnd)
	reportGaps(t, "kill -9 of the leader", load, c, at)
}

// Nothing acknowledged is lost when all nodes are killed at once under load.
// LOCKCLUSTER_KILLS_ALL says how often.
func TestKillAll(t *testing.T) {
	kills := times(t, "LOCKCLUSTER_KILLS_ALL", 2)
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	c := Start(t, 3)
	load := StartLoad(t, c, loadClients, seed)
	var at []time.Duration
	for range kills {
		pause(rnd)
		at = append(at, time.Since(load.Start))
		for _, n := range c.All {
			n.Signal(os.Kill)
		}
		for _, n := range c.All {
			n.Kill() // waits until it is gone
		}
		for _, n := range c.All {
			n.Start(t)
		}
		c.WaitServing(t)
	}
	pause(rnd)
	reportGaps(t, "kill -9 of all nodes, restart included", load, c, at)
}

// A planned transfer of leadership loses nothing and is hardly felt.
// LOCKCLUSTER_TRANSFERS says how many.
func TestTransferLeader(t *testing.T) {
	testutil.Long(t)
	transfers := times(t, "LOCKCLUSTER_TRANSFERS", 3)
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	c := Start(t, 3)
	load := StartLoad(t, c, loadClients, seed)
	var at []time.Duration
	for range transfers {
		pause(rnd)
		at = append(at, transferLeader(t, load, c))
	}
	pause(rnd)
	reportGaps(t, "planned transfer", load, c, at)
}

// transferLeader has another node lead, and returns when that began. On a busy
// machine an election of another cause may come between: a transfer that it has
// ended, or undone at once, is asked for again.
func transferLeader(t *testing.T, load *Load, c *Nodes) (began time.Duration) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		before := c.Leader(t).ID
		began = time.Since(load.Start)
		out, err := c.Run(t.Context(), "cluster", "transfer-leader", "-o", "json")
		var told struct {
			Leader string `json:"leader"`
		}
		if err == nil {
			err = json.Unmarshal(out, &told)
		}
		if err == nil && told.Leader == before {
			err = fmt.Errorf("%s leads still", before)
		}
		if now := c.Leader(t).ID; err == nil && now != told.Leader {
			err = fmt.Errorf("%s was told to lead, %s does", told.Leader, now)
		}
		if err != nil {
			t.Log("asked for again:", err)
		}
		return err
	})
	return began
}

// reportGaps audits the history and logs how long writes stood still.
func reportGaps(t *testing.T, what string, load *Load, c *Nodes, at []time.Duration) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() bool {
		_, ok := NextWrite(load.Recorder.Ops(), at[len(at)-1])
		return ok
	})
	ops := load.Audit(t, c)
	var gaps []time.Duration
	for _, moment := range at {
		gap, ok := NextWrite(ops, moment)
		if !ok {
			t.Errorf("no write was acknowledged after the fault at %s", moment)
		}
		gaps = append(gaps, gap)
	}
	t.Logf("%s, %d times: time to the next acknowledged write p50 %s, p90 %s, p99 %s", what, len(at),
		Percentile(gaps, 50).Round(time.Millisecond), Percentile(gaps, 90).Round(time.Millisecond), Percentile(gaps, 99).Round(time.Millisecond))
}

// The answer to a DEL is lost, and so is the node that carried it out. The client sends the DEL again
// when the node is back, and it leaves alone what somebody at the same address has locked since.
func TestDelRepeatedAfterKill(t *testing.T) {
	testutil.Long(t)
	for _, way := range []struct {
		kind      string // of the legacy system that decides
		elsewhere bool   // the DEL is sent again to another node
		together  bool   // to the one at which the lock is taken anew
		there     bool   // the lock is taken anew at the node that was killed
	}{{}, {elsewhere: true}, {there: true}, {kind: kindRedis}, {kind: kindRedis, together: true}} {
		t.Run(fmt.Sprintf("%+v", way), func(t *testing.T) {
			var c *Nodes
			if way.kind == "" {
				c = Start(t, 3)
			} else {
				c = startLegacyCluster(t, way.kind, "").Nodes
			}
			victim := c.Leader(t)
			others := slices.DeleteFunc(slices.Clone(c.All), func(n *Node) bool { return n == victim })
			var answersLost atomic.Bool
			var dials atomic.Int32
			again := make(chan struct{})
			repeats := redis.NewClient(&redis.Options{
				Addr: victim.RESP, PoolSize: 1, ReadTimeout: time.Minute, MaxRetries: 100,
				Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
					if dials.Add(1) > 1 {
						<-again
						switch {
						case way.elsewhere:
							addr = others[1].RESP
						case way.together:
							addr = others[0].RESP
						}
					}
					conn, err := new(net.Dialer).DialContext(ctx, network, addr)
					return losingConn{conn, &answersLost}, err
				},
			})
			defer func() { _ = repeats.Close() }()
			other := redis.NewClient(&redis.Options{Addr: others[0].RESP})
			defer func() { _ = other.Close() }()

			key, first := lockRecord("acme/killed", "d1", 1)
			_, second := lockRecord("acme/killed", "d1", 2)
			if err := errors.Join(repeats.Set(t.Context(), key, first, 0).Err(), repeats.Get(t.Context(), key).Err()); err != nil {
				t.Fatal(err)
			}
			answersLost.Store(true)
			deleted := make(chan error, 1)
			go func() { deleted <- repeats.Del(t.Context(), key).Err() }()
			testutil.WaitFor(t, time.Minute, func() error {
				if err := other.Get(t.Context(), key).Err(); !errors.Is(err, redis.Nil) {
					return fmt.Errorf("the lock is not free yet: %w", err)
				}
				return nil
			})
			victim.Kill()
			restart := func() {
				victim.Start(t)
				c.WaitServing(t)
			}
			if way.there {
				restart()
				other = redis.NewClient(&redis.Options{Addr: victim.RESP})
				defer func() { _ = other.Close() }()
			}
			testutil.WaitFor(t, time.Minute, func() error { return other.Set(t.Context(), key, second, 0).Err() })
			if !way.there {
				restart()
			}
			answersLost.Store(false)
			close(again)
			t.Logf("the DEL was answered with %v", <-deleted)
			// A DEL that comes some time after its GET may be another repetition: it is refused, and works
			// when the lock was read again.
			testutil.WaitFor(t, time.Minute, func() error {
				if got, err := other.Get(t.Context(), key).Result(); err != nil || got != second {
					t.Fatalf("the lock of pull request 2 is %q, %v", got, err)
				}
				n, err := other.Del(t.Context(), key).Result()
				if err == nil && n != 1 {
					t.Fatalf("unlocking pull request 2: %d", n)
				}
				return err
			})
		})
	}
}

// losingConn loses what it is sent while lost is true.
type losingConn struct {
	net.Conn
	lost *atomic.Bool
}

// Read implements [net.Conn].
func (c losingConn) Read(p []byte) (int, error) {
	for {
		n, err := c.Conn.Read(p)
		if err != nil || !c.lost.Load() {
			return n, err
		}
	}
}
