package client

import (
	"cmp"
	"context"
	"fmt"

	"github.com/lockcluster/lockcluster"
)

// Release frees a lock that [Client.Acquire] or one of its variants granted, and never a later grant of the same key.
// If that lock has ended already, the error wraps [ErrLockLost].
func (c *Client) Release(ctx context.Context, lock *lockcluster.Lock) error {
	if lock == nil || lock.Token.IsZero() {
		return fmt.Errorf("%w: release needs a lock with its token", lockcluster.ErrInvalid)
	}
	text := lock.Key.Text()
	res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{Namespace: lock.Key.Namespace, Text: text, Guard: lockcluster.Guard{Token: lock.Token}})
	switch {
	case err != nil || res.Status == lockcluster.StatusReleased:
		return err
	case res.Status == lockcluster.StatusNotFound || res.Status == lockcluster.StatusNotHolder:
		return fmt.Errorf("%w: %s has expired or was released", ErrLockLost, text)
	}
	return fmt.Errorf("%w: release %s: %s", lockcluster.ErrRefused, text, cmp.Or(res.Text, res.Status.String()))
}
