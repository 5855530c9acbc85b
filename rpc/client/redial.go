package client

import (
	"time"

	"google.golang.org/grpc"
)

const (
	// redialPause is the least time between two replacements of an endpoint's connections.
	redialPause = 500 * time.Millisecond
	// retiredFor is how long calls in flight may continue on a replaced connection.
	retiredFor = 3 * time.Second
)

// redial makes the next call to e open a new connection. Behind a load balancer that is the only way to
// reach another node.
func (e *endpoint) redial() {
	e.pool.mu.Lock()
	defer e.pool.mu.Unlock()
	if e.pool.closed || time.Since(e.redialed) < redialPause {
		return
	}
	e.redialed = time.Now()
	old := *e.conns.Swap(&[]*grpc.ClientConn{})
	e.session.Store(nil)
	e.unaryUntil.Store(0)
	time.AfterFunc(retiredFor, func() {
		for _, cc := range old {
			_ = cc.Close() // its calls are retried
		}
	})
}
