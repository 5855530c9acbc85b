// Package plainport detects clients that start TLS on a port without it.
package plainport

import (
	"errors"
	"log/slog"
	"net"
)

// FirstOfTLS is the first byte of a TLS connection: a handshake record (RFC 8446, 5.1). No
// protocol of ours begins with it.
const FirstOfTLS = 0x16

// ErrTLS says what went wrong on such a connection, and what to do.
var ErrTLS = errors.New("received a TLS handshake on a port without TLS: start this node with --cluster-key-file, or turn TLS off in the client")

// Watch returns a connection that logs a warning if it begins with a TLS handshake. Reading then fails with [ErrTLS],
// after reply has been sent: the client would otherwise wait for its timeout, or see only a closed connection.
func Watch(c net.Conn, port, reply string, log *slog.Logger) net.Conn {
	return &conn{Conn: c, port: port, reply: reply, log: log}
}

type conn struct {
	net.Conn
	port, reply string
	log         *slog.Logger
	begun       bool
}

// Read implements [net.Conn].
func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.begun || n == 0 {
		return n, err
	}
	if c.begun = true; b[0] != FirstOfTLS {
		return n, err
	}
	c.log.Warn("client expects TLS", "port", c.port, "from", c.RemoteAddr(), "err", ErrTLS)
	_, _ = c.Write([]byte(c.reply)) // the connection ends anyway
	return 0, ErrTLS
}

// Listen applies [Watch] to the connections that l accepts.
func Listen(l net.Listener, port, reply string, log *slog.Logger) net.Listener {
	return &listener{l, port, reply, log}
}

type listener struct {
	net.Listener
	port, reply string
	log         *slog.Logger
}

// Accept implements [net.Listener].
func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Watch(c, l.port, l.reply, l.log), nil
}
