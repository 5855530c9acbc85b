package e2e

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

const foreignKeys = 1000

// neighbour is another program on the legacy Redis. It makes each change in database 0, which is
// attached, and in database 1, which shows what database 0 must contain.
type neighbour struct {
	dbs   [2]*redis.Client
	addrs sync.Map // the local addresses of its connections

	mu      sync.Mutex // held during a change and a comparison
	changes int
}

func newNeighbour(t *testing.T, addr string) *neighbour {
	t.Helper()
	n := &neighbour{}
	for db := range n.dbs {
		n.dbs[db] = redis.NewClient(&redis.Options{
			Addr: addr, DB: db, MaxRetries: -1, ReadTimeout: time.Minute,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := new(net.Dialer).DialContext(ctx, network, addr)
				if err == nil {
					n.addrs.Store(c.LocalAddr().String(), true)
				}
				return c, err
			},
		})
		t.Cleanup(func() { _ = n.dbs[db].Close() })
	}
	return n
}

// foreignWrite returns a command that writes key i. Its second word is the key.
func foreignWrite(i, version int) []any {
	key, small := fmt.Sprintf("shop:%d", i), version%5
	if i%7 == 0 {
		key = fmt.Sprintf("shop::cart::%d", i) // the form of a pull status key
	}
	return [][]any{
		{"incr", key},
		{"set", key, fmt.Sprintf("\x00\xff%d", version)},
		{"set", key, version, "ex", 86400},
		{"hset", key, small, version},
		{"rpush", key, version},
		{"sadd", key, version},
		{"zadd", key, version, small},
		{"xadd", key, fmt.Sprintf("%d-1", version), "f", "v"},
		{"pfadd", key, version},
		{"setbit", key, version % 64, version % 2},
	}[i%10]
}

// change writes or deletes some keys.
func (n *neighbour) change(ctx context.Context, keys []int, remove bool) (err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, db := range n.dbs {
		p := db.Pipeline()
		for j, i := range keys {
			command := foreignWrite(i, n.changes+j+1)
			if remove {
				command = []any{"del", command[1]}
			}
			p.Do(ctx, command...)
		}
		_, failed := p.Exec(ctx)
		err = errors.Join(err, failed)
	}
	n.changes += len(keys)
	return err
}

// differences returns the keys whose value, type or expiry differs between the databases.
func (n *neighbour) differences(t *testing.T) (keys []string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	var got [2][]redis.Cmder
	for i, db := range n.dbs {
		p := db.Pipeline()
		for k := range foreignKeys {
			key := fmt.Sprint(foreignWrite(k, 0)[1])
			p.Dump(t.Context(), key)
			p.TTL(t.Context(), key)
		}
		var err error
		if got[i], err = p.Exec(t.Context()); err != nil && !errors.Is(err, redis.Nil) {
			t.Fatal(err)
		}
	}
	for k := range foreignKeys {
		content := func(db int) string {
			return fmt.Sprint(got[db][2*k].(*redis.StringCmd).Val(), got[db][2*k+1].(*redis.DurationCmd).Val() > 0)
		}
		if content(0) != content(1) {
			keys = append(keys, fmt.Sprint(foreignWrite(k, 0)[1]))
		}
	}
	return keys
}

// watch monitors the Redis. stop returns the commands of all other clients and of scripts that named one
// of the neighbour's keys. Only a GET can tell shop::cart::1 from a pull status, so that is allowed.
func (n *neighbour) watch(t *testing.T, addr string) (stop func() (touched []string, seen int)) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	lines := bufio.NewScanner(c)
	lines.Buffer(nil, 64<<20)
	if _, err := c.Write([]byte("MONITOR\r\n")); err != nil || !lines.Scan() || lines.Text() != "+OK" {
		t.Fatalf("MONITOR: %q, %v", lines.Text(), err)
	}
	var touched []string
	seen, complete := 0, make(chan bool, 1)
	go func() {
		defer close(complete)
		format := regexp.MustCompile(`^\S+ \[\d+ (\S+)\] `)
		for lines.Scan() {
			head := format.FindStringSubmatch(lines.Text())
			if head == nil {
				return
			}
			command := lines.Text()[len(head[0]):]
			if command == `"echo" "end"` {
				complete <- true
				return
			}
			if _, own := n.addrs.Load(head[1]); own {
				continue
			}
			seen++
			if strings.Contains(command, `"shop:`) && !strings.HasPrefix(command, `"get" "shop::cart::`) {
				touched = append(touched, command[:min(len(command), 80)])
			}
		}
	}()
	return func() ([]string, int) {
		_ = c.SetReadDeadline(time.Now().Add(time.Minute))
		if err := n.dbs[0].Echo(t.Context(), "end").Err(); err != nil || !<-complete {
			t.Fatalf("the monitor has missed commands: %v", err)
		}
		return touched, seen
	}
}

