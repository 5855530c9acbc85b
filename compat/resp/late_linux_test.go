package resp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	promtest "github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A write that its client has given up is not carried out when the network
// delivers it at last: neither a DEL, which would free the next pull request's
// lock, nor a SET, which would take a lock for nobody, nor a script.
func TestLateWrite(t *testing.T) {
	// What the client sends while its link is cut. K is the lock, V its value.
	writes := map[string]func(key, value string) []any{
		"DEL":  func(key, _ string) []any { return []any{"del", key} },
		"SET":  func(key, value string) []any { return []any{"set", key, value} },
		"EVAL": func(key, _ string) []any { return []any{"eval", unlockIfOwnedByPull, 1, key, 1} },
		// As a transaction, in one piece.
		"EXEC": func(key, _ string) []any { return []any{"multi", "del", key} },
	}
	clients := map[string]func(*testing.T, *Server) lateClient{
		"go-redis, pool of 1":  func(t *testing.T, s *Server) lateClient { return newLateRedis(t, s, 1) },
		"go-redis, pool of 10": func(t *testing.T, s *Server) lateClient { return newLateRedis(t, s, 10) },
		"plain socket":         newLateSocket,
	}
	for clientName, open := range clients {
		for writeName, write := range writes {
			t.Run(clientName+"/"+writeName, func(t *testing.T) {
				t.Parallel()
				testLateWrite(t, open, write)
			})
		}
	}
}

