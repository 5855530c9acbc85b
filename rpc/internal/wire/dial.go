package wire

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/lockcluster/lockcluster"
)

const (
	// messageSizeMax bounds one request of a client: a value of the largest size, its
	// key and what stands around them.
	messageSizeMax = 9 << 20
	// answerSizeMax bounds one answer: a ReleaseByPull may give back many locks.
	answerSizeMax = 64 << 20
	// ChunkSize is the size of a listing's or a backup's message, about.
	ChunkSize = 240 << 10
	// StreamWindow and ConnectionWindow are how much may be on its way, unread.
	// Fixed windows make grpc leave out the ping with which it measures the
	// network at every message: a third of all system calls of a unary call.
	StreamWindow     = 1 << 20
	ConnectionWindow = 2 << 20
	// StreamTimeout bounds a stream whose caller set no deadline.
	StreamTimeout = 10 * time.Minute
	// LeaderAddrTrailer is the trailer by which a node that does not lead names the
	// leader's address.
	LeaderAddrTrailer = "lockcluster-leader-address"

	keepaliveTime   = 10 * time.Second // the least that grpc-go allows
	encryptsTimeout = time.Second      // of a node that is asked whether it encrypts
)

// ErrTLS means that a node was reached, and no encrypted connection to it was made.
var ErrTLS = errors.New("no encrypted connection")

// WantsTLS is in what a node sends to a client that speaks no TLS where that is needed.
const WantsTLS = "this port speaks TLS"

// plainConn notes that the node wants TLS.
type plainConn struct {
	net.Conn
	begun bool
	note  func(error)
}

// Read implements [net.Conn].
func (c *plainConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if !c.begun && n > 0 {
		c.begun = true
		if bytes.Contains(b[:n], []byte(WantsTLS)) {
			err = fmt.Errorf("%w: %s", ErrTLS, WantsTLS)
			c.note(err)
			return 0, err
		}
	}
	return n, err
}

// http2Preface is how a client of HTTP/2 begins (RFC 9113, 3.4).
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// Encrypts reports whether the node at addr takes encrypted connections only. A call without TLS does not tell: grpc
// keeps to itself why the node has ended the connection.
func Encrypts(ctx context.Context, addr string) bool {
	var why error
	conn, err := Dial(ctx, addr, nil, func(err error) { why = err })
	if err != nil {
		return false
	}
	defer conn.Close()                                    //nolint:errcheck // nothing was sent that counts
	_ = conn.SetDeadline(time.Now().Add(encryptsTimeout)) // never fails on TCP
	if _, err := io.WriteString(conn, http2Preface); err != nil {
		return false
	}
	_, _ = conn.Read(make([]byte, 1<<10))
	return errors.Is(why, ErrTLS)
}

// Dial connects to a node, with TLS if config is not nil. note is called with why that has failed, which grpc would not tell.
func Dial(ctx context.Context, addr string, config *tls.Config, note func(error)) (net.Conn, error) {
	conn, err := dial(ctx, addr, config)
	if err != nil {
		note(err)
		return nil, err
	}
	if config == nil {
		return &plainConn{Conn: conn, note: note}, nil
	}
	return conn, nil
}

func dial(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil || config == nil {
		return raw, err
	}
	config = config.Clone()
	config.NextProtos = []string{"h2"}
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(addr) // it was dialled
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		if ctx.Err() != nil { // the kernel accepts connections for a paused or busy node, too
			return nil, fmt.Errorf("no answer to the TLS handshake: %w", err)
		}
		return nil, fmt.Errorf("%w: %w", ErrTLS, err)
	}
	return conn, nil
}

// DialOptions are what all connections to nodes share. TLS is for the dialer.
func DialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDisableServiceConfig(),
		grpc.WithNoProxy(),      // nodes are neighbours
		grpc.WithDisableRetry(), // retries are ours: they keep the request id
		grpc.WithStaticStreamWindowSize(StreamWindow),
		grpc.WithStaticConnWindowSize(ConnectionWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: 3 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 2 * time.Second,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(answerSizeMax), grpc.MaxCallSendMsgSize(messageSizeMax)),
	}
}

// UnreachableError says that a node could not be connected to: nothing was sent.
type UnreachableError struct {
	Addr string
	Err  error
}

// Error names the node and the cause. Whether there is a leader is not known.
func (e *UnreachableError) Error() string {
	return fmt.Sprintf("node at %s cannot be reached: %v", e.Addr, e.Err)
}

// Unwrap returns [lockcluster.ErrNoLeader] and the cause.
func (e *UnreachableError) Unwrap() []error { return []error{lockcluster.ErrNoLeader, e.Err} }
