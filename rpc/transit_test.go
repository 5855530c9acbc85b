package rpc_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// A call between nodes that the network delivers after its caller has given up
// changes nothing; the next one is served, also after a restart of the other node.
func TestLateCallBetweenNodes(t *testing.T) {
	s := rpctest.New(t, 1)
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	peers := rpc.NewPeers(nil)
	defer peers.Close()
	proposed := func() int64 { return s.Nodes[0].Proposed.Load() }
	call := func(ctx context.Context) error {
		_, err := peers.Propose(ctx, p.Addr(), [][]byte{[]byte("a")}, time.Time{})
		return err
	}
	for range 2 {
		if err := call(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if n := proposed(); n != 2 {
		t.Fatalf("2 calls were served %d times", n)
	}

	p.Holding.Lock()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := call(ctx); err == nil {
		t.Fatal("a call that did not arrive was answered")
	}
	p.Holding.Unlock()
	testutil.WaitFor(t, 10*time.Second, func() error { return call(t.Context()) })
	if n := proposed(); n != 3 {
		t.Errorf("3 calls counted, of 4; %d were served", n)
	}

	// A caller that still waits calls for others, who may not: the call is not sent again by itself.
	p.Holding.Lock()
	ended := make(chan error, 1)
	go func() { ended <- call(t.Context()) }()
	<-time.After(2 * wire.TransitMax)
	p.Holding.Unlock()
	if err := <-ended; !errors.Is(err, lockcluster.ErrNoLeader) || proposed() != 3 {
		t.Errorf("a call that came late: %v; %d were served", err, proposed())
	}
}

// A call between nodes that arrives after the deadline of a request in it changes nothing, also if
// it was on its way for less than the longest transit time.
func TestCallAfterTheDeadlineOfItsRequest(t *testing.T) {
	s := rpctest.New(t, 1)
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	peers := rpc.NewPeers(nil)
	defer peers.Close()
	batch := [][]byte{[]byte("a")}
	propose := func(until time.Time) error {
		_, err := peers.Propose(t.Context(), p.Addr(), batch, until)
		return err
	}
	for name, call := range map[string]func(deadline time.Time) error{
		"forwarded with others": propose,
		"sent alone": func(deadline time.Time) error {
			// The context does not end: the message that cancels a call may be delayed longer than the call.
			ctx := withDeadlineOnly{t.Context(), deadline}
			_, err := peers.Call(ctx, p.Addr(), pb.NodeService_Propose_FullMethodName, &pb.ProposeRequest{Commands: batch}, &pb.ProposeResponse{})
			return err
		},
	} {
		testutil.WaitFor(t, time.Minute, func() error { return propose(time.Now().Add(time.Minute)) })
		before := s.Nodes[0].Proposed.Load()
		p.Holding.Lock()
		deadline, ended := time.Now().Add(wire.TransitMax/5), make(chan error, 1)
		go func() { ended <- call(deadline) }()
		<-time.After(time.Until(deadline) + time.Millisecond)
		p.Holding.Unlock()
		if err := <-ended; err == nil || s.Nodes[0].Proposed.Load() != before {
			t.Errorf("%s: it was served after its deadline: %v", name, err)
		}
	}
}

// withDeadlineOnly is a context that reports a deadline, and does not end by it.
type withDeadlineOnly struct {
	context.Context
	at time.Time
}

func (c withDeadlineOnly) Deadline() (time.Time, bool) { return c.at, true }

// Behind one address there may be several nodes. A call that names another node's clock is carried out, and told this one's.
func TestCallByTheClockOfAnotherNode(t *testing.T) {
	s := rpctest.New(t, 1)
	locks := pb.NewLockServiceClient(connect(t, s.Nodes[0]))
	other := wire.NewClock()
	for name, ctx := range map[string]context.Context{
		"by another clock": other.Limit(t.Context(), time.Now().Add(time.Minute)), "by none": t.Context(),
	} {
		var trailer metadata.MD
		_, err := locks.DeleteDocument(ctx, &pb.DeleteDocumentRequest{Namespace: "default", Key: "k"}, grpc.Trailer(&trailer))
		if err != nil || len(trailer.Get(wire.ClockHeader)) != 1 {
			t.Errorf("%s: %v, %v", name, err, trailer)
		}
	}
}
