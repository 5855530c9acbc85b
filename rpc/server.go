package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/net/netutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/plainport"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// Limits of a server.
const (
	// requestSizeMax bounds one request. Clients send less; but a command that one node
	// has taken through another server must reach the leader.
	requestSizeMax = 17 << 20
	// headersSizeMax bounds the headers of one call.
	headersSizeMax = 16 << 10
	// streamsMax bounds the calls in flight on one connection.
	streamsMax = 1024
	// workers is how many calls are served by goroutines that stay, whose stacks
	// have grown already; more calls get goroutines of their own.
	workers = 256
	// connectionsMax bounds the connections of the gRPC listener, httpConnectionsMax
	// those of the HTTP listener; more wait to be accepted. Both are less if the process
	// may open few files.
	connectionsMax     = 10_000
	httpConnectionsMax = 256
	// idleMax is how long a connection may be open without a call.
	idleMax = 10 * time.Minute
	// keepaliveMin is how often a client may ask whether the server is there.
	keepaliveMin = 5 * time.Second
)

// Config is what a [Server] needs to know beside its [System].
type Config struct {
	GRPCAddr string // host:port to listen on
	HTTPAddr string // host:port to listen on; empty: no HTTP listener
	// Certificates encrypt both listeners; nil: nothing is encrypted.
	Certificates *auth.Certificates
	// Users say who sends a request, and what that one may do; nil: everybody may do everything.
	Users *auth.Users
	// RequestTimeout is the deadline of a call that comes without one (10 s).
	RequestTimeout time.Duration
	Logger         *slog.Logger          // default: discards
	Registerer     prometheus.Registerer // nil: no metrics of this package
	Gatherer       prometheus.Gatherer   // what /metrics shows; nil: /metrics is not found
	OpenMetrics    bool                  // /metrics is shown to everybody
	// Budget is the memory for large answers of unary calls and for large requests;
	// other servers may share it. nil: 512 MiB.
	Budget *backpressure.Budget
	// StallLimit is how long a client may take nothing of its large answers, or send
	// nothing of its large requests (15 s).
	StallLimit time.Duration
	// ConfirmInterval is how often the node confirms, for callers that follow what happens, that it still
	// learns what is decided (10 s).
	ConfirmInterval time.Duration
	// API answers what is below /api/enhanced-locks/ on the HTTP listener; nil:
	// nothing is found there.
	API http.Handler
	// Console is the page at the root of the HTTP listener; nil: there is none.
	Console http.Handler
	// Debug reports whether the pages below /debug/ are served; nil: never.
	Debug func() bool
}

// Server is an open gRPC listener and, if configured, an HTTP listener. Use
// [Open] and [Server.Close].
type Server struct {
	cfg     Config
	sys     System
	log     *slog.Logger
	metrics *metrics

	grpc         *grpc.Server
	http         *http.Server
	grpcListener net.Listener
	httpListener net.Listener

	idle     atomic.Int32 // goroutines that wait for another call of their session
	draining atomic.Bool
	stop     chan struct{} // closed when Close begins
	stopOnce sync.Once
	wg       sync.WaitGroup
}

// Open listens and serves until [Server.Close]. The listeners are bound when it
// returns; whether the node is ready is for its checks to say.
func Open(cfg Config, sys System) (*Server, error) {
	if sys.Node == nil || sys.NodeID == "" {
		return nil, errors.New("open server: no node to serve")
	}
	if cfg.Users != nil {
		sys.Node = guardedNode{sys.Node}
	}
	cfg.RequestTimeout = cmp.Or(cfg.RequestTimeout, 10*time.Second)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.StallLimit = cmp.Or(cfg.StallLimit, backpressure.StallLimit)
	cfg.ConfirmInterval = cmp.Or(cfg.ConfirmInterval, 10*time.Second)
	if cfg.Budget == nil {
		cfg.Budget = backpressure.NewBudget(backpressure.SizeDefault)
	}
	s := &Server{cfg: cfg, sys: sys, log: cfg.Logger, metrics: newMetrics(), stop: make(chan struct{})}
	if err := s.listen(); err != nil {
		return nil, err
	}
	s.grpc = s.newGRPC()
	s.metrics.prepare(s.grpc.GetServiceInfo())
	if cfg.Registerer != nil {
		err := cfg.Registerer.Register(s.metrics.registry)
		if certs := cfg.Certificates; err == nil && certs != nil && !certs.Expires().IsZero() {
			err = cfg.Registerer.Register(NewCertificateExpiry(certs.Expires))
		}
		if err != nil {
			s.closeListeners()
			return nil, fmt.Errorf("register metrics: %w", err)
		}
	}
	s.wg.Go(func() { s.served("gRPC", s.grpc.Serve(s.grpcListener)) })
	if s.httpListener != nil {
		s.http = s.newHTTP()
		s.wg.Go(func() { s.served("HTTP", s.http.Serve(s.httpListener)) })
	}
	return s, nil
}

