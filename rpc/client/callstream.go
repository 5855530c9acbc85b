package client

import (
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

const (
	// sessionPause is how long the calls to a node are unary after its session broke, and
	// sessionPauseLong after one that never answered: the node is older than sessions, or
	// something between does not let them pass.
	sessionPause     = time.Second
	sessionPauseLong = time.Minute
)

var (
	// errUnary is for a call that has to be unary. Nothing was sent.
	errUnary = errors.New("the call cannot go over a session")
	// errSessionOver fails the calls that a node has not answered when it ended the session.
	errSessionOver = &wire.RemoteError{Text: "the node is stopping", Is: lockcluster.ErrClosed}
)

var sessionCodec = wire.FrameCodec{CodecV2: encoding.GetCodecV2(grpcproto.Name)}

// callStream is the client's end of a LockService.Session, a stream that carries many calls
// at a time. A goroutine sends what waits, another one receives. It is safe for concurrent
// use. ([Session] is something else: it keeps locks.)
type callStream struct {
	endpoint *endpoint
	opened   time.Time
	token    string // authenticates all its calls
	cancel   context.CancelFunc
	wake     chan struct{} // holds one value when there is something to send
	heard    atomic.Bool   // something came from the node
	held     atomic.Int64  // what calls take of the session's room

	sending sync.Mutex // held while a frame is sent

	mu        sync.Mutex                   // guards what follows
	stream    pb.LockService_SessionClient // nil: it is not open yet
	last      uint64                       // id given to a call
	queue     []*sessionCall
	calls     map[uint64]*sessionCall // not answered, those in queue included
	cancelled []uint64
	unsure    uint64 // the last call given up that may not have left yet, 0: none
	err       error  // why it ended; nil: it has not
}

// sessionCall is a call that waits for its answer.
type sessionCall struct {
	message  pb.SessionCall
	deadline time.Time
	sent     bool // guarded by callStream.mu
	done     chan struct{}
	answer   *pb.SessionAnswer // once done is closed; nil: see err
	err      error
}

// sessionOn returns the session with the node, a new one over cc if there is none for the current token.
func (e *endpoint) sessionOn(cc *grpc.ClientConn) *callStream {
	if s := e.session.Load(); s != nil && s.token == e.pool.token() {
		return s
	}
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	current := e.pool.token()
	if s := e.session.Load(); s != nil && s.token == current {
		return s
	} else if s != nil {
		time.AfterFunc(e.pool.cfg.Timeout, s.cancel) // calls that are still open then are retried
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &callStream{endpoint: e, opened: time.Now(), token: current, cancel: cancel, wake: make(chan struct{}, 1), calls: map[uint64]*sessionCall{}}
	e.session.Store(s)
	go s.run(ctx, cc)
	return s
}

// hasSession reports whether calls to the node go over a session at present.
func (e *endpoint) hasSession() bool {
	if e.pool.cfg.Unary || e.unaryUntil.Load() > time.Now().UnixNano() {
		return false
	}
	s := e.session.Load()
	return s == nil || s.held.Load() < wire.SessionRoom*3/4 // others may be about to call
}

func (e *endpoint) pauseSession(d time.Duration) { e.unaryUntil.Store(time.Now().Add(d).UnixNano()) }

// deadlineOnly is a context that says when it ends and does not end by itself: a session
// has its own timers, and a call needs no context for them.
type deadlineOnly struct {
	context.Context // it is a context
	at              time.Time
}

// Deadline implements [context.Context].
func (d deadlineOnly) Deadline() (time.Time, bool) { return d.at, true }

// withDeadlineOnly returns ctx with a deadline after d, or its own if that is sooner.
func withDeadlineOnly(ctx context.Context, d time.Duration) context.Context {
	at := time.Now().Add(d)
	if own, ok := ctx.Deadline(); ok && own.Before(at) {
		return ctx
	}
	return deadlineOnly{ctx, at}
}

// ending returns a context that ends at the deadline of ctx, if it has one.
func ending(ctx context.Context) (context.Context, context.CancelFunc) {
	if at, ok := ctx.Deadline(); ok {
		return context.WithDeadline(ctx, at)
	}
	return ctx, func() {}
}

// timers are stopped.
var timers = sync.Pool{New: func() any {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return t
}}

// invoke is [grpc.ClientConn.Invoke] over the session, for a ctx with a deadline, which may
// be a [deadlineOnly]. [errUnary] means that it cannot be.
func (s *callStream) invoke(ctx context.Context, method string, in, out proto.Message, trailer *metadata.MD) error {
	request, err := proto.Marshal(in)
	if err != nil || len(request) > wire.SessionRequestMax {
		return errUnary
	}
	c := &sessionCall{done: make(chan struct{})}
	c.message.Method, c.message.Request = wire.SessionMethod(method), request
	deadline, _ := ctx.Deadline()
	c.deadline = deadline
	headers, _ := metadata.FromOutgoingContext(ctx)
	c.message.Headers = wire.HeadersToSession(headers)
	cost := int64(wire.SessionCost(request))
	s.held.Add(cost)
	defer s.held.Add(-cost)
	alone, err := s.enqueue(c)
	if err != nil {
		return err
	}
	if alone {
		s.sendAlone()
	}
	timer := timers.Get().(*time.Timer)
	defer timers.Put(timer)
	timer.Reset(time.Until(deadline))
	select {
	case <-c.done:
		timer.Stop()
	case <-timer.C:
		s.giveUp(c)
		return status.FromContextError(context.DeadlineExceeded).Err()
	case <-ctx.Done():
		timer.Stop()
		s.giveUp(c)
		return status.FromContextError(ctx.Err()).Err()
	}
	if c.err != nil {
		return c.err
	}
	*trailer = wire.HeadersFromSession(c.answer.GetTrailers())
	if failed := c.answer.GetStatus(); len(failed) > 0 {
		return wire.StatusFromSession(failed)
	}
	return proto.Unmarshal(c.answer.GetResponse(), out)
}

// enqueue has c sent. If no other call is open, alone is true: the caller has to send it.
func (s *callStream) enqueue(c *sessionCall) (alone bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return false, errUnary // it has ended since it was chosen
	}
	s.last++
	c.message.Id = s.last
	s.calls[s.last] = c
	s.queue = append(s.queue, c)
	switch {
	case len(s.queue) > 1: // somebody is about to send
	case len(s.calls) == 1 && s.stream != nil && s.unsure == 0:
		alone = true
	default:
		s.wakeSender()
	}
	return alone, nil
}

// sendAlone sends the only call. That spares waking the sender, and does not block: the node
// has answered all that was sent before.
func (s *callStream) sendAlone() {
	if !s.sending.TryLock() {
		s.wakeSender()
		return
	}
	defer s.sending.Unlock()
	if frame := s.next(); frame != nil {
		_ = s.stream.SendMsg(&wire.Frame{Message: frame}) // receive learns why it fails
	}
}

func (s *callStream) wakeSender() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// giveUp has the node stop the call, as the end of a unary call's context does.
func (s *callStream) giveUp(c *sessionCall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls[c.message.GetId()] == nil {
		return // answered just now
	}
	delete(s.calls, c.message.GetId())
	if c.sent {
		s.unsure = c.message.GetId()
		s.cancelled = append(s.cancelled, c.message.GetId())
		s.wakeSender()
	}
	if !s.heard.Load() && time.Since(s.opened) >= s.endpoint.pool.cfg.TryTimeout/2 {
		s.cancel() // its other calls would wait in vain, too
	}
}

// run opens the stream and sends what waits until the session ends.
func (s *callStream) run(ctx context.Context, cc *grpc.ClientConn) {
	stream, err := pb.NewLockServiceClient(cc).Session(ctx, grpc.ForceCodecV2(sessionCodec))
	if err != nil {
		s.end(err, sessionPause)
		return
	}
	s.mu.Lock()
	s.stream = stream
	s.mu.Unlock()
	go s.receive(stream)
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		runtime.Gosched() // requests of callers that were answered together go together
		s.sending.Lock()
		for frame := s.next(); frame != nil; frame = s.next() {
			if err = stream.SendMsg(&wire.Frame{Message: frame}); err != nil {
				break // receive learns why
			}
		}
		s.sending.Unlock()
		if err != nil {
			return
		}
	}
}

