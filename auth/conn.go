package auth

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/internal/plainport"
)

// Conn is a connection of which it is known who is at the other end. The handshake of an accepted
// one happens when it is first used.
type Conn struct {
	net.Conn // below TLS
	certs    *Certificates
	config   *tls.Config // of an accepted connection
	refusal  []byte      // what is sent to who speaks no TLS

	once sync.Once
	up   atomic.Pointer[upper]
	err  error // of the handshake

	trusted atomic.Pointer[trust] // by which the other end was known last

	limited atomic.Bool // see Limit
	left    atomic.Int64
}

// strangerBytesMax is how much somebody may send before a message of his is whole, unless he may store something.
const strangerBytesMax = 64 << 10

// Limit bounds how much the other end may send between two calls of [Conn.Arrived], or lifts the bound. A certificate
// lifts it for good.
func (c *Conn) Limit(on bool) {
	if on && !c.limited.Load() {
		c.left.Store(strangerBytesMax)
	}
	c.limited.Store(on)
}

// Arrived notes that what the other end has sent was read and is gone.
func (c *Conn) Arrived() { c.left.Store(strangerBytesMax) }

var errStranger = errors.New("too much was sent by somebody who may store nothing")

// upper is the connection that carries data: TLS, or the one below.
type upper struct {
	net.Conn
	who   *Identity // nil: not known by a certificate
	state *tls.ConnectionState
	// by is the certificate that one end is known by, if it follows from a cluster key: the connection ends with that.
	by *x509.Certificate
}

// Accept returns the server's end of a connection that was accepted. It speaks TLS by config; a
// client that does not is sent refusal, in its own protocol.
func (c *Certificates) Accept(raw net.Conn, config *tls.Config, refusal []byte) *Conn {
	return &Conn{Conn: raw, certs: c, config: config, refusal: refusal}
}

// newConn returns the client's end of a connection, after its handshake. before is what was trusted before that.
func newConn(c *Certificates, raw net.Conn, secured *tls.Conn, before *trust) *Conn {
	conn := &Conn{Conn: raw, certs: c}
	conn.once.Do(func() { conn.secured(secured, before) })
	return conn
}

const (
	refuseTimeout = 500 * time.Millisecond
	refuseSizeMax = 64 << 10
)

var (
	errPlain = errors.New("the other end speaks no TLS")
	errGone  = errors.New("the key by which one end knows the other is not in use any more")
)

// Handshake finds out who is at the other end. Read and Write do it by themselves.
func (c *Conn) Handshake() error {
	c.once.Do(func() { c.err = c.handshake() })
	return c.err
}

func (c *Conn) handshake() error {
	first := make([]byte, 1)
	if _, err := c.Conn.Read(first); err != nil {
		return err
	}
	begun := &begunConn{Conn: c.Conn, first: first}
	if first[0] == plainport.FirstOfTLS {
		secured, before := tls.Server(begun, c.config), c.certs.current()
		if err := secured.Handshake(); err != nil {
			c.certs.refused(c.Conn, err)
			return err
		}
		c.secured(secured, before)
		return nil
	}
	if c.certs.o.Plain {
		c.up.Store(&upper{Conn: begun})
		return nil
	}
	c.refuse()
	return errPlain
}

// refuse tells the other end why it is disconnected. What it has sent is read first, or the kernel would
// reset the connection and drop the reason.
func (c *Conn) refuse() {
	if len(c.refusal) == 0 {
		return
	}
	_ = c.Conn.SetDeadline(time.Now().Add(refuseTimeout))
	if _, err := c.Conn.Write(c.refusal); err == nil {
		_, _ = io.CopyN(io.Discard, c.Conn, refuseSizeMax) // until it closes, or the time is over
	}
}

// secured notes that the handshake has succeeded. The other end may be known by what was trusted before it began, and no
// more: who holds a handshake up until the key is exchanged is found by [Conn.stillTrusted].
func (c *Conn) secured(secured *tls.Conn, before *trust) {
	state := secured.ConnectionState()
	up := &upper{Conn: secured, state: &state}
	if before.clients == nil {
		up.by = before.own.Leaf
	}
	if len(state.PeerCertificates) > 0 {
		if who, ok := identityOf(state.PeerCertificates[0]); ok {
			up.who, up.by = &who, state.PeerCertificates[0]
		}
	}
	c.up.Store(up)
	c.trusted.Store(before)
}

// begunConn is a connection whose first byte was read.
type begunConn struct {
	net.Conn
	first []byte
}

// Read implements [net.Conn].
func (c *begunConn) Read(b []byte) (int, error) {
	if len(c.first) > 0 && len(b) > 0 {
		n := copy(b, c.first)
		c.first = c.first[n:]
		return n, nil
	}
	return c.Conn.Read(b)
}

// Proof returns what the other end has shown in the handshake.
func (c *Conn) Proof() (p Proof) {
	if up := c.up.Load(); up != nil {
		p.who = up.who
	}
	return p
}

// Peer returns the id of the node at the other end; known is false if the connection is not
// encrypted.
func (c *Conn) Peer() (node string, known bool) {
	up := c.up.Load()
	if up == nil || up.state == nil {
		return "", false
	}
	if up.who == nil || up.who.Name == KeyHolder {
		return "", true
	}
	return up.who.Name, true
}

// State returns the state of TLS, nil if there is none.
func (c *Conn) State() *tls.ConnectionState {
	if up := c.up.Load(); up != nil {
		return up.state
	}
	return nil
}

// stillTrusted reports whether the key that one end is known by is in use. A client that does not know the new one
// is to fail now, while somebody exchanges the key, and not when it connects again some day.
func (c *Conn) stillTrusted(up *upper) bool {
	if up.by == nil {
		return true
	}
	now := c.certs.current()
	if c.trusted.Load() == now {
		return true
	}
	if now.issuer(up.by) == nil {
		return false
	}
	c.trusted.Store(now)
	return true
}

// Read implements [net.Conn].
func (c *Conn) Read(b []byte) (int, error) {
	if err := c.Handshake(); err != nil {
		return 0, err
	}
	up := c.up.Load()
	n, err := up.Read(b)
	if err == nil && !c.stillTrusted(up) {
		return 0, errGone
	}
	if up.who == nil && c.limited.Load() && c.left.Add(-int64(n)) < 0 {
		return 0, errStranger
	}
	return n, err
}

// Write implements [net.Conn].
func (c *Conn) Write(b []byte) (int, error) {
	if err := c.Handshake(); err != nil {
		return 0, err
	}
	up := c.up.Load()
	if !c.stillTrusted(up) { // somebody may only listen
		return 0, errGone
	}
	return up.Write(b)
}

// Close implements [net.Conn].
func (c *Conn) Close() error {
	if up := c.up.Load(); up != nil {
		return up.Close()
	}
	return c.Conn.Close()
}

// NetConn returns the connection below TLS.
func (c *Conn) NetConn() net.Conn { return c.Conn }

// Listen encrypts the connections that l accepts. Who speaks no TLS is sent refusal.
func (c *Certificates) Listen(l net.Listener, refusal []byte) net.Listener {
	return &listener{l, c, c.ServerConfig(), refusal}
}

type listener struct {
	net.Listener
	certs   *Certificates
	config  *tls.Config
	refusal []byte
}

// Accept implements [net.Listener].
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.certs.Accept(raw, l.config, l.refusal), nil
}
