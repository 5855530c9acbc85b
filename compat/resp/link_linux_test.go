package resp

import (
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// link is the network between a server and its clients, as a test cuts and mends
// it: the kernel drops what arrives for a socket, and the sender's kernel sends it
// again later, as on a real network.
type link struct {
	t  testing.TB
	mu sync.Mutex
	// cut are the sockets that receive nothing.
	cut []syscall.RawConn
}

func newLink(t testing.TB) *link {
	l := &link{t: t}
	t.Cleanup(l.mend)
	return l
}

// cutRequests drops what the clients of s send over their present connections,
// which it returns.
func (l *link) cutRequests(s *Server) (cut openConns) {
	cut.s = s
	s.eachConn(func(c *conn) {
		cut.conns = append(cut.conns, c)
	})
	for _, c := range cut.conns {
		l.drop(c.net)
	}
	return cut
}

// openConns are connections of a server.
type openConns struct {
	s     *Server
	conns []*conn
}

// over returns an error while the server still has one of them.
func (o openConns) over() (err error) {
	o.s.eachConn(func(c *conn) {
		if slices.Contains(o.conns, c) {
			err = fmt.Errorf("connection %d is still open", c.id)
		}
	})
	return err
}

// drop has the socket of c receive nothing until the link is mended.
func (l *link) drop(c net.Conn) {
	l.t.Helper()
	l.filter(c.(syscall.Conn), unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0})
}

// cutHandshakes has new connections to s receive their first packet and no other, until the link
// is mended. For the client they are open.
func (l *link) cutHandshakes(s *Server) {
	l.t.Helper()
	const flags, syn = 13, 0x02 // in the TCP header
	l.filter(s.ln.(syscall.Conn),
		unix.SockFilter{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 1},
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: math.MaxUint16},
		unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 0})
}

// filter has a socket receive what a BPF program accepts, until the link is mended.
func (l *link) filter(c syscall.Conn, code ...unix.SockFilter) {
	l.t.Helper()
	raw, err := c.SyscallConn()
	if err != nil {
		l.t.Fatal(err)
	}
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	control(l.t, raw, func(fd int) error {
		return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = append(l.cut, raw)
}

// mend lets everything through again.
func (l *link) mend() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, raw := range l.cut {
		_ = raw.Control(func(fd uintptr) { // a socket that was closed needs no mending
			_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0)
		})
	}
	l.cut = nil
}

func control(t testing.TB, raw syscall.RawConn, f func(fd int) error) {
	t.Helper()
	var failed error
	if err := raw.Control(func(fd uintptr) { failed = f(int(fd)) }); err != nil {
		t.Fatal(err)
	}
	if failed != nil {
		t.Fatal(failed)
	}
}