// Another program changes 1,000 keys of all types in the legacy Redis while the cluster goes through
// every mode, switch and restart. None is touched or copied, and keys written through the cluster survive.
func TestSharedRedis(t *testing.T) {
	testutil.Long(t)
	rnd, ctx := testutil.Rand(t), t.Context()
	r := &legacyCluster{kind: kindRedis, redis: startRedis(t, "127.0.0.1")}
	url := "redis://" + r.redis.addr + "/0"
	n := newNeighbour(t, r.redis.addr)
	if err := n.change(ctx, rnd.Perm(foreignKeys), false); err != nil {
		t.Fatal(err)
	}
	stopWatching := n.watch(t, r.redis.addr)
	stopChanging := n.keepChanging(t, rand.New(rand.NewPCG(rnd.Uint64(), 0)))
	r.Nodes = Start(t, 3, "--legacy-redis", url)
	r.client = r.dial(t, r.GRPC()...)
	through := redis.NewClient(&redis.Options{Addr: r.All[0].RESP})
	defer through.Close()

	written := 0
	check := func(after string) {
		t.Helper()
		if err := n.change(ctx, rnd.Perm(foreignKeys), false); err != nil {
			t.Fatalf("after %s: %v", after, err)
		}
		written++
		testutil.WaitFor(t, time.Minute, func() error { return through.Set(ctx, fmt.Sprintf("ours:%d", written), after, 0).Err() })
		r.waitMirrored(t)
		if keys := n.differences(t); len(keys) > 0 {
			t.Fatalf("after %s: %d foreign keys were changed, the first is %s", after, len(keys), keys[0])
		}
		testutil.WaitFor(t, time.Minute, func() error {
			keys, err := through.Keys(ctx, "*").Result()
			if err == nil && len(keys) != written {
				t.Fatalf("after %s: the cluster has %d keys, want the %d written through it", after, len(keys), written)
			}
			return err
		})
	}
	check("the start")
	for _, command := range []string{
		"mode legacy", "mode shadow", "mode gradual --percentage 50", "switch legacy", "switch enhanced --force", "mode gradual --percentage 50",
		"switch enhanced --force", "mode enhanced", "mode blue-green --authority enhanced --force", "switch legacy",
	} {
		testutil.WaitFor(t, time.Minute, func() error { // a new leader refuses until it has taken over
			_, err := r.Run(ctx, append([]string{"cluster"}, strings.Fields(command)...)...)
			return err
		})
		check(command)
		leader := r.Leader(t)
		leader.Kill()
		leader.Start(t)
		r.WaitServing(t)
		check(command + " and a restart of the leader")
	}
	if _, err := r.Run(ctx, "import", "--from", url, "--dry-run"); err != nil {
		t.Error(err)
	}
	stopChanging()
	touched, seen := stopWatching()
	// An import asks for the expiry and type of the keys that it reads.
	touched = slices.DeleteFunc(touched, regexp.MustCompile(`^"(pttl|type)" "shop::cart::`).MatchString)
	if len(touched) > 0 || seen == 0 {
		t.Fatalf("%d of %d commands named a foreign key: %q", len(touched), seen, touched[:min(len(touched), 5)])
	}
	t.Logf("%d changes of %d foreign keys, %d checks, %d commands of the cluster: none touched", n.changes, foreignKeys, written, seen)
}

// keepChanging writes and deletes random keys until stop is called or the test ends.
func (n *neighbour) keepChanging(t *testing.T, rnd *rand.Rand) (stop func()) {
	t.Helper()
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			if err := n.change(context.WithoutCancel(t.Context()), rnd.Perm(foreignKeys)[:10], rnd.IntN(4) == 0); err != nil {
				t.Errorf("the other program: %v", err)
				return
			}
		}
	})
	stop = sync.OnceFunc(func() {
		close(done)
		wg.Wait()
	})
	t.Cleanup(stop)
	return stop
}

// waitMirrored waits until the leader has brought its mirror up to date, if it has one.
func (r *legacyCluster) waitMirrored(t *testing.T) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		s, err := r.migration(t.Context())
		mirrored := s.Mode != "legacy" && s.Mode != "enhanced"
		if err == nil && mirrored && (!s.Ready || s.MirrorBehind > 0 || s.Legacy.Digest != s.Enhanced.Digest) {
			err = fmt.Errorf("the systems differ: %+v", s)
		}
		return err
	})
}
