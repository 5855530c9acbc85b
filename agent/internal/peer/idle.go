package peer

import (
	"net"
	"slices"
	"sync"
)

// idleConns limits the connections that have no request in progress, so that they cannot fill the port.
type idleConns struct {
	limit int

	mu    sync.Mutex // guards conns
	conns []net.Conn // longest idle first
}

func (i *idleConns) add(conn net.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.conns = append(i.conns, conn)
	if len(i.conns) > i.limit {
		go i.conns[0].Close() // TLS may take 5 s to send its alert
		i.conns = slices.Delete(i.conns, 0, 1)
	}
}

func (i *idleConns) remove(conn net.Conn) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.conns = slices.DeleteFunc(i.conns, func(other net.Conn) bool { return other == conn })
}
