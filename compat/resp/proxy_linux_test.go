package resp

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// proxy ends its clients' TCP connections and opens its own, as HAProxy and Envoy do. So its
// kernel confirms answers that a client never gets.
type proxy struct {
	addr string
	// lossy: the answers of the first connection are dropped.
	lossy atomic.Bool
}

// newProxy passes its first connection on to first, and all others to then. With cut it does not
// pass on that the client has closed the first one.
func newProxy(t *testing.T, first, then *Server, cut bool) *proxy {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(t.Context(), func() { _ = ln.Close() })
	p := &proxy{addr: ln.Addr().String()}
	go func() {
		for to, isFirst := first, true; ; to, isFirst = then, false {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", to.Addr().String())
			if err != nil {
				_ = client.Close()
				return
			}
			context.AfterFunc(t.Context(), func() { _, _ = client.Close(), server.Close() })
			go func() {
				if _, _ = io.Copy(server, client); !isFirst || !cut {
					_ = server.Close()
				}
			}()
			go p.answer(client, server, isFirst)
		}
	}()
	return p
}

func (p *proxy) answer(client, server net.Conn, isFirst bool) {
	for b := make([]byte, 64<<10); ; {
		n, err := server.Read(b)
		if err != nil {
			return
		}
		if !isFirst || !p.lossy.Load() {
			_, _ = client.Write(b[:n])
		}
	}
}

// A proxy has confirmed the answer to a DEL, and has not passed it on. The repeated DEL
// keeps the lock that the next pull request has taken through the same proxy.
func TestRepeatedDelBehindProxy(t *testing.T) {
	testutil.Long(t)
	for name, test := range map[string]struct {
		repeated   int  // node
		cut, plain bool // plain: another client than go-redis
		keys       []string
	}{
		"connection closed":          {},
		"link cut":                   {cut: true},
		"repeated at another node":   {repeated: 1},
		"cut, then at another node":  {repeated: 1, cut: true},
		"another client":             {plain: true},
		"another client and node":    {plain: true, repeated: 1, cut: true},
		"together with another name": {keys: []string{"doc"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes, ctx := twoNodes(t, newSystem(t)), t.Context()
			p := newProxy(t, nodes[0], nodes[test.repeated], test.cut)
			behindProxy := func(o *redis.Options) {
				o.Addr, o.PoolSize, o.ReadTimeout, o.DisableIdentity = p.addr, 1, 3*lateAfter, test.plain
			}
			client, other := newClient(t, nodes[0], behindProxy), newClient(t, nodes[0], behindProxy)
			key, first := testLock("acme/app", "d1", 1)
			_, second := testLock("acme/app", "d1", 2)
			mustSet(t, client, key, first)
			if err := client.Get(ctx, key).Err(); err != nil {
				t.Fatal(err)
			}
			p.lossy.Store(true)
			done := make(chan error, 1)
			go func() { done <- client.Del(ctx, append(test.keys, key)...).Err() }()
			testutil.WaitFor(t, 10*time.Second, func() bool { return other.Exists(ctx, key).Val() == 0 })
			mustSet(t, other, key, second)
			if err := other.Get(ctx, key).Err(); err != nil {
				t.Fatal(err)
			}
			if err := <-done; !redis.HasErrorPrefix(err, "UNKNOWN") {
				t.Errorf("the repeated DEL: %v, want UNKNOWN", err)
			}
			if got, err := other.Get(ctx, key).Result(); got != second {
				t.Fatalf("the repeated DEL has freed the next pull request's lock: %.60q, %v", got, err)
			}
			// The lock can be deleted right after it was read. A busy machine may part the two.
			testutil.WaitFor(t, 10*time.Second, func() bool { return other.Get(ctx, key).Err() == nil && other.Del(ctx, key).Val() == 1 })
		})
	}
}

// A connection that is idle after its DEL, or was closed at once, does not stand in the way of
// the next lock's release.
func TestDelAfterEarlierDelOfIdleConnection(t *testing.T) {
	for name, test := range map[string]struct {
		closed                bool // the connection of the earlier DEL
		takes, reads, deletes int  // connections, from 3 on to the other node; reads < 0: none does
	}{
		"read over the same connection": {takes: 2, reads: 1, deletes: 1},
		"read over another one":         {takes: 2, reads: 2, deletes: 1},
		"at another node":               {takes: 3, reads: 3, deletes: 3},
		"read here, deleted elsewhere":  {takes: 2, reads: 1, deletes: 3},
		"read elsewhere, deleted here":  {takes: 3, reads: 3, deletes: 1},
		"two connections elsewhere":     {takes: 3, reads: 3, deletes: 4},
		"closed, and nothing read":      {closed: true, takes: 2, reads: -1, deletes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// A busy machine may part a DEL from its GET: then all is done again, with new nodes.
			testutil.WaitFor(t, 20*time.Second, func() error {
				nodes := twoNodes(t, newSystem(t))
				conns := []*wire{dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[1]), dialGoRedis(t, nodes[1])}
				key, first := testLock("acme/app", "d1", 1)
				_, second := testLock("acme/app", "d1", 2)
				conns[test.takes].do("set", key, first)
				conns[0].do("del", key)
				earlier := nodes[0].cfg.Readings.deletionOf(t, key).by
				testutil.WaitFor(t, 10*time.Second, earlier.hasAll)
				if test.closed {
					_ = conns[0].conn.Close()
					testutil.WaitFor(t, 10*time.Second, func() bool { return earlier.end.Load() != endNone })
				}
				nodes[0].cfg.Readings.ageDeletions(2 * lateAfter)
				conns[test.takes].do("set", key, second)
				conns[test.deletes].do("ping")
				if test.reads >= 0 {
					conns[test.reads].do("get", key)
				}
				if got := conns[test.deletes].do("del", key); got != ":1" {
					return fmt.Errorf("DEL of the next lock: %s", got)
				}
				return nil
			})
		})
	}
}

// deletionOf returns what is noted of the newest DEL of a key.
func (r *Readings) deletionOf(t *testing.T, key string) seenMark {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, mark := range r.deleted.marks {
		if k.name == nameOf([]byte(key)) {
			return mark
		}
	}
	t.Fatalf("no DEL of %s is noted", key)
	return seenMark{}
}

// ageDeletions makes every DEL that is noted older by d.
func (r *Readings) ageDeletions(d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, mark := range r.deleted.marks {
		mark.at = mark.at.Add(-d)
		r.deleted.marks[k] = mark
	}
}
