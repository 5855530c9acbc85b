package rpc

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
)

// Grpc queues a unary answer of any size for a client that does not read it, and
// ends the call. Here a call with a large answer lasts until the answer is sent,
// and what it takes from the budget is given back when the call ends.

const (
	// roomTimeout is how long an answer waits for room in the budget.
	roomTimeout = 2500 * time.Millisecond
	// partSize is about how much of an answer grpc frees at a time: what it puts
	// into one HTTP/2 frame.
	partSize = 16 << 10
	// unreadTick is how exact the time limit of an unread answer is.
	unreadTick = 250 * time.Millisecond
)

// boundedServices registers services whose unary answers count against the budget.
type boundedServices struct {
	server *Server
	grpc   *grpc.Server
}

// RegisterService implements [grpc.ServiceRegistrar]. To grpc, a unary method is a
// stream with one message each way.
func (b boundedServices) RegisterService(desc *grpc.ServiceDesc, impl any) {
	bounded := *desc
	bounded.Methods, bounded.Streams = nil, slices.Clone(desc.Streams)
	for _, m := range desc.Methods {
		bounded.Streams = append(bounded.Streams, grpc.StreamDesc{StreamName: m.MethodName, Handler: b.server.unaryHandler(m.Handler)})
	}
	b.grpc.RegisterService(&bounded, impl)
}

func (s *Server) unaryHandler(handler grpc.MethodHandler) grpc.StreamHandler {
	return func(srv any, stream grpc.ServerStream) error {
		room := &answerRoom{Context: stream.Context(), budget: s.cfg.Budget}
		defer func() { s.cfg.Budget.Give(room.taken) }()
		resp, err := handler(srv, room, stream.RecvMsg, s.interceptUnary)
		if err != nil {
			return err
		}
		if room.taken == 0 {
			return stream.SendMsg(resp)
		}
		answer := &largeAnswer{message: resp, conn: connOf(room), sent: make(chan struct{})}
		if err := stream.SendMsg(answer); err != nil {
			return err
		}
		s.waitSent(room, answer)
		return nil
	}
}

// answerRoom is the context of a unary call, with what its answer has taken from
// the budget. It is for the call's own goroutine.
type answerRoom struct {
	context.Context // it is a context
	budget          *backpressure.Budget
	taken           int64
}

type answerRoomKey struct{}

// Value implements [context.Context].
func (r *answerRoom) Value(key any) any {
	if key == (answerRoomKey{}) {
		return r
	}
	return r.Context.Value(key)
}

const noRoom = "large answers that clients have not read take all memory set aside for them"

var (
	errNoRoom = fmt.Errorf("%w: %s", lockcluster.ErrOverloaded, noRoom)
	// errAnswerLost is for calls that may have changed something.
	errAnswerLost = fmt.Errorf("%w: the answer was dropped: %s", lockcluster.ErrOutcomeUnknown, noRoom)
)

// reserve takes room for an answer of n bytes from the budget, unless the call has
// it already. Small answers and those to other nodes need none.
func reserve(ctx context.Context, n int) error {
	if n <= backpressure.Small {
		return nil
	}
	room, ok := ctx.Value(answerRoomKey{}).(*answerRoom)
	if !ok || room.taken >= min(int64(n), room.budget.Size()) {
		return nil
	}
	room.budget.Give(room.taken) // two calls that each wait for more would wait for each other
	room.taken = 0
	wait, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	if room.taken, ok = room.budget.Take(wait, int64(n)); !ok && ctx.Err() == nil {
		return errNoRoom
	}
	return ctx.Err()
}

// reserveFor takes room for the answer to a request that was served.
func reserveFor(ctx context.Context, req, resp any) error {
	m, ok := resp.(proto.Message)
	if !ok {
		return nil
	}
	err := reserve(ctx, proto.Size(m))
	if _, reads := req.(interface{ GetStale() bool }); err != nil && !reads {
		return errAnswerLost
	}
	return err
}

