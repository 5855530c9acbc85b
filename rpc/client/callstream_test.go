package client_test

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// The client keeps the same promises when every request is a call of its own: all tests of
// the package pass so, too.
func TestOverUnaryCalls(t *testing.T) {
	testutil.Long(t)
	if os.Getenv(rpctest.UnaryEnv) != "" {
		t.Skip("this is the run over unary calls")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=5m", "-test.skip=Session")
	cmd.Env = append(os.Environ(), rpctest.UnaryEnv+"=1")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS: TestReplyLostAfterCommit") {
		t.Fatalf("%v\n%s", err, out)
	}
}

// acquireMany has callers take locks of their own through c, each of them once, while
// meanwhile runs. Each must be granted.
func acquireMany(t *testing.T, c *client.Client, callers, each int, meanwhile func(done func() int)) {
	t.Helper()
	var wg sync.WaitGroup
	var count atomic.Int64
	for caller := range callers {
		wg.Go(func() {
			for i := range each {
				res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1000*caller + i), Owner: rpctest.Owner(caller + 1)})
				if err != nil || res.Status != lockcluster.StatusGranted {
					t.Errorf("caller %d, lock %d: %v, %v", caller, i, res.Status, err)
					return
				}
				count.Add(1)
			}
		})
	}
	meanwhile(func() int { return int(count.Load()) })
	wg.Wait()
}

// When the stream breaks in the middle of many requests, each of them still takes effect
// once, and its caller is told so.
func TestSessionBreaks(t *testing.T) {
	s := rpctest.New(t, 1)
	s.HideLeader()
	rnd := testutil.Rand(t)
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{p.Addr()}, Timeout: time.Minute})
	const callers, each = 32, 100
	acquireMany(t, c, callers, each, func(done func() int) {
		for at := 0; at < callers*each*9/10; at += callers * each / 10 {
			testutil.WaitFor(t, time.Minute, func() bool { return done() >= at || t.Failed() })
			p.LoseAfter(rnd.Int64N(5))
		}
	})
	repeats := len(s.Decided) - callers*each
	t.Logf("%d requests were sent again after they had been decided", repeats)
	if repeats <= 0 {
		t.Fatal("no answer was lost: the test shows nothing")
	}
}

// A node that stops answers what it has read. The client sends the other requests to the
// next node, and none is decided a second time.
func TestSessionEndsWithItsNode(t *testing.T) {
	s := rpctest.New(t, 2)
	s.HideLeader()
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: time.Minute})
	const callers, each = 32, 100
	acquireMany(t, c, callers, each, func(done func() int) {
		testutil.WaitFor(t, time.Minute, func() bool { return done() >= callers*each/2 || t.Failed() })
		for _, n := range s.Nodes {
			if n.Server.GRPCAddr() != c.LeaderAddr() {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			if err := n.Server.Close(ctx); err != nil {
				t.Errorf("close the node: %v", err)
			}
			return
		}
		t.Error("no node is in use")
	})
	if n := len(s.Decided); n != callers*each {
		t.Errorf("%d requests were decided, want %d", n, callers*each)
	}
}

// A caller that gives up disturbs no other one of its session.
func TestSessionCallerGivesUp(t *testing.T) {
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), TryTimeout: 20 * time.Second})
	release := s.Block()
	var wg sync.WaitGroup
	for i := range 40 {
		wg.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if i%2 == 0 {
				time.AfterFunc(time.Duration(i)*5*time.Millisecond, cancel)
			}
			res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(i), Owner: rpctest.Owner(1)})
			switch {
			case i%2 == 0 && !errors.Is(err, context.Canceled):
				t.Errorf("cancelled caller %d: %v, %v", i, res.Status, err)
			case i%2 == 1 && (err != nil || res.Status != lockcluster.StatusGranted):
				t.Errorf("caller %d: %v, %v", i, res.Status, err)
			}
		})
	}
	time.AfterFunc(500*time.Millisecond, release)
	wg.Wait()
}

// olderNode serves the unary calls that the test needs, as a node did before there were
// sessions.
type olderNode struct {
	pb.UnimplementedLockServiceServer
	node  pb.LockServiceClient
	calls atomic.Int64
}

func (o *olderNode) Acquire(ctx context.Context, r *pb.AcquireRequest) (*pb.AcquireResponse, error) {
	o.calls.Add(1)
	return o.node.Acquire(ctx, r)
}

func (o *olderNode) Get(ctx context.Context, r *pb.GetRequest) (*pb.GetResponse, error) {
	o.calls.Add(1)
	return o.node.Get(ctx, r)
}

// A node that does not know sessions is asked by unary calls, each request once.
func TestSessionUnknownToNode(t *testing.T) {
	s := rpctest.New(t, 1)
	s.HideLeader()
	cc, err := grpc.NewClient("passthrough:///"+s.Endpoints()[0], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	older := &olderNode{node: pb.NewLockServiceClient(cc)}
	desc := pb.LockService_ServiceDesc
	desc.Streams = nil
	server := grpc.NewServer()
	server.RegisterService(&desc, older)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	defer server.Stop()

	c := rpctest.Dial(t, client.Config{Endpoints: []string{l.Addr().String()}})
	acquireMany(t, c, 8, 10, func(func() int) {})
	if lock, _, err := c.GetLock(t.Context(), "default", rpctest.Key(0).Text()); err != nil || lock == nil {
		t.Errorf("read: %v, %v", lock, err)
	}
	if n := older.calls.Load(); n != 81 || len(s.Decided) != 80 {
		t.Errorf("%d calls, %d requests decided, want 81 and 80", n, len(s.Decided))
	}
}

// A request that is too large for a session is a call of its own.
func TestSessionLargeRequest(t *testing.T) {
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	value := []byte(`"` + strings.Repeat("x", 3<<20) + `"`)
	res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: "default", Key: "large", Value: value})
	if err != nil || res.Status != lockcluster.StatusStored {
		t.Fatalf("put: %v, %v", res.Status, err)
	}
	if doc, _, err := c.GetDocument(t.Context(), "default", "large"); err != nil || len(doc.Value) != len(value) {
		t.Fatalf("get: %v", err)
	}
}

// While the link to a node stands still, callers give up in their own time, also when more
// was sent than may be on its way.
func TestSessionOverStuckLink(t *testing.T) {
	s := rpctest.New(t, 1)
	s.HideLeader()
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{p.Addr()}})
	if _, _, err := c.GetLock(t.Context(), "default", "acme/app/./default/"); err != nil {
		t.Fatal(err)
	}
	p.Holding.Lock()
	defer p.Holding.Unlock()
	value := []byte(`"` + strings.Repeat("x", 60_000) + `"`)
	for i := range 30 {
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		_, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: "default", Key: "k", Value: value})
		cancel()
		if took := time.Since(start); !errors.Is(err, context.DeadlineExceeded) || took > 20*time.Second {
			t.Fatalf("call %d over a link that stands still, after %v: %v", i, took, err)
		}
	}
}
