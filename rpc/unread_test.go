package rpc_test

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// The memory that large answers take from the budget is given back, however their
// calls end: read, cancelled or too late at any time, left unread, or with their
// connection. Connections that are read are not closed.
func TestMemoryOfAnswersIsGivenBack(t *testing.T) {
	random := testutil.Rand(t)
	budget := backpressure.NewBudget(1 << 30)
	s := rpctest.New(t, 1, func(c *rpc.Config, _ *rpc.System) { c.Budget, c.StallLimit = budget, 3*time.Second })
	// What is not JSON is not given to clients.
	document := slices.Concat([]byte(`"`), bytes.Repeat([]byte("x"), 1<<20), []byte(`"`))
	s.Decide(lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: "default", Key: "document", Value: document})

	ask := &pb.GetDocumentRequest{Key: "document"}
	var calls sync.WaitGroup
	healthy := testutil.DialUnread(t, s.Nodes[0].Server.GRPCAddr()) // does not connect again
	for range 4 {
		random := rand.New(rand.NewPCG(random.Uint64(), 0)) // a test's
		calls.Go(func() {
			for range 300 {
				after := time.Duration(random.IntN(6000)) * time.Microsecond
				end, limit, want := random.IntN(4), time.Minute, codes.Canceled
				if end == 1 {
					limit = after
				}
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				switch end {
				case 0: // is read
					want = codes.OK
				case 1: // too late
					want = codes.DeadlineExceeded
				case 2: // cancelled
					time.AfterFunc(after, cancel)
				case 3: // unread, then cancelled
					if err := testutil.AskUnread(ctx, healthy, pb.LockService_GetDocument_FullMethodName, ask); err != nil {
						t.Errorf("ask on a connection that is read: %v", err)
					}
					time.Sleep(after)
					cancel()
					continue
				}
				_, err := pb.NewLockServiceClient(healthy).GetDocument(ctx, ask)
				if got := status.Code(err); got != codes.OK && got != want {
					t.Errorf("get a document: %v, want %v", err, want)
				}
				cancel()
			}
		})
	}
	for i := range 12 {
		var opts []grpc.DialOption
		if i%2 == 0 {
			opts = append(opts, grpc.WithStaticStreamWindowSize(1<<30), grpc.WithStaticConnWindowSize(1<<30))
		}
		c := testutil.DialUnread(t, s.Nodes[0].Server.GRPCAddr(), opts...)
		after := time.Duration(random.IntN(50)) * time.Millisecond
		calls.Go(func() {
			ctx, cancel := context.WithCancel(t.Context())
			t.Cleanup(cancel)
			for range 10 {
				if err := testutil.AskUnread(ctx, c, pb.LockService_GetDocument_FullMethodName, ask); err != nil {
					t.Errorf("ask on a new connection: %v", err)
				}
				if i%4 == 0 {
					c.Pause()
				}
			}
			time.Sleep(after)
			switch i % 3 {
			case 0: // stays until the server closes it
			case 1:
				cancel()
			case 2:
				c.Break()
			}
		})
	}
	testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() >= 20<<20 }) // the unread ones are counted
	calls.Wait()
	testutil.WaitFor(t, 20*time.Second, func() bool { return budget.Used() == 0 })
	if _, err := pb.NewLockServiceClient(healthy).GetDocument(t.Context(), ask); err != nil {
		t.Errorf("get a document afterwards: %v", err)
	}
}