func testLateWrite(t *testing.T, open func(*testing.T, *Server) lateClient, write func(key, value string) []any) {
	s := mustOpen(t, newSystem(t))
	ctx := t.Context()
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	client := open(t, s)
	words := write(key, first)
	takes := words[0] == "set"
	if !takes {
		client.do("set", key, first)
	}
	client.do("get", key)

	l := newLink(t)
	late := l.cutRequests(s)
	client.do(words...) // given up, and repeated over a new connection if the client does that
	other := newClient(t, s)
	if err := other.Del(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	want := ""
	if !takes {
		want = second
		if err := other.Set(ctx, key, second, 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	client.close()
	l.mend()
	// The late write has been checked when its connection is over.
	testutil.WaitFor(t, 30*time.Second, func() error {
		return late.over()
	})
	if got, err := other.Get(ctx, key).Result(); got != want {
		t.Errorf("the late write was carried out: the lock is held by %.60q, %v", got, err)
	}
}

// The link is cut before the last packet of a handshake, so the server sees the connection open when the link
// is back. The write that comes with it is late all the same. A client that still waits is served.
func TestLateWriteOfLateHandshake(t *testing.T) {
	for name, gone := range map[string]bool{"gone": true, "waiting": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := mustOpen(t, newSystem(t))
			other, ctx := newClient(t, s), t.Context()
			key, value := testLock("acme/app", "d1", 1)
			if err := other.Ping(ctx).Err(); err != nil {
				t.Fatal(err)
			}
			l := newLink(t)
			l.cutHandshakes(s)
			client := newLateSocket(t, s)
			defer client.close()
			client.do("set", key, value) // not answered in time
			want := value
			if gone {
				client.close()
				want = ""
			}
			l.mend()
			testutil.WaitFor(t, 30*time.Second, func() bool {
				return promtest.ToFloat64(s.metrics.lateWrites) > 0 || other.Exists(ctx, key).Val() == 1
			})
			if got, err := other.Get(ctx, key).Result(); got != want {
				t.Errorf("the lock is held by %.60q, %v, want %.60q", got, err, want)
			}
		})
	}
}

// lateClient sends commands, and gives up on one that is not answered.
type lateClient interface {
	do(words ...any)
	close()
}

type lateRedis struct {
	t *testing.T
	c *redis.Client
}

func newLateRedis(t *testing.T, s *Server, pool int) lateClient {
	c := newClient(t, s, func(o *redis.Options) {
		o.PoolSize, o.MinIdleConns = pool, pool
		o.ReadTimeout = 1500 * time.Millisecond
	})
	l := &lateRedis{t, c}
	l.do("multi", "ping") // transactions have a pool of their own, whose connections are to be there
	return l
}

func (l *lateRedis) do(words ...any) {
	var err error
	if words[0] == "multi" {
		_, err = l.c.TxPipelined(l.t.Context(), func(p redis.Pipeliner) error { return p.Do(l.t.Context(), words[1:]...).Err() })
	} else {
		err = l.c.Do(l.t.Context(), words...).Err()
	}
	if err != nil && err != redis.Nil {
		l.t.Logf("%s: %v", words[0], err)
	}
}

func (l *lateRedis) close() { _ = l.c.Close() }

type lateSocket struct {
	t *testing.T
	c net.Conn
}

func newLateSocket(t *testing.T, s *Server) lateClient {
	c, err := net.Dial("tcp", s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return &lateSocket{t, c}
}

func (l *lateSocket) do(words ...any) {
	var texts []string
	for _, w := range words {
		texts = append(texts, fmt.Sprint(w))
	}
	command := frame(texts...)
	if words[0] == "multi" {
		command = frame("multi") + frame(texts[1:]...) + frame("exec")
	}
	if _, err := l.c.Write([]byte(command)); err != nil {
		l.t.Fatal(err)
	}
	_ = l.c.SetReadDeadline(time.Now().Add(1500 * time.Millisecond))
	answer := make([]byte, 64<<10)
	_, _ = l.c.Read(answer)
}

func (l *lateSocket) close() { _ = l.c.Close() }

// A pipeline that takes several reads is as late as its beginning: if its client has gone, none of its writes is carried
// out; if it waits, all are, once.
func TestLongPipelineAfterSilence(t *testing.T) {
	testutil.Long(t)
	s := mustOpen(t, newSystem(t))
	silence := func() { time.Sleep(lateAfter + 200*time.Millisecond) }
	begins := map[string][]string{"a read": {"get", "a"}, "a write": {"set", "a", "b"}, "a transaction": {"multi"}}
	for _, client := range []string{"go-redis", "plain"} {
		for first, words := range begins {
			for _, reads := range []int{0, 200} {
				t.Run(fmt.Sprintf("gone, %s, %s and %d reads", client, first, reads), func(t *testing.T) {
					t.Parallel()
					conn, err := net.Dial("tcp", s.Addr().String())
					if err != nil {
						t.Fatal(err)
					}
					defer conn.Close()
					ask := func(text string) {
						if _, err := conn.Write([]byte(text)); err != nil {
							t.Fatal(err)
						}
						if _, err := conn.Read(make([]byte, 1024)); err != nil {
							t.Fatal(err)
						}
					}
					ask(frame("client", "setinfo", "lib-name", client))
					silence()
					key := strings.ReplaceAll(t.Name(), " ", "")
					pipeline := frame(words...) + strings.Repeat(frame("get", strings.Repeat("k", 50)), reads) + frame("set", key, "late")
					if first == "a transaction" {
						pipeline += frame("exec")
					}
					if _, err := conn.Write([]byte(pipeline)); err != nil {
						t.Fatal(err)
					}
					if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
						t.Fatal(err)
					}
					_, _ = io.Copy(io.Discard, conn) // until the server is done with it
					if got, err := newClient(t, s).Get(t.Context(), key).Result(); err != redis.Nil {
						t.Errorf("the late SET was carried out: %q, %v", got, err)
					}
				})
			}
		}
	}
	for _, writes := range []int{3, 200} {
		t.Run(fmt.Sprintf("waiting, %d writes", writes), func(t *testing.T) {
			t.Parallel()
			c := newClient(t, s, func(o *redis.Options) { o.PoolSize = 1 })
			if err := c.Ping(t.Context()).Err(); err != nil {
				t.Fatal(err)
			}
			silence()
			var first *redis.BoolCmd
			if _, err := c.Pipelined(t.Context(), func(p redis.Pipeliner) error {
				for i := range writes {
					p.Set(t.Context(), fmt.Sprintf("a-key-of-some-length-%d", i), "v", 0)
				}
				first = p.SetNX(t.Context(), fmt.Sprintf("free%d", writes), "v", 0)
				return nil
			}); err != nil || !first.Val() {
				t.Errorf("SET NX of a free key: %v, %v", first.Val(), err)
			}
		})
	}
}

// A DEL whose answer is lost is sent again by its client. It then means the lock that
// it has deleted, not that of the pull request which has taken it since, though the
// same client has read that one meanwhile. One of the two may go through another node.
func TestRepeatedDel(t *testing.T) {
	for name, test := range map[string]repeatedDel{
		"one node":                  {},
		"next lock at another node": {next: 1},
		"repeated at another node":  {repeated: 1},
		"both at another node":      {repeated: 1, next: 1},
		"lock of a snapshot":        {repeated: 1, next: 1, unseen: true},
		"legacy system":             {repeated: 1, next: 1, legacy: true},
		"none deleted in between":   {repeated: 1, next: 1, absent: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test.run(t)
		})
	}
}

