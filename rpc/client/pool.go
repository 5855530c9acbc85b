package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/userfile"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
)

const (
	// callsPerConnection is how many are in flight before another connection is
	// made. Measured with 64 and 256 callers on 2 cores: 64 costs 5 to 10 % less
	// processor time than 16 or 32, because more frames share a system call.
	callsPerConnection = 64
	endpointsMax       = 64 // known nodes, hinted ones included
)

// pool is the nodes a client knows and its connections to them.
type pool struct {
	cfg       Config
	endpoints []*endpoint // as configured
	current   atomic.Uint32
	leader    atomic.Pointer[endpoint] // who answered as the leader last, nil if not known

	mu     sync.Mutex // guards what follows
	byAddr map[string]*endpoint
	closed bool
}

// endpoint is one node.
type endpoint struct {
	addr  string
	limit int
	dial  []grpc.DialOption
	pool  *pool

	conns    atomic.Pointer[[]*grpc.ClientConn] // replaced, never changed
	inFlight atomic.Int32
	next     atomic.Uint32
	avoided  atomic.Int64               // Unix nanoseconds until which others are preferred
	dialErr  atomic.Pointer[error]      // why the last dial failed
	clock    atomic.Pointer[wire.Clock] // nil: not told

	session    atomic.Pointer[callStream] // the last one, nil if there was none
	unaryUntil atomic.Int64               // Unix nanoseconds until which no session is used
	redialed   time.Time                  // guarded by pool.mu
}

func newPool(cfg Config) (*pool, error) {
	p := &pool{cfg: cfg, byAddr: map[string]*endpoint{}}
	for _, addr := range cfg.Endpoints {
		if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
			return nil, fmt.Errorf("%w: endpoint %q: want host:port", lockcluster.ErrInvalid, addr)
		}
		if len(p.byAddr) == endpointsMax {
			return nil, fmt.Errorf("%w: more than %d endpoints", lockcluster.ErrInvalid, endpointsMax)
		}
		if p.byAddr[addr] == nil {
			p.endpoints = append(p.endpoints, p.add(addr))
		}
	}
	p.current.Store(rand.Uint32N(uint32(len(p.endpoints)))) // at most endpointsMax
	return p, nil
}

// add makes an endpoint; the caller holds mu or is the only one.
func (p *pool) add(addr string) *endpoint {
	e := &endpoint{addr: addr, limit: p.cfg.Connections, pool: p}
	e.conns.Store(&[]*grpc.ClientConn{})
	e.dial = append(wire.DialOptions(), grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
		return wire.Dial(ctx, addr, p.tls(), func(err error) { e.dialErr.Store(&err) })
	}))
	if p.cfg.Token != "" || p.cfg.CurrentToken != nil {
		e.dial = append(e.dial, grpc.WithPerRPCCredentials(token(p.token)))
	}
	p.byAddr[addr] = e
	return e
}

func (p *pool) tls() *tls.Config {
	if p.cfg.CurrentTLS != nil {
		return p.cfg.CurrentTLS()
	}
	return p.cfg.TLS
}

func (p *pool) token() string {
	if p.cfg.CurrentToken != nil {
		return p.cfg.CurrentToken()
	}
	return p.cfg.Token
}

// token has each call carry the token of a user.
type token func() string

// GetRequestMetadata implements [credentials.PerRPCCredentials].
func (t token) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + userfile.TrimSecret(t())}, nil
}

// RequireTransportSecurity implements [credentials.PerRPCCredentials]. [New] has looked: grpc does not
// see the TLS of [wire.Dial].
func (token) RequireTransportSecurity() bool { return false }

// pick chooses whom to ask: the leader if it is known, else one endpoint that
// worked so far; not last, which has just failed, if there is another.
func (p *pool) pick(last *endpoint) *endpoint {
	now := time.Now().UnixNano()
	if e := p.leader.Load(); e != nil && e != last && e.avoided.Load() <= now {
		return e
	}
	from := p.current.Load()
	var fallback *endpoint
	for i := range p.endpoints {
		e := p.endpoints[(int(from)+i)%len(p.endpoints)]
		if e != last && e.avoided.Load() <= now {
			return e
		}
		if fallback == nil || fallback == last {
			fallback = e
		}
	}
	return fallback
}

