package peer

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/netutil"
)

const (
	connectionsMax = 4096
	idleMax        = connectionsMax / 2
	// idleTimeout also applies before the first byte. A load balancer must be the one that closes an idle connection,
	// or it may lose a request; theirs last up to 4,000 s.
	idleTimeout   = 2 * time.Hour
	headerTimeout = 10 * time.Second // Atlantis's
	tlsHandshake  = 0x16             // the first byte of a TLS connection
	acceptPause   = 50 * time.Millisecond
)

// Listen returns a listener for users and peers, and sets the limits of its server. Users speak TLS if users returns
// their current certificate, and plain HTTP if it is nil.
func (n *Network) Listen(server *http.Server, inner net.Listener, users func() tls.Certificate) net.Listener {
	forPeers := n.config(n.awaitListed)
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		switch {
		case hello.ServerName == serverName:
			return forPeers, nil
		case users == nil:
			return nil, errors.New("this port serves plain HTTP: give Atlantis --ssl-cert-file and --ssl-key-file for HTTPS")
		}
		return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{users()}, NextProtos: []string{"h2", "http/1.1"}}, nil
	}}
	l := &mixedListener{
		Listener: netutil.LimitListener(inner, connectionsMax), config: config, onlyTLS: users != nil,
		conns: make(chan net.Conn), idle: idleConns{limit: idleMax},
	}
	l.open, l.cancel = context.WithCancel(context.Background())
	server.ReadHeaderTimeout, server.IdleTimeout = headerTimeout, idleTimeout
	server.ConnState = func(conn net.Conn, state http.ConnState) {
		l.idle.remove(conn)
		if state == http.StateNew || state == http.StateIdle {
			l.idle.add(conn)
		}
	}
	go l.accept()
	return l
}

// mixedListener accepts TLS and plain connections, which it tells apart by their first byte.
type mixedListener struct {
	net.Listener
	config  *tls.Config
	conns   chan net.Conn
	onlyTLS bool
	idle    idleConns
	open    context.Context // ends with Close
	cancel  context.CancelFunc
}

func (l *mixedListener) accept() {
	for {
		conn, err := l.Listener.Accept()
		if err == nil {
			go l.classify(conn)
			continue
		}
		select {
		case <-l.open.Done():
			return
		case <-time.After(acceptPause):
		}
	}
}

func (l *mixedListener) classify(raw net.Conn) {
	buffered := bufio.NewReaderSize(raw, 16)
	raw.SetReadDeadline(time.Now().Add(idleTimeout))
	l.idle.add(raw)
	keep := context.AfterFunc(l.open, func() { _ = raw.Close() })
	first, err := buffered.Peek(1)
	keep()
	l.idle.remove(raw)
	if err != nil {
		_ = raw.Close()
		return
	}
	raw.SetReadDeadline(time.Time{})
	var conn net.Conn = peeked{raw, buffered}
	if first[0] == tlsHandshake || l.onlyTLS {
		conn = tls.Server(conn, l.config)
	}
	select {
	case l.conns <- conn:
	case <-l.open.Done():
		_ = raw.Close()
	}
}

// Accept implements [net.Listener].
func (l *mixedListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.open.Done():
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (l *mixedListener) Close() error {
	l.cancel()
	return l.Listener.Close()
}

type peeked struct {
	net.Conn
	buffered *bufio.Reader
}

func (c peeked) Read(b []byte) (int, error) { return c.buffered.Read(b) }
