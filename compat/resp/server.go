package resp

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/compat/resp/script"
	"github.com/lockcluster/lockcluster/internal/backpressure"
)

// Server is the Redis server. Use [Open].
type Server struct {
	cfg      Config
	sys      System
	log      *slog.Logger
	metrics  *metrics
	table    commandTable
	scripts  *scriptCache
	ln       net.Listener
	started  time.Time
	runID    string        // names this run of the server, 40 hex digits as in Redis
	listings chan struct{} // one token for each listing that is being made
	memory   script.Budget
	waiting  waiting           // GETs that wait for somebody's SET
	stripes  [64]chan struct{} // transactions that met a conflict take turns, by key

	ctx    context.Context // ends when the server is closed by force
	cancel context.CancelFunc
	wg     sync.WaitGroup

	stopping atomic.Bool
	nextConn atomic.Int64
	mu       sync.Mutex // guards conns and hosts
	conns    map[*conn]struct{}
	hosts    map[string]int // how many of them each address has
}

// Open listens on cfg.Addr and serves sys until [Server.Close].
func Open(cfg Config, sys System) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	table := newCommandTable()
	m, err := newMetrics(cfg.Registerer, table)
	if err != nil {
		return nil, fmt.Errorf("register redis metrics: %w", err)
	}
	lc := backpressure.ListenConfig()
	lc.SetMultipathTCP(false) // late writes are told by the state of one TCP connection
	ln, err := lc.Listen(context.Background(), "tcp", cfg.Addr)
	if err != nil {
		m.close()
		return nil, fmt.Errorf("listen for redis clients: %w", err)
	}
	if cfg.Certificates != nil {
		ln = cfg.Certificates.Listen(ln, []byte(strings.Repeat(textPlain, plainRepeated)))
	}
	s := &Server{
		cfg: cfg, sys: guarded{sys}, log: cfg.Logger, metrics: m, table: table, ln: ln, started: time.Now(),
		runID: newRunID(), scripts: newScriptCache(), conns: map[*conn]struct{}{}, hosts: map[string]int{},
		listings: make(chan struct{}, max(4, 2*runtime.GOMAXPROCS(0))),
	}
	for i := range s.stripes {
		s.stripes[i] = make(chan struct{}, 1)
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.wg.Go(s.accept)
	s.wg.Go(s.clock)
	return s, nil
}

// guarded carries out what the sender of a request may send.
type guarded struct{ System }

// Do implements [System].
func (g guarded) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := auth.Guard(ctx, req); err != nil {
		return lockcluster.Result{}, err
	}
	return g.System.Do(ctx, id, req)
}

func newRunID() string {
	var id [20]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

// Addr returns the address that the server listens on.
func (s *Server) Addr() net.Addr { return s.ln.Addr() }

// Close stops listening, lets requests that are running finish until ctx ends,
// and closes every connection. When it returns no goroutine is left.
func (s *Server) Close(ctx context.Context) error {
	if s.stopping.Swap(true) {
		return errors.New("redis server is closed already")
	}
	err := s.ln.Close()
	s.eachConn(func(c *conn) { c.interrupt() })
	done := make(chan struct{})
	go func() {
		s.waitForConns()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		s.eachConn(func(c *conn) { _ = c.net.Close() })
	}
	s.cancel()
	<-done
	s.wg.Wait()
	s.metrics.close()
	return err
}

// waitForConns returns when every connection's goroutine has ended, or the
// server was closed by force and they are about to.
func (s *Server) waitForConns() {
	tick := time.NewTicker(clockTick)
	defer tick.Stop()
	for s.connCount() > 0 && s.ctx.Err() == nil {
		select {
		case <-tick.C:
		case <-s.ctx.Done():
		}
	}
}

func (s *Server) connCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

func (s *Server) eachConn(f func(*conn)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		f(c)
	}
}

// textPlain is for clients that speak no TLS where that is needed.
// Client libraries begin with commands whose errors they do not show, so it answers the next ones, too.
const (
	plainRepeated = 8
	textPlain     = "-ERR this port speaks TLS: connect with rediss://, redis-cli --tls, or Atlantis's --redis-tls-enabled\r\n"
)

// acceptPauseMax bounds the pause after an error, for example too many open
// files.
const acceptPauseMax = time.Second

func (s *Server) accept() {
	pause := time.Duration(0)
	for {
		nc, err := s.ln.Accept()
		if err != nil {
			if s.stopping.Load() || errors.Is(err, net.ErrClosed) {
				return
			}
			pause = min(max(2*pause, 5*time.Millisecond), acceptPauseMax)
			s.log.Warn("accept redis connection", "err", err, "pause", pause)
			select {
			case <-time.After(pause):
			case <-s.ctx.Done():
			}
			continue
		}
		pause = 0
		s.admit(nc)
	}
}

// admit starts a connection's goroutine, unless there are too many.
func (s *Server) admit(nc net.Conn) {
	c := newConn(s, nc)
	s.mu.Lock()
	full := len(s.conns) >= s.cfg.ConnsMax || s.hosts[c.host] >= backpressure.PerAddressMax(s.cfg.ConnsMax)
	stopping := s.stopping.Load()
	if !full && !stopping {
		s.conns[c] = struct{}{}
		s.hosts[c.host]++
	}
	s.mu.Unlock()
	if full || stopping {
		s.metrics.rejected.Inc()
		_ = nc.SetDeadline(time.Now().Add(time.Second))
		if full && s.cfg.Certificates == nil { // a handshake would hold up everybody else
			_, _ = nc.Write([]byte("-ERR max number of clients reached\r\n"))
		}
		_ = nc.Close()
		return
	}
	s.metrics.connections.Inc()
	s.wg.Go(func() {
		defer func() {
			s.mu.Lock()
			delete(s.conns, c)
			if s.hosts[c.host]--; s.hosts[c.host] == 0 {
				delete(s.hosts, c.host)
			}
			s.mu.Unlock()
			s.metrics.connections.Dec()
		}()
		c.serve()
	})
}

// clock ends requests that are late, and connections whose clients do not go on.
func (s *Server) clock() {
	tick := time.NewTicker(clockTick)
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case now := <-tick.C:
			limit := s.cfg.Budget.StallLimit(s.cfg.StallLimit)
			s.eachConn(func(c *conn) {
				c.deadline.expire(now)
				if c.progress.Stalled(now) > limit {
					c.cutOff()
				}
			})
			s.memory.Check(s.cfg.ScriptMemory)
		}
	}
}

// nodes lists the cluster; without a list, this node.
func (s *Server) nodes() []Node {
	if s.cfg.Nodes != nil {
		return s.cfg.Nodes()
	}
	return []Node{{ID: "self", Addr: s.ln.Addr().String(), Leader: true, Self: true, Live: true}}
}
