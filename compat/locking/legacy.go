package locking

import (
	"context"
	"errors"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/bridge"
)

// LegacyAdapter is a [LockManager] for code that was written for Atlantis's locks, with the settings
// "locks.timeout" and "locks.retries". They say how long a decision may take, never how long a
// lock lives. With "enhanced-locking.retries" it retries a held lock, see [bridge.Options.Retry].
type LegacyAdapter struct {
	LockManager
	options bridge.Options
}

// NewLegacyAdapter returns an adapter over m. [bridge.Decode] makes the options of settings, and
// the defaults of none.
func NewLegacyAdapter(m LockManager, options bridge.Options) *LegacyAdapter {
	return &LegacyAdapter{LockManager: m, options: options}
}

// Lock implements [LockManager].
func (a *LegacyAdapter) Lock(ctx context.Context, project compat.Project, workspace string, user compat.User) (*compat.EnhancedLock, error) {
	return a.LockWithCompat(ctx, project, workspace, user, a.options)
}

// LockWithCompat is Lock with other settings.
func (a *LegacyAdapter) LockWithCompat(
	ctx context.Context, project compat.Project, workspace string, user compat.User, options bridge.Options,
) (*compat.EnhancedLock, error) {
	ctx, cancel := context.WithTimeout(ctx, options.AcquireLimit())
	defer cancel()
	lock, err := a.LockManager.Lock(ctx, project, workspace, user)
	if errors.Is(err, ErrHeld) {
		options.Retry(ctx, func() bool {
			lock, err = a.LockManager.Lock(ctx, project, workspace, user)
			return errors.Is(err, ErrHeld)
		})
	}
	return lock, err
}
