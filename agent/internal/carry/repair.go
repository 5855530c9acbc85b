package carry

import (
	"context"
	"errors"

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

// CheckPresent returns archive.ErrIncomplete if a pull request has lost files since an archive was made.
func (c *Carrier) CheckPresent(ctx context.Context, id ledger.PullID, digest string) error {
	if !c.store.Has(digest) {
		if c.Matches(ctx, id, digest) {
			return nil
		}
		if err := c.fetchFromAny(ctx, digest); err != nil {
			return err
		}
	}
	return c.store.CheckPresent(ctx, digest, id.Repo, id.Number)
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
	return c.fetchFromAny(ctx, digest)
}

func (c *Carrier) fetchFromAny(ctx context.Context, digest string) error {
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
