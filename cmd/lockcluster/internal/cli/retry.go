package cli

import (
	"context"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

// Acquire is the client's, with the retries of enhanced-locking.retries.
func (c *connection) Acquire(ctx context.Context, req lockcluster.Acquire) (lockcluster.Result, error) {
	return c.retryHeld(ctx, func() (lockcluster.Result, error) { return c.Client.Acquire(ctx, req) })
}

// AcquireBatch is the client's, with the retries of enhanced-locking.retries.
func (c *connection) AcquireBatch(ctx context.Context, req lockcluster.AcquireBatch) (lockcluster.Result, error) {
	return c.retryHeld(ctx, func() (lockcluster.Result, error) { return c.Client.AcquireBatch(ctx, req) })
}

// retryHeld repeats acquire while the lock is held, as the cluster's settings allow. The first
// refusal stands if they cannot be read, as for a user who is limited to namespaces.
func (c *connection) retryHeld(ctx context.Context, acquire func() (lockcluster.Result, error)) (res lockcluster.Result, err error) {
	held := func() bool {
		res, err = acquire()
		return err == nil && res.Status == lockcluster.StatusHeld
	}
	if !held() {
		return res, err
	}
	if settings, unread := c.Settings(ctx); unread == nil {
		options := bridge.Decode(settings)
		options.Retry(ctx, held)
	}
	return res, err
}
