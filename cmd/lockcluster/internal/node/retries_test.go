package node

import (
	"context"
	"errors"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/locking"
)

// heldOnce is a lock manager whose lock is held at the first attempt only.
type heldOnce struct {
	locking.LockManager
	attempts int
}

func (h *heldOnce) Lock(context.Context, compat.Project, string, compat.User) (*compat.EnhancedLock, error) {
	if h.attempts++; h.attempts == 1 {
		return nil, locking.ErrHeld
	}
	return &compat.EnhancedLock{}, nil
}

// retried shows that an adapter with the cluster's settings retries only with enhanced-locking.retries.
func (s *settingSite) retried() string {
	lock := func() error {
		_, err := locking.NewLegacyAdapter(&heldOnce{}, *s.run.migration.options.Load()).Lock(s.t.Context(), compat.Project{}, "default", compat.User{})
		return err
	}
	off := lock()
	s.set(enhancedPrefix+"retries", "true")
	on := lock()
	return s.expect(errors.Is(off, locking.ErrHeld) && on == nil, "off: %v; on: %v", off, on)
}