// Only a lock that had another grant lately can be meant by a repeated DEL: for the first grant of a lock
// nobody is asked, which would cost a call to every other node.
func TestDelOfANewLockAsksNobody(t *testing.T) {
	sys := newSystem(t)
	nodes := twoNodes(t, sys)
	r := nodes[0].cfg.Readings
	r.start = r.start.Add(-time.Hour) // grants at its start may have been missed
	asked := 0
	ask := nodes[0].cfg.OtherReadings
	nodes[0].cfg.OtherReadings = func(ctx context.Context, host, namespace, key string) ([]compat.Reading, bool) {
		asked++
		return ask(ctx, host, namespace, key)
	}
	here, there := dialWire(t, nodes[0].Addr().String()), dialWire(t, nodes[1].Addr().String())
	take := func(w *wire, path string) (key string) {
		key, value := testLock("acme/app", path, 1)
		w.do("set", key, value)
		return key
	}
	here.do("del", take(here, "d0")) // from now on the node knows that it is told of releases
	asked = 0
	if key := take(here, "d1"); here.do("del", key) != ":1" || asked > 0 {
		t.Errorf("for a new lock %d nodes were asked", asked)
	}
	there.do("del", take(there, "d2"))
	if key := take(here, "d2"); here.do("del", key) != ":1" || asked != 1 {
		t.Errorf("for a lock that was deleted elsewhere %d nodes were asked, want 1", asked)
	}
}

type repeatedDel struct {
	repeated, next int  // nodes; the first DEL goes to 0
	unseen         bool // the nodes were not told of the first lock's grant
	legacy         bool // a legacy system decides, and only node 0 is told of grants
	absent         bool // before the next lock is taken, a DEL of several keys does not find one
}

// twoNodes returns two servers over one state, which ask each other for readings.
func twoNodes(t *testing.T, sys *memorySystem) (nodes []*Server) {
	readings := []*Readings{NewReadings(), NewReadings()}
	sys.granted = func(ns string, n name) {
		for _, r := range readings {
			r.NoteGrant(ns, n.text())
		}
	}
	sys.freed = func(ns string, kind lockcluster.RecordKind, key string) {
		for _, r := range readings {
			r.NoteRelease(ns, name{kind, key}.text())
		}
	}
	sys.applied = func(index uint64) {
		for _, r := range readings {
			r.NoteApplied(index)
		}
	}
	for i := range readings {
		nodes = append(nodes, mustOpen(t, sys, func(c *Config) {
			c.Readings = readings[i]
			c.OtherReadings = func(_ context.Context, host, namespace, key string) ([]compat.Reading, bool) {
				found, ok := readings[1-i].Ask(host, namespace, key)
				return []compat.Reading{found}, ok
			}
		}))
	}
	return nodes
}

// dialGoRedis opens one connection of a go-redis client.
func dialGoRedis(t *testing.T, s *Server) *wire {
	t.Helper()
	w := dialWire(t, s.Addr().String())
	w.do("client", "setinfo", "lib-name", "go-redis")
	return w
}

// behind is a system whose node learns of changes when it reads, not when the leader has answered.
type behind struct {
	*memorySystem
	mu     sync.Mutex // guards missed
	missed []func()
}

func (s *behind) Read(ctx context.Context, f func(r state.Reader, index uint64)) error {
	s.catchUp()
	return s.memorySystem.Read(ctx, f)
}

func (s *behind) View(ctx context.Context) (*state.View, error) {
	s.catchUp()
	return s.memorySystem.View(ctx)
}

func (s *behind) catchUp() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, note := range s.missed {
		note()
	}
	s.missed = nil
}

func (s *behind) miss(note func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.missed = append(s.missed, note)
}

// setBehind has a node of [twoNodes] learn of changes late. The other one is the leader.
func setBehind(node, leader *Server, sys *memorySystem) {
	late := &behind{memorySystem: sys}
	node.sys = late
	here, there := leader.cfg.Readings, node.cfg.Readings
	sys.granted = func(ns string, n name) {
		here.NoteGrant(ns, n.text())
		late.miss(func() { there.NoteGrant(ns, n.text()) })
	}
	sys.freed = func(ns string, kind lockcluster.RecordKind, key string) {
		n := name{kind, key}
		here.NoteRelease(ns, n.text())
		late.miss(func() { there.NoteRelease(ns, n.text()) })
	}
	sys.applied = func(index uint64) {
		here.NoteApplied(index)
		late.miss(func() { there.NoteApplied(index) })
	}
}

