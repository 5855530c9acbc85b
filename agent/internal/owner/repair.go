package owner

import (
	"context"
	"errors"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// verifiedMark returns the mark of the local files, or "" if they are damaged. A mark outlasts a power loss and a
// clean-up job, which the files may not.
func (p *pull) verifiedMark(ctx context.Context, seal ledger.Seal, status rules.Status) string {
	switch mark := p.m.Disk.Marked(p.id.Repo, p.id.Number); {
	case mark == "":
	case mark == seal.Mark && !p.m.Carrier.Matches(ctx, p.id, seal.Digest):
		p.log.Warn("the files differ from their archive")
	case slices.ContainsFunc(status.Projects, ledger.HasPlan) && !p.m.Disk.Cloned(p.id.Repo, p.id.Number):
	default:
		return mark
	}
	return ""
}

// repair restores an archive if some of its files were deleted. If that fails, Atlantis reports what it misses.
func (p *pull) repair(ctx context.Context, digest string) {
	err := p.m.Carrier.CheckPresent(ctx, p.id, digest)
	if errors.Is(err, archive.ErrIncomplete) {
		p.log.Warn("restoring deleted files", "reason", err)
		err = p.m.Carrier.Restore(ctx, p.id, digest)
	}
	if err != nil && ctx.Err() == nil {
		p.log.Warn("could not check or restore the files", "error", err)
	}
}
