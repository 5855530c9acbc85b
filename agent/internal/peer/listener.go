package peer

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	firstByteTimeout = 10 * time.Second
	tlsHandshake     = 0x16 // the first byte of a TLS connection
	acceptPause      = 50 * time.Millisecond
)

// Listen returns a listener for users and peers. Users speak TLS if there is a certificate for them, and plain HTTP otherwise.
func (n *Network) Listen(inner net.Listener, users *tls.Certificate) net.Listener {
	forPeers := n.config(n.awaitListed)
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		switch {
		case hello.ServerName == serverName:
			return forPeers, nil
		case users == nil:
			return nil, errors.New("this port serves plain HTTP: give Atlantis --ssl-cert-file and --ssl-key-file for HTTPS")
		}
		return &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*users}}, nil
	}}
	if users != nil {
		return tls.NewListener(inner, config)
	}
	l := &mixedListener{Listener: inner, config: config, conns: make(chan net.Conn), closed: make(chan struct{})}
	go l.accept()
	return l
}

// mixedListener accepts TLS and plain connections, which it tells apart by their first byte.
type mixedListener struct {
	net.Listener
	config *tls.Config
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *mixedListener) accept() {
	for {
		conn, err := l.Listener.Accept()
		if err == nil {
			go l.classify(conn)
			continue
		}
		select {
		case <-l.closed:
			return
		case <-time.After(acceptPause):
		}
	}
}

func (l *mixedListener) classify(raw net.Conn) {
	buffered := bufio.NewReaderSize(raw, 16)
	raw.SetReadDeadline(time.Now().Add(firstByteTimeout))
	first, err := buffered.Peek(1)
	if err != nil {
		_ = raw.Close()
		return
	}
	raw.SetReadDeadline(time.Time{})
	var conn net.Conn = peeked{raw, buffered}
	if first[0] == tlsHandshake {
		conn = tls.Server(conn, l.config)
	}
	select {
	case l.conns <- conn:
	case <-l.closed:
		_ = raw.Close()
	}
}

// Accept implements [net.Listener].
func (l *mixedListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements [net.Listener].
func (l *mixedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

type peeked struct {
	net.Conn
	buffered *bufio.Reader
}

func (c peeked) Read(b []byte) (int, error) { return c.buffered.Read(b) }
