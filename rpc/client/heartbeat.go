package client

import (
	"context"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
)

// sendHeartbeats keeps a waiting request alive, three times per ttl, until stop is called. With a ttl of 0 it sends nothing.
func (c *Client) sendHeartbeats(ctx context.Context, ns string, ticket uint64, ttl time.Duration) (stop func()) {
	if ttl <= 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(max(ttl/3, time.Millisecond))
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			try, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
			// The next heartbeat is the retry, and the caller learns from the ticket if that comes too late.
			_, _ = c.Do(try, lockcluster.RequestID{}, lockcluster.KeepAlive{Namespace: ns, Ticket: ticket})
			cancel()
		}
	})
	return func() {
		cancel()
		wg.Wait()
	}
}