// failed notes that e did not answer: others are preferred for a while.
func (p *pool) failed(e *endpoint, avoid time.Duration) {
	e.avoided.Store(time.Now().Add(avoid).UnixNano())
	p.leader.CompareAndSwap(e, nil)
	if p.cfg.FixedEndpoints {
		e.redial()
	}
	n := uint32(len(p.endpoints)) // at most endpointsMax
	if at := p.current.Load(); p.endpoints[at%n] == e {
		p.current.CompareAndSwap(at, (at+1)%n)
	}
}

// learn makes the node at addr the one to ask. It returns it, nil if it is to
// be avoided or unknown nodes are too many.
func (p *pool) learn(addr string) *endpoint {
	if e := p.leader.Load(); e != nil && e.addr == addr {
		return e
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.byAddr[addr]
	if e == nil {
		if p.closed || p.cfg.FixedEndpoints || len(p.byAddr) >= endpointsMax {
			return nil
		}
		e = p.add(addr)
	}
	if e.avoided.Load() > time.Now().UnixNano() {
		return nil
	}
	p.leader.Store(e)
	return e
}

func (p *pool) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

func (p *pool) close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	var errs []error
	for _, e := range p.byAddr {
		for _, cc := range *e.conns.Load() {
			errs = append(errs, cc.Close())
		}
		e.conns.Store(&[]*grpc.ClientConn{})
	}
	return errors.Join(errs...)
}

// connection returns a connection for so many unary calls, 0 for what goes over the
// session; release must follow.
func (e *endpoint) connection(calls int32) (*grpc.ClientConn, error) {
	want := min(max(1, (int(e.inFlight.Add(calls))+callsPerConnection-1)/callsPerConnection), e.limit)
	conns := *e.conns.Load()
	if len(conns) < want {
		var err error
		if conns, err = e.grow(want); err != nil {
			e.release(calls)
			return nil, err
		}
	}
	return conns[int(e.next.Add(1))%min(want, len(conns))], nil
}

func (e *endpoint) release(calls int32) { e.inFlight.Add(-calls) }

func (e *endpoint) grow(want int) ([]*grpc.ClientConn, error) {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	if e.pool.closed {
		return nil, lockcluster.ErrClosed
	}
	conns := append([]*grpc.ClientConn(nil), *e.conns.Load()...)
	for len(conns) < want {
		// "passthrough": the dialer resolves the name anew at each connection.
		cc, err := grpc.NewClient("passthrough:///"+e.addr, e.dial...)
		if err != nil {
			return nil, fmt.Errorf("%w: endpoint %q: %w", lockcluster.ErrInvalid, e.addr, err)
		}
		conns = append(conns, cc)
	}
	e.conns.Store(&conns)
	return conns, nil
}

// ready waits until cc is connected. Its error means that nothing was sent.
func (e *endpoint) ready(ctx context.Context, cc *grpc.ClientConn) error {
	for {
		state := cc.GetState()
		switch state {
		case connectivity.Ready:
			return nil
		case connectivity.Idle:
			cc.Connect()
		case connectivity.TransientFailure:
			cc.ResetConnectBackoff() // the pauses between tries are ours
			return e.unreachable(nil)
		case connectivity.Shutdown:
			return lockcluster.ErrClosed
		case connectivity.Connecting:
		}
		if !cc.WaitForStateChange(ctx, state) {
			return e.unreachable(ctx.Err())
		}
	}
}

func (e *endpoint) unreachable(err error) error {
	if err == nil {
		if last := e.dialErr.Load(); last != nil {
			err = *last
		} else {
			err = errors.New("no gRPC server answers there")
		}
	}
	return &wire.UnreachableError{Addr: e.addr, Err: err}
}