func (s *Server) listen() error {
	l, err := listen("gRPC", s.cfg.GRPCAddr, backpressure.ConnectionsMax(connectionsMax, backpressure.GRPCShare))
	if err != nil {
		return err
	}
	if s.cfg.Certificates == nil {
		l = plainport.Listen(l, "gRPC", "", s.log) // gRPC has sent its settings already
	}
	s.grpcListener = clientListener{l}
	if s.cfg.HTTPAddr == "" {
		return nil
	}
	l, err = listen("HTTP", s.cfg.HTTPAddr, backpressure.ConnectionsMax(httpConnectionsMax, backpressure.HTTPShare))
	if err != nil {
		s.closeListeners()
		return err
	}
	if s.cfg.Certificates != nil {
		l = s.cfg.Certificates.Listen(l, plainHTTP)
	} else {
		l = plainport.Listen(l, "HTTP", "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n", s.log)
	}
	s.httpListener = l
	return nil
}

func listen(what, addr string, connections int) (net.Listener, error) {
	l, err := backpressure.ListenConfig().Listen(context.Background(), "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for %s on %q: %w; is another process using the port? Give a free host:port", what, addr, err)
	}
	return netutil.LimitListener(backpressure.PerAddress(l, connections), connections), nil
}

func (s *Server) closeListeners() {
	for _, l := range []net.Listener{s.grpcListener, s.httpListener} {
		if l != nil {
			_ = l.Close() // nothing was served
		}
	}
}

func (s *Server) newGRPC() *grpc.Server {
	opts := []grpc.ServerOption{
		grpc.MaxRecvMsgSize(requestSizeMax),
		grpc.MaxHeaderListSize(headersSizeMax),
		grpc.MaxConcurrentStreams(streamsMax),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMin, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 10 * time.Second, MaxConnectionIdle: idleMax}),
		grpc.StaticStreamWindowSize(wire.StreamWindow),
		grpc.StaticConnWindowSize(wire.ConnectionWindow),
		grpc.ConnectionTimeout(5 * time.Second),
		grpc.NumStreamWorkers(workers),
		grpc.ForceServerCodecV2(serverCodec),
		grpc.UnaryInterceptor(s.interceptUnary),
		grpc.StreamInterceptor(s.interceptStream),
	}
	creds := insecure.NewCredentials()
	if certs := s.cfg.Certificates; certs != nil {
		creds = &serverCredentials{certs: certs, config: certs.ServerConfig("h2")}
		opts = append(opts, grpc.InTapHandle(s.tap))
	}
	g := grpc.NewServer(append(opts, grpc.Creds(meteredCredentials{creds, s}))...)
	bounded := boundedServices{server: s, grpc: g} // not for nodes: they read their answers, and must not wait for clients
	pb.RegisterLockServiceServer(bounded, &lockService{server: s, node: s.sys.Node, nodeID: s.sys.NodeID, clock: wire.NewClock()})
	pb.RegisterDocumentServiceServer(bounded, &documentService{server: s, node: s.sys.Node})
	pb.RegisterClusterServiceServer(bounded, &clusterService{server: s, cluster: s.sys.Cluster, backup: s.sys.Backup, audit: s.sys.Audit})
	nodes := &nodeService{peer: s.sys.Peer, reservations: s.sys.Reservations, readings: s.sys.Readings, clock: wire.NewClock()}
	pb.RegisterNodeServiceServer(g, nodes)
	if s.sys.Controller != nil {
		s.sys.Controller.Register(g, nodes.admit)
	}
	if s.sys.Migration != nil {
		pb.RegisterMigrationServiceServer(bounded, &migrationService{migration: s.sys.Migration})
	}
	healthpb.RegisterHealthServer(g, &health{server: s})
	reflection.Register(g)
	return g
}