// A DEL was carried out, and its answer was lost. The next pull request takes the lock through another node, which is behind
// the leader when the DEL is repeated there: it must not take that for a DEL of the new lock.
func TestRepeatedDelAtNodeThatIsBehind(t *testing.T) {
	for name, old := range map[string]bool{"old lock": true, "young lock": false} {
		for _, take := range []string{"set", "exec"} {
			t.Run(name+", "+take, func(t *testing.T) {
				sys := newSystem(t)
				nodes := twoNodes(t, sys)
				nodes[0].sys = &lostOutcome{memorySystem: sys, after: func() {}, errors: []error{lockcluster.ErrOutcomeUnknown}}
				setBehind(nodes[1], nodes[0], sys)
				there := nodes[1].cfg.Readings
				there.NoteRelease(lockcluster.DefaultNamespace, "pr/other") // so that it is known to be told of releases
				there.start = there.start.Add(-time.Hour)
				var conns []*wire
				for _, n := range nodes {
					conns = append(conns, dialGoRedis(t, n))
				}
				key, first := testLock("acme/app", "d1", 1)
				_, second := testLock("acme/app", "d1", 2)
				conns[0].do("set", key, first)
				conns[1].do("get", key)
				if old {
					there.start = there.start.Add(-time.Hour)
				}
				if got := conns[0].do("del", key); !isRepeated(strings.TrimPrefix(got, "-")) {
					t.Fatalf("DEL: %s, want an error after which go-redis repeats it", got)
				}
				if take == "exec" {
					conns[1].do("multi")
				}
				conns[1].do("set", key, second)
				if take == "exec" {
					conns[1].do("exec")
				}
				if got := conns[1].do("del", key); got != "-"+textKept {
					t.Errorf("the repeated DEL: %s, want %s", got, textKept)
				}
				if got := conns[1].do("get", key); got != fmt.Sprintf("%q", second) {
					t.Errorf("the repeated DEL has freed the next pull request's lock: %s", got)
				}
			})
		}
	}
}

// A node waits for the repetition of a DEL that another node has carried out. It takes the DEL of the next lock for that, and
// keeps the lock. Only a client that has not read this lock is told that there was none.
func TestDelTakenForRepetition(t *testing.T) {
	for name, read := range map[string]bool{"next lock read at the other node": true, "next lock not read": false} {
		t.Run(name, func(t *testing.T) {
			sys := newSystem(t)
			nodes := twoNodes(t, sys)
			nodes[0].sys = &lostOutcome{memorySystem: sys, after: func() {}, errors: []error{nil, lockcluster.ErrNoLeader}}
			one, two := dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[1])
			other, value := testLock("acme/app", "d0", 1)
			one.do("set", other, value)
			one.do("del", other) // the first one is carried out, the second is not
			key, first := testLock("acme/app", "d1", 1)
			_, second := testLock("acme/app", "d1", 2)
			two.do("set", key, first)
			two.do("get", key)
			two.do("del", other)
			nodes[1].cfg.Readings.start = nodes[1].cfg.Readings.start.Add(-time.Hour) // the lock is old
			if got := one.do("del", key); !isRepeated(strings.TrimPrefix(got, "-")) {
				t.Fatalf("DEL: %s, want an error after which go-redis repeats it", got)
			}
			one = dialGoRedis(t, nodes[0]) // a node without a leader has disconnected it
			if got := two.do("del", key); got != ":1" {
				t.Fatalf("the repeated DEL: %s", got)
			}
			want := ":0"
			if read {
				two.do("set", key, second)
				two.do("get", key)
				want = "-" + textKept
			} else {
				next, err := compat.AcquireFromValue(lockcluster.DefaultNamespace, []byte(second))
				if err != nil {
					t.Fatal(err)
				}
				sys.mustDo(t, next)
			}
			if got := one.do("del", key); got != want {
				t.Errorf("DEL of the next lock: %s, want %s", got, want)
			}
			if got := one.do("get", key); got != fmt.Sprintf("%q", second) {
				t.Errorf("the next lock is %s", got)
			}
			if got := one.do("del", key); got != ":1" {
				t.Errorf("DEL after it was read: %s", got)
			}
		})
	}
}

// A DEL that follows a SET on a node that has applied it costs no read, which the leader would need its followers for.
func TestDelAfterSetReadsNothing(t *testing.T) {
	sys := newSystem(t)
	s := twoNodes(t, sys)[0]
	s.cfg.Readings.start = s.cfg.Readings.start.Add(-time.Hour)
	w := dialGoRedis(t, s)
	take := func(path string) (key string) {
		key, value := testLock("acme/app", path, 1)
		w.do("set", key, value)
		return key
	}
	w.do("del", take("d0")) // from now on the node knows that it is told of releases
	key := take("d1")
	read := false
	note := func() { read = true }
	sys.afterRead.Store(&note)
	if got := w.do("del", key); got != ":1" || read {
		t.Errorf("DEL: %s; it has read: %v", got, read)
	}
}

