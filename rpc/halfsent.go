package rpc

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/credentials"

	"github.com/lockcluster/lockcluster/internal/backpressure"
)

// gRPC buffers a request until it is complete, on every stream and without a time limit, and has no hook
// for that. So a connection follows the HTTP/2 frames and charges half-sent requests to the budget.

// halfSentFree is how many bytes of half-sent requests a connection may have outside the budget.
const halfSentFree = 64 << 10

var errNoRoomForRequest = errors.New("half-sent requests and unread responses take all memory set aside for them")

// meteredCredentials puts a [meteredConn] on top of the handshake, where the frames are not encrypted.
type meteredCredentials struct {
	credentials.TransportCredentials
	server *Server
}

// ServerHandshake implements [credentials.TransportCredentials].
func (m meteredCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := m.TransportCredentials.ServerHandshake(raw)
	if err != nil {
		return nil, nil, err
	}
	return &meteredConn{
		Conn: conn, raw: raw.(*clientConn), server: m.server,
		in: frameScanner{skip: len(http2.ClientPreface)}, streams: map[uint32]*inbound{},
	}, info, nil
}

// inbound is what gRPC buffers for a stream that the client has not ended.
type inbound struct {
	prefix   [5]byte // of the current message: a flag and its length
	current  int     // bytes received of the current message, with the prefix
	previous int     // size of the message before: a unary call holds it until the stream ends
	answered bool    // the server has sent headers, so the handler runs and consumes messages
}

func (s *inbound) size() int { return s.previous + s.current }

func (s *inbound) receive(data []byte) {
	for len(data) > 0 {
		if s.current < len(s.prefix) {
			n := copy(s.prefix[s.current:], data)
			if s.current, data = s.current+n, data[n:]; s.current < len(s.prefix) {
				return
			}
		}
		missing := int64(len(s.prefix)) + int64(binary.BigEndian.Uint32(s.prefix[1:])) - int64(s.current)
		if int64(len(data)) < missing {
			s.current += len(data)
			return
		}
		if !s.answered {
			s.previous = s.current + int(missing)
		}
		s.current, data = 0, data[missing:]
	}
}

// meteredConn stops reading while the budget has no room for its half-sent requests.
type meteredConn struct {
	net.Conn
	raw    *clientConn
	server *Server

	mu       sync.Mutex // guards what follows
	in, out  frameScanner
	streams  map[uint32]*inbound
	size     int    // of all streams
	taken    int64  // of the budget
	steps    uint64 // rises when a half-sent request grows
	waiting  bool   // for the budget, which is no stall of the client
	watching bool
}

// Read implements [net.Conn].
func (c *meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n == 0 {
		return 0, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.in.scan(p[:n], c.received)
	if missing := c.needed() - c.taken; missing > 0 && !c.take(missing) {
		c.server.disconnect(c.raw, errNoRoomForRequest.Error())
		return 0, errNoRoomForRequest
	}
	c.giveSurplus()
	return n, err
}

// Write implements [net.Conn].
func (c *meteredConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	c.out.scan(p, c.sent)
	c.giveSurplus()
	c.mu.Unlock()
	return c.Conn.Write(p)
}

func (c *meteredConn) received(f frame) {
	s := c.streams[f.stream]
	switch {
	case f.endsStream():
		c.forget(f.stream)
	case f.kind == http2.FrameHeaders && s == nil:
		c.streams[f.stream] = &inbound{}
	case s != nil && len(f.data) > 0:
		c.size -= s.size()
		s.receive(f.data)
		if c.size += s.size(); s.size() > 0 {
			c.steps++
		}
	}
}

func (c *meteredConn) sent(f frame) {
	if f.endsStream() {
		c.forget(f.stream)
	} else if s := c.streams[f.stream]; s != nil && f.kind == http2.FrameHeaders {
		c.size -= s.previous
		s.previous, s.answered = 0, true
	}
}

func (c *meteredConn) forget(stream uint32) {
	if s := c.streams[stream]; s != nil {
		c.size -= s.size()
		delete(c.streams, stream)
	}
}

// needed returns what the connection must hold of the budget. Nodes must not wait for clients.
func (c *meteredConn) needed() int64 {
	if c.raw.fromNode.Load() {
		return 0
	}
	return int64(max(c.size-halfSentFree, 0))
}

// take waits for n more bytes of the budget. It releases c.mu meanwhile.
func (c *meteredConn) take(n int64) bool {
	c.waiting = true
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), roomTimeout)
	taken, ok := c.server.cfg.Budget.Take(ctx, n)
	cancel()
	c.mu.Lock()
	c.waiting = false
	if c.taken += taken; ok && !c.watching {
		c.watching = true
		go c.watch()
	}
	return ok
}

func (c *meteredConn) giveSurplus() {
	if surplus := c.taken - c.needed(); surplus > 0 {
		c.server.cfg.Budget.Give(surplus)
		c.taken -= surplus
	}
}

// watch runs while the connection holds a part of the budget. It disconnects a client that has stopped
// sending, and returns the memory of a closed connection.
func (c *meteredConn) watch() {
	tick := time.NewTicker(unreadTick)
	defer tick.Stop()
	budget := c.server.cfg.Budget
	var stall backpressure.Stall
	for watching := true; watching; {
		closed := false
		select {
		case <-c.raw.closed:
			closed = true
		case <-tick.C:
		}
		c.mu.Lock()
		if closed {
			budget.Give(c.taken)
			c.taken = 0
		}
		if c.waiting {
			c.steps++
		}
		c.watching = c.taken > 0
		steps := c.steps
		watching = c.watching
		c.mu.Unlock()
		if watching && stall.Check(time.Now(), steps) > budget.StallLimit(c.server.cfg.StallLimit) {
			c.server.disconnect(c.raw, "it did not complete its request")
		}
	}
}

// disconnect closes the connection of a client that holds memory, and records why.
func (s *Server) disconnect(conn *clientConn, reason string) {
	if conn.end() {
		s.metrics.stalled.Inc()
		s.log.Info("client disconnected", "reason", reason, "addr", conn.RemoteAddr().String())
	}
	_ = conn.Close() // nothing more is sent
}