func (s *Server) served(what string, err error) {
	select {
	case <-s.stop:
	default:
		if err != nil {
			s.log.Error("listener failed", "listener", what, "err", err)
		}
	}
}

// GRPCAddr returns the address of the gRPC listener.
func (s *Server) GRPCAddr() string { return s.grpcListener.Addr().String() }

// HTTPAddr returns the address of the HTTP listener, empty if there is none.
func (s *Server) HTTPAddr() string {
	if s.httpListener == nil {
		return ""
	}
	return s.httpListener.Addr().String()
}

// Drain makes the node not ready, for good: load balancers stop sending, while
// calls are still served.
func (s *Server) Drain() { s.draining.Store(true) }

// Close drains, refuses new calls, lets those in flight end until ctx does, and
// closes the listeners. It returns ctx's error if it had to cut calls off.
func (s *Server) Close(ctx context.Context) error {
	s.Drain()
	s.stopOnce.Do(func() { close(s.stop) })
	var err error
	graceful := make(chan struct{})
	go func() {
		s.grpc.GracefulStop()
		close(graceful)
	}()
	select {
	case <-graceful:
	case <-ctx.Done():
		err = ctx.Err()
		s.grpc.Stop()
		<-graceful
	}
	if s.http != nil {
		if herr := s.http.Shutdown(ctx); herr != nil {
			_ = s.http.Close() // what is cut off is a scrape or a probe
		}
	}
	s.wg.Wait()
	return err
}

// untilStop returns a context that ends with ctx, and when the server closes: a call that waits for
// other clients would delay that.
func (s *Server) untilStop(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.stop:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// whileCurrent is [Server.untilStop] for a caller that follows what happens. The context also ends when the node is
// cut off from the cluster: it would send nothing for ever, and another node can go on. [context.Cause] says why.
func (s *Server) whileCurrent(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := s.untilStop(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		check := time.NewTicker(s.cfg.ConfirmInterval)
		defer check.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-check.C:
			}
			if err := s.awaitCurrent(ctx); err != nil {
				// "no leader" would mean that the call has not begun.
				cancel(fmt.Errorf("%w: this node does not learn any more what is decided: %v", lockcluster.ErrNotReady, err)) //nolint:errorlint // see above
			}
		}
	}()
	return ctx, stop
}

// awaitCurrent is [Node.AwaitCurrent] for callers without a time limit of their own. It leaves them time to ask another node.
func (s *Server) awaitCurrent(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ConfirmInterval/3)
	defer cancel()
	return s.sys.Node.AwaitCurrent(ctx)
}

// Ready returns why /readyz calls the node not ready, nil if it is ready.
func (s *Server) Ready(ctx context.Context) (why error) {
	s.checks(ctx, func(c Check, err error) {
		if !c.Advisory {
			why = errors.Join(why, err)
		}
	})
	return why
}

// checks runs all checks of the node and calls each with the outcome. It
// returns whether the node is ready.
func (s *Server) checks(ctx context.Context, each func(c Check, err error)) bool {
	ready := true
	report := func(c Check, err error) {
		ready = ready && (err == nil || c.Advisory)
		if each != nil {
			each(c, err)
		}
	}
	var err error
	if s.draining.Load() {
		err = errors.New("the node is stopping")
	}
	report(Check{Name: "accepting"}, err)
	for _, c := range s.sys.Checks {
		report(c, c.Run(ctx))
	}
	return ready
}