// A DEL that was carried out before its answer was lost between two nodes is refused when
// the node repeats it: somebody else has the lock by then. A node that may not know of
// that grant keeps the lock, whatever the client has read.
func TestDelOfLockWithUnseenGrant(t *testing.T) {
	for name, m := range map[string]lockcluster.Migration{
		"a legacy system decides":  {Mode: lockcluster.ModeShadow, Namespace: lockcluster.DefaultNamespace},
		"a snapshot was installed": {Mode: lockcluster.ModeEnhanced},
	} {
		t.Run(name, func(t *testing.T) {
			sys, readings := newSystem(t), NewReadings()
			readings.start = readings.start.Add(-2 * RepeatedWithin) // so that grants may be old
			readings.NoteGrant("another", "pr/key")
			s := mustOpen(t, sys, func(c *Config) { c.Readings = readings })
			client, ctx := newClient(t, s), t.Context()
			key, first := testLock("acme/app", "d1", 1)
			_, second := testLock("acme/app", "d1", 2)
			mustSet(t, client, key, first)
			if err := client.Get(ctx, key).Err(); err != nil {
				t.Fatal(err)
			}
			readings.NoteMigration(m)
			next, err := compat.AcquireFromValue(lockcluster.DefaultNamespace, []byte(second))
			if err != nil {
				t.Fatal(err)
			}
			// The first try of the DEL, and the next pull request.
			for _, req := range []lockcluster.Request{lockcluster.Release{Namespace: next.Key.Namespace, Text: next.Key.Text()}, next} {
				if _, err := sys.Do(ctx, lockcluster.RequestID{}, req); err != nil {
					t.Fatal(err)
				}
			}
			if n, err := client.Del(ctx, key).Result(); n != 0 {
				t.Errorf("DEL: %d, %v", n, err)
			}
			if got := client.Get(ctx, key).Val(); got != second {
				t.Errorf("the lock is %.60q", got)
			}
		})
	}
}

