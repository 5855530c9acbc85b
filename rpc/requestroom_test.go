package rpc_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// slowDisk holds each write until resume is closed.
type slowDisk struct {
	rpc.Node
	entered, resume chan struct{}
}

func (n *slowDisk) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	n.entered <- struct{}{}
	select {
	case <-n.resume:
	case <-ctx.Done():
	}
	return n.Node.Do(ctx, id, req)
}

// A large request that does not fit is refused before it is executed. Small ones are not.
func TestCompleteRequestsCannotExceedTheBudget(t *testing.T) {
	t.Parallel()
	const large, fit = 50_000, 4
	budget := backpressure.NewBudget(fit*large + large/2)
	node := &slowDisk{entered: make(chan struct{}), resume: make(chan struct{})}
	s := rpctest.New(t, 1, func(c *rpc.Config, sys *rpc.System) {
		c.Budget, c.RequestTimeout, node.Node, sys.Node = budget, time.Minute, sys.Node, node
	})
	locks, results := pb.NewLockServiceClient(testutil.DialUnread(t, s.Nodes[0].Server.GRPCAddr())), make(chan error, fit+2)
	put := func(size int, want codes.Code) {
		t.Helper()
		go func() {
			_, err := locks.PutDocument(t.Context(), &pb.PutDocumentRequest{Key: "document", Value: make([]byte, size)})
			results <- err
		}()
		var err error
		select {
		case <-node.entered:
		case err = <-results:
		}
		if status.Code(err) != want {
			t.Fatalf("%d bytes, with %d of the budget in use: got %v, want %s", size, budget.Used(), err, want)
		}
	}
	for range fit {
		put(large, codes.OK)
	}
	put(large, codes.ResourceExhausted)
	put(100, codes.OK)
	close(node.resume)
	for range fit + 1 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	testutil.WaitFor(t, time.Minute, func() bool { return budget.Used() == 0 })
}
