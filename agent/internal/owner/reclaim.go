package owner

import (
	"context"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// reclaim follows a lost ownership. After a recovery, this process may have the only record of a plan or an apply.
func (p *pull) reclaim(ctx context.Context) {
	if p.rules.Phase == rules.Gone {
		return
	}
	err := ledger.Retry(ctx, func() error { return p.m.Store.Reclaim(ctx, p.Fence(), &p.rules.State, p.m.Self) })
	if err != nil && ctx.Err() == nil {
		p.log.Warn("could not compare the pull request's state with the cluster's", "error", err)
	}
}