// A DEL deletes the lock whose value its client has read, also if that has another token by
// now: a node that does not decide gives tokens of its own to what an Atlantis has stored in
// a legacy store, until it can ask.
func TestDelOfLockWithAnotherToken(t *testing.T) {
	sys := newSystem(t)
	s := mustOpen(t, sys)
	client, ctx := newClient(t, s), t.Context()
	key, value := testLock("acme/app", "d1", 1)
	mustSet(t, client, key, value)
	if err := client.Get(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	lock, err := compat.AcquireFromValue(lockcluster.DefaultNamespace, []byte(value))
	if err != nil {
		t.Fatal(err)
	}
	for _, req := range []lockcluster.Request{lockcluster.Release{Namespace: lock.Key.Namespace, Text: lock.Key.Text()}, lock} {
		if _, err := sys.Do(ctx, lockcluster.RequestID{}, req); err != nil {
			t.Fatal(err)
		}
	}
	if n, err := client.Del(ctx, key).Result(); n != 1 || err != nil {
		t.Errorf("DEL: %d, %v", n, err)
	}
}

// A client whose address has read the present lock through another node, and an older
// one through this one, may mean either: its DEL keeps the lock and says so.
func TestDelAfterReadingElsewhere(t *testing.T) {
	nodes := twoNodes(t, newSystem(t))
	here, there := newClient(t, nodes[0]), newClient(t, nodes[1])
	ctx := t.Context()
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	for _, err := range []error{
		here.Set(ctx, key, first, 0).Err(), here.Get(ctx, key).Err(), there.Del(ctx, key).Err(),
		there.Set(ctx, key, second, 0).Err(), there.Get(ctx, key).Err(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if n, err := here.Del(ctx, key).Result(); err == nil || err.Error() != textKept {
		t.Errorf("DEL: %d, %v, want %s", n, err, textKept)
	}
	if got := here.Get(ctx, key).Val(); got != second {
		t.Errorf("the lock is %.60q", got)
	}
	if n, err := here.Del(ctx, key).Result(); n != 1 || err != nil {
		t.Errorf("DEL after it was read: %d, %v", n, err)
	}
}

// A GET that was answered late does not hide what its client's address has read or made
// meanwhile: the next DEL means that.
func TestLateGetHidesNothing(t *testing.T) {
	for name, held := range map[string]bool{"of a free lock": false, "of the lock before": true} {
		t.Run(name, func(t *testing.T) {
			sys := newSystem(t)
			nodes := twoNodes(t, sys)
			late, here, there := newClient(t, nodes[0]), newClient(t, nodes[0]), newClient(t, nodes[1])
			ctx := t.Context()
			key, first := testLock("acme/app", "d1", 1)
			_, second := testLock("acme/app", "d1", 2)
			mustSet(t, there, key, first)
			release := func() {
				if n, err := there.Del(ctx, key).Result(); n != 1 || err != nil {
					t.Fatalf("DEL: %d, %v", n, err)
				}
			}
			if !held {
				release()
			}
			has, answer, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
			wait := func() { close(has); <-answer }
			if err := late.Ping(ctx).Err(); err != nil {
				t.Fatal(err)
			}
			sys.afterRead.Store(&wait)
			go func() {
				defer close(done)
				late.Get(ctx, key)
			}()
			<-has
			if held {
				release()
			}
			mustSet(t, here, key, second)
			close(answer)
			<-done
			if n, err := here.Del(ctx, key).Result(); n != 1 || err != nil {
				t.Errorf("DEL of the lock that was just set: %d, %v", n, err)
			}
		})
	}
}

// A DEL that was carried out before its node was killed is repeated there after the restart: it leaves the lock
// alone that another client of the address has taken since. What is read first can be deleted.
func TestRepeatedDelAfterRestart(t *testing.T) {
	nodes := twoNodes(t, newSystem(t))
	nodes[0].cfg.Readings.NoteRestart()
	repeats, other := newClient(t, nodes[0]), newClient(t, nodes[1])
	ctx := t.Context()
	key, next := testLock("acme/app", "d1", 2)
	mustSet(t, other, key, next)
	if n, err := repeats.Del(ctx, key).Result(); err == nil || err.Error() != textKept {
		t.Errorf("DEL: %d, %v, want %s", n, err, textKept)
	}
	if got := repeats.Get(ctx, key).Val(); got != next {
		t.Errorf("the lock is %.60q", got)
	}
	if n, err := repeats.Del(ctx, key).Result(); n != 1 || err != nil {
		t.Errorf("DEL after it was read: %d, %v", n, err)
	}
}

// A DEL that could not tell which lock it means, and is repeated because there was no leader, still cannot: it does not
// say that there is no lock.
func TestDelThatMeansNothingIsRepeated(t *testing.T) {
	sys := newSystem(t)
	nodes := twoNodes(t, sys)
	nodes[0].cfg.Readings.NoteRestart()
	repeats, other := newClient(t, nodes[0]), newClient(t, nodes[1])
	key, value := testLock("acme/app", "d1", 1)
	mustSet(t, other, key, value)
	sys.setLeader(false)
	done := make(chan error, 1)
	go func() { done <- repeats.Del(t.Context(), key).Err() }()
	testutil.WaitFor(t, 10*time.Second, func() bool { return promtest.ToFloat64(nodes[0].metrics.byError["CLUSTERDOWN"]) > 0 })
	sys.setLeader(true)
	if err := <-done; err == nil || err.Error() != textKept {
		t.Errorf("DEL: %v, want %s", err, textKept)
	}
	if got := other.Get(t.Context(), key).Val(); got != value {
		t.Errorf("the lock is %.60q", got)
	}
}

// A DEL was carried out, and its repetition cannot learn that: the node that knows has said so, and its answer was lost.
// Then there is no leader, and the client repeats it again, which must not be taken for a new DEL: somebody else has the
// lock by then.
func TestDelRepeatedTwice(t *testing.T) {
	sys := newSystem(t)
	nodes := twoNodes(t, sys)
	ask := nodes[1].cfg.OtherReadings
	lost := false
	nodes[1].cfg.OtherReadings = func(ctx context.Context, host, namespace, key string) ([]compat.Reading, bool) {
		found, all := ask(ctx, host, namespace, key)
		if !lost {
			lost = true
			return []compat.Reading{{}}, false
		}
		return found, all
	}
	var conns []net.Conn
	client := newClient(t, nodes[0], func(o *redis.Options) {
		o.PoolSize, o.ReadTimeout = 1, 1500*time.Millisecond
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if len(conns) > 0 {
				addr = nodes[1].Addr().String()
			}
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			conns = append(conns, c)
			return c, err
		}
	})
	other, ctx := newClient(t, nodes[1]), t.Context()
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	mustSet(t, client, key, first)
	if err := client.Get(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	newLink(t).drop(conns[0])
	done := make(chan error, 1)
	go func() { done <- client.Del(ctx, key).Err() }()
	testutil.WaitFor(t, 10*time.Second, func() bool { return other.Exists(ctx, key).Val() == 0 })
	mustSet(t, other, key, second)
	if err := other.Get(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	sys.setLeader(false)
	testutil.WaitFor(t, 10*time.Second, func() bool { return promtest.ToFloat64(nodes[1].metrics.byError["CLUSTERDOWN"]) > 0 })
	sys.setLeader(true)
	if err := <-done; err == nil || err.Error() != textKept {
		t.Errorf("the repeated DEL: %v, want %s", err, textKept)
	}
	if got, err := other.Get(ctx, key).Result(); got != second {
		t.Errorf("the repeated DEL has freed the next pull request's lock: %.60q, %v", got, err)
	}
}

func (test repeatedDel) run(t *testing.T) {
	sys, ctx := newSystem(t), t.Context()
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	if test.unseen {
		mustSet(t, newClient(t, mustOpen(t, sys)), key, first)
	}
	nodes := twoNodes(t, sys)
	if test.legacy {
		for _, n := range nodes {
			n.cfg.Readings.NoteMigration(lockcluster.Migration{Mode: lockcluster.ModeLegacy, Namespace: lockcluster.DefaultNamespace})
		}
		sys.mu.Lock()
		sys.granted = func(ns string, n name) { nodes[0].cfg.Readings.NoteGrant(ns, n.text()) }
		sys.mu.Unlock()
	}
	var conns []net.Conn
	client := newClient(t, nodes[0], func(o *redis.Options) {
		o.PoolSize, o.ReadTimeout = 1, 1500*time.Millisecond
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if len(conns) > 0 {
				addr = nodes[test.repeated].Addr().String()
			}
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			conns = append(conns, c)
			return c, err
		}
	})
	other := newClient(t, nodes[test.next])
	if !test.unseen {
		mustSet(t, client, key, first)
	}
	if err := client.Get(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	newLink(t).drop(conns[0])
	done := make(chan error, 1)
	go func() { done <- client.Del(ctx, key).Err() }()
	testutil.WaitFor(t, 10*time.Second, func() bool { return other.Exists(ctx, key).Val() == 0 })
	if test.absent {
		mustSet(t, other, "doc", "v")
		if n, err := other.Del(ctx, key, "doc").Result(); n != 1 || err != nil {
			t.Fatalf("%d keys were deleted, %v", n, err)
		}
	}
	if err := other.Set(ctx, key, second, 0).Err(); err != nil {
		t.Fatal(err)
	}
	if err := other.Get(ctx, key).Err(); err != nil {
		t.Fatal(err)
	}
	// An error where the client's address has read the next lock, which it may mean.
	if err := <-done; err != nil && err.Error() != textKept {
		t.Fatal(err)
	}
	if len(conns) != 2 {
		t.Fatalf("the client has used %d connections: it has not repeated the DEL", len(conns))
	}
	if got, err := other.Get(ctx, key).Result(); got != second {
		t.Errorf("the repeated DEL has freed the next pull request's lock: %.60q, %v", got, err)
	}
	// The lock can still be deleted by whoever has read it.
	if err := other.Del(ctx, key).Err(); err != nil || other.Exists(ctx, key).Val() != 0 {
		t.Errorf("the lock cannot be released: %v", err)
	}
}

// A client whose pipeline was answered in part, or not at all, sends all of it again. A DEL in it still means the lock that
// it has deleted. So does a DEL of many keys that is sent again while the first one is under way.
func TestRepeatedPipeline(t *testing.T) {
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	many := []string{"del", key}
	for i := range delKeysMax {
		many = append(many, fmt.Sprintf("pr/acme/app/none%d/default/", i))
	}
	reads := strings.Repeat(frame("get", strings.Repeat("k", 50)), 100) // the pipeline takes several reads
	for name, test := range map[string]struct {
		commands string
		lost     bool // all of it is carried out, and the answers are lost
	}{
		"answers lost":  {frame("del", key) + frame("del", "doc"), true},
		"in one read":   {frame("del", key) + frame("del", "doc"), false},
		"in many reads": {frame("del", key) + reads + frame("del", "doc"), false},
		"of many keys":  {frame(append(many, "doc")...), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sys := &overtaken{memorySystem: newSystem(t)}
			s := mustOpen(t, sys)
			client, other := dialWire(t, s.Addr().String()), dialWire(t, s.Addr().String())
			other.do("set", key, first)
			other.do("set", "doc", "v")
			repeat := func() {
				if err := client.conn.Close(); err != nil {
					t.Error(err)
				}
				if got := other.do("set", key, second); got != "+OK" {
					t.Errorf("the first DEL was not carried out: %s", got)
				}
				answer := dialWire(t, s.Addr().String()).do("del", key)
				if got := other.do("get", key); got != fmt.Sprintf("%q", second) {
					t.Errorf("the repeated DEL was answered %s, and the lock of pull 2 is gone: %s", answer, got)
				}
			}
			var changes atomic.Int32
			done := make(chan struct{})
			sys.before = func() {
				if changes.Add(1) == 2 && !test.lost {
					defer close(done)
					repeat()
				}
			}
			if !test.lost {
				client.raw(test.commands)
				<-done
				return
			}
			newLink(t).drop(client.conn)
			client.raw(test.commands)
			testutil.WaitFor(t, 10*time.Second, func() bool { return other.do("exists", "doc") == ":0" })
			repeat()
		})
	}
}

// A write that waits for a leader, or for its script, is not carried out once its
// client has closed the connection.
func TestWriteOfClosedConnection(t *testing.T) {
	testutil.Long(t)
	sys := newSystem(t)
	s := mustOpen(t, sys)
	other := newClient(t, s)
	ctx := t.Context()
	key, value := testLock("acme/app", "d1", 1)
	for name, words := range map[string][]any{
		"without a leader":                  {"set", key, value},
		"in a transaction without a leader": {"multi", "set", key, value},
		"in a long script":                  {"eval", "local t = redis.call('TIME')[1] repeat until redis.call('TIME')[1] - t >= 3 redis.call('SET', KEYS[1], ARGV[1])", 1, key, value},
	} {
		t.Run(name, func(t *testing.T) {
			sys.setLeader(!strings.HasSuffix(name, "without a leader"))
			client := newLateSocket(t, s)
			client.do(words...)
			var waiting openConns
			waiting.s = s
			s.eachConn(func(c *conn) {
				if c.net.RemoteAddr().String() == client.(*lateSocket).c.LocalAddr().String() {
					waiting.conns = append(waiting.conns, c)
				}
			})
			client.close()
			testutil.WaitFor(t, 10*time.Second, waiting.over)
			sys.setLeader(true)
			if other.Exists(ctx, key).Val() != 0 {
				t.Error("a client that has gone has got the lock")
			}
		})
	}
}

// A write in a pipeline is carried out after a silence, too: go-redis repeats a pipeline only
// if the first of its commands was refused.
func TestPipelineAfterSilence(t *testing.T) {
	s := mustOpen(t, newSystem(t))
	c := newClient(t, s)
	for i := range 2 { // the second time over the connection of the first
		key, value := testLock("acme/app", "d1", 1)
		mustSet(t, c, key, value)
		time.Sleep(lateAfter + 50*time.Millisecond)
		pipe := c.Pipeline()
		pipe.Get(t.Context(), key)
		deleted := pipe.Del(t.Context(), key)
		if _, err := pipe.Exec(t.Context()); err != nil || deleted.Val() != 1 {
			t.Errorf("pipeline %d: %d deleted, %v", i, deleted.Val(), err)
		}
	}
}

// The same for the other ways to delete a lock: by a key in the form before Atlantis
// v0.40.0, and together with another key.
func TestRepeatedDelInOtherForms(t *testing.T) {
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	old := strings.TrimSuffix(key, "/")
	for name, test := range map[string]struct {
		key   string
		words []any
	}{
		"old key":      {old, []any{"del", old}},
		"several keys": {key, []any{"del", key, "pr/acme/app/d9/default/"}},
		"unlink":       {key, []any{"unlink", key}},
		"getdel":       {key, []any{"getdel", key}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := twoNodes(t, newSystem(t))[0]
			var conns []net.Conn
			client := newClient(t, s, func(o *redis.Options) {
				o.PoolSize, o.ReadTimeout = 1, 1500*time.Millisecond
				o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
					c, err := new(net.Dialer).DialContext(ctx, network, addr)
					conns = append(conns, c)
					return c, err
				}
			})
			other, ctx := newClient(t, s), t.Context()
			for _, err := range []error{client.Set(ctx, test.key, first, 0).Err(), client.Get(ctx, test.key).Err()} {
				if err != nil {
					t.Fatal(err)
				}
			}
			newLink(t).drop(conns[0])
			done := make(chan error, 1)
			go func() { done <- client.Do(ctx, test.words...).Err() }()
			testutil.WaitFor(t, 10*time.Second, func() bool { return other.Exists(ctx, test.key).Val() == 0 })
			if err := other.Set(ctx, test.key, second, 0).Err(); err != nil {
				t.Fatal(err)
			}
			if err := other.Get(ctx, test.key).Err(); err != nil {
				t.Fatal(err)
			}
			<-done // whatever it is told
			if got, err := other.Get(ctx, test.key).Result(); len(conns) != 2 || got != second {
				t.Errorf("over %d connections: the repeated deletion has freed the next pull request's lock: %.60q, %v", len(conns), got, err)
			}
		})
	}
}

// A request that has waited does not learn from the next tick of a clock that its client
// has gone, but as soon as it asks: before another try it is told.
func TestRequestKnowsThatItsClientHasGone(t *testing.T) {
	sys := &slowSystem{memorySystem: newSystem(t), begun: make(chan struct{}), goOn: make(chan struct{}), ended: make(chan error, 1)}
	s := mustOpen(t, sys)
	key, value := testLock("acme/app", "d1", 1)
	client := newLateSocket(t, s).(*lateSocket)
	go client.do("set", key, value)
	<-sys.begun
	time.Sleep(2 * clockTick)
	client.close()
	testutil.WaitFor(t, 30*time.Second, func() error {
		var err error
		s.eachConn(func(c *conn) {
			if !closedByClient(c.net) {
				err = errors.New("the connection is open")
			}
		})
		return err
	})
	close(sys.goOn)
	if err := <-sys.ended; err == nil {
		t.Error("the request takes its client to be there")
	}
}

// slowSystem holds up requests, and says whether they were given up then.
type slowSystem struct {
	*memorySystem
	begun, goOn chan struct{}
	ended       chan error
}

func (s *slowSystem) Do(ctx context.Context, _ lockcluster.RequestID, _ lockcluster.Request) (lockcluster.Result, error) {
	close(s.begun)
	<-s.goOn
	s.ended <- ctx.Err()
	return lockcluster.Result{}, lockcluster.ErrNoLeader
}