// next returns what is to be sent next, nil if there is nothing.
func (s *callStream) next() *pb.SessionRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue)+len(s.cancelled) == 0 {
		return nil
	}
	frame := &pb.SessionRequest{Cancelled: s.cancelled, Calls: make([]*pb.SessionCall, 0, len(s.queue))}
	s.cancelled = nil
	now, n, size := time.Now(), 0, 0
	for ; n < len(s.queue) && size < wire.ChunkSize; n++ {
		c := s.queue[n]
		if s.calls[c.message.GetId()] == nil {
			continue // its caller has given up
		}
		if !c.deadline.IsZero() {
			c.message.TimeoutUs = uint64(max(1, c.deadline.Sub(now).Microseconds())) // it is positive
		}
		c.sent = true
		size += len(c.message.GetRequest())
		frame.Calls = append(frame.Calls, &c.message)
	}
	clear(s.queue[:n])
	if n == len(s.queue) {
		s.queue = s.queue[:0]
	} else {
		s.queue = s.queue[n:]
		s.wakeSender() // the caller may be sendAlone, which sends one frame only
	}
	return frame
}

// receive hands the answers out until the session ends.
func (s *callStream) receive(stream pb.LockService_SessionClient) {
	pause := sessionPauseLong
	if md, err := stream.Header(); err == nil && md != nil {
		s.heard.Store(true)
		pause = sessionPause
	}
	for {
		frame := &pb.SessionResponse{}
		if err := stream.RecvMsg(&wire.Frame{Message: frame}); err != nil {
			s.end(err, pause)
			return
		}
		s.answered(frame.GetAnswers().GetAnswers())
	}
}

func (s *callStream) answered(answers []*pb.SessionAnswer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range answers {
		if a.GetId() > s.unsure { // calls leave in their order
			s.unsure = 0
		}
		if c := s.calls[a.GetId()]; c != nil {
			delete(s.calls, a.GetId())
			c.answer = a
			close(c.done)
		}
	}
}

// end fails all calls. err is what the stream ended with. Calls to the node are unary for
// the time of pause, unless it ended the session in order.
func (s *callStream) end(err error, pause time.Duration) {
	s.cancel()
	s.endpoint.session.CompareAndSwap(s, nil)
	refused := true // nothing was carried out
	switch {
	case errors.Is(err, io.EOF): // the node has answered all that it has read
		err, pause = errSessionOver, 0
	case status.Code(err) == codes.Unimplemented:
		err = errUnary
	default:
		refused = false
	}
	s.endpoint.pauseSession(pause)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, c := range s.calls {
		c.err = err
		if !c.sent && !refused {
			c.err = errUnary
		}
		close(c.done)
	}
	clear(s.calls)
	s.queue = nil
}
