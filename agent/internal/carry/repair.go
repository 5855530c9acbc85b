package carry

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// Matches reports whether a pull request's files are exactly those of an archive.
func (c *Carrier) Matches(ctx context.Context, id ledger.PullID, digest string) (matches bool) {
	_ = limited(ctx, c.restoring, func() error {
		matches = c.store.Matches(ctx, digest, id.Repo, id.Number)
		return nil
	})
	return matches
}

// CheckPresent returns [archive.ErrIncomplete] if a pull request has lost files since an archive was made. If that is
// lost here too, any change counts.
func (c *Carrier) CheckPresent(ctx context.Context, id ledger.PullID, digest string) error {
	switch err := c.store.CheckPresent(ctx, digest, id.Repo, id.Number); {
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, archive.ErrDamaged):
		return err
	case c.Matches(ctx, id, digest):
		return nil
	}
	return fmt.Errorf("%w: they differ from their archive", archive.ErrIncomplete)
}

// Recover stores an archive again that was deleted here. It never packs files that have changed since.
func (c *Carrier) Recover(ctx context.Context, id ledger.PullID, digest string) error {
	switch {
	case c.store.Complete(digest):
		return nil
	case c.Matches(ctx, id, digest):
		_, err := c.Pack(ctx, id)
		return err
	}
	errs := []error{errors.New("the files have changed since their archive was made, and it cannot be fetched: plan again")}
	for _, from := range c.others() {
		err := c.fetch(ctx, from, digest)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