// largeAnswer is a message that shows when it was sent. As a [mem.BufferPool] it is
// told by grpc when a part of it is no longer needed.
type largeAnswer struct {
	message any
	conn    *clientConn
	unsent  atomic.Int64  // parts
	sent    chan struct{} // closed when no part is left
}

// marshal encodes the answer in parts that are freed one by one.
func (a *largeAnswer) marshal() (mem.BufferSlice, error) {
	data, err := proto.Marshal(a.message.(proto.Message))
	if err != nil {
		return nil, err
	}
	a.message = nil
	if len(data) < partSize { // grpc does not say when it frees very small ones
		close(a.sent)
		return mem.BufferSlice{mem.SliceBuffer(data)}, nil
	}
	parts := make(mem.BufferSlice, len(data)/partSize)
	a.unsent.Store(int64(len(parts)))
	for i := range parts {
		part := data[i*len(data)/len(parts) : (i+1)*len(data)/len(parts)]
		parts[i] = mem.NewBuffer(&part, a)
	}
	return parts, nil
}

// Get implements [mem.BufferPool]; nothing asks for it.
func (a *largeAnswer) Get(size int) *[]byte { return wire.ChunkMemory.Get(size) }

// Put implements [mem.BufferPool].
func (a *largeAnswer) Put(*[]byte) {
	a.conn.sent.Add(1)
	if a.unsent.Add(-1) == 0 {
		close(a.sent)
	}
}

// waitSent returns when the answer was sent or dropped. It closes the connection of
// a client that takes no part of any large answer for too long.
func (s *Server) waitSent(ctx context.Context, a *largeAnswer) {
	tick := time.NewTicker(unreadTick)
	defer tick.Stop()
	cancelled := ctx.Done()
	var stall backpressure.Stall
	for stall.Check(time.Now(), a.conn.sent.Load()) <= s.cfg.Budget.StallLimit(s.cfg.StallLimit) {
		select {
		case <-a.sent:
			return
		case <-a.conn.closed:
			return
		case <-cancelled:
			cancelled = nil
		case <-tick.C:
		}
		// Grpc drops the answer to a cancelled call, not always by freeing it, as
		// soon as it does not wait for the connection.
		if cancelled == nil && a.conn.writes.Load()%2 == 0 {
			return
		}
	}
	if a.conn.end() {
		s.metrics.stalled.Inc()
		s.log.Info("client disconnected: it did not read its answer", "addr", a.conn.RemoteAddr().String())
	}
	_ = a.conn.Close() // nobody reads it
}

// clientConn is a connection of the gRPC listener.
type clientConn struct {
	net.Conn
	sent   atomic.Uint64 // parts of large answers
	writes atomic.Uint64 // begun and ended: odd while one waits for the client
	queued atomic.Int64  // bytes of complete requests that wait for the budget
	closed chan struct{}
	once   sync.Once

	fromNode atomic.Bool // a call between nodes was admitted on it
}

// Write implements [net.Conn].
func (c *clientConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	defer c.writes.Add(1)
	return c.Conn.Write(p)
}

// Close implements [net.Conn].
func (c *clientConn) Close() error {
	c.end()
	return c.Conn.Close()
}

// end reports whether the connection was open until now.
func (c *clientConn) end() (first bool) {
	c.once.Do(func() { close(c.closed); first = true })
	return first
}

// RemoteAddr implements [net.Conn]. It is how grpc shows a call's connection.
func (c *clientConn) RemoteAddr() net.Addr { return clientAddr{c.Conn.RemoteAddr(), c} }

type clientAddr struct {
	net.Addr
	conn *clientConn
}

// connOf returns the connection of a call.
func connOf(ctx context.Context) *clientConn {
	p, _ := peer.FromContext(ctx)
	return p.Addr.(clientAddr).conn
}

// clientListener makes a [clientConn] of each connection.
type clientListener struct{ net.Listener }

// Accept implements [net.Listener].
func (l clientListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &clientConn{Conn: conn, closed: make(chan struct{})}, nil
}
