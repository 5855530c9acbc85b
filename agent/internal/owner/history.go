package owner

import (
	"context"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const historySweepInterval = 5 * time.Minute

var historyRetention = ledger.Retention{Age: 7 * 24 * time.Hour, Bytes: 32 << 20, Count: 10_000}

// sweepHistories enforces [historyRetention] at once and then periodically, until ctx ends.
func (m *Manager) sweepHistories(ctx context.Context) {
	for ; ctx.Err() == nil; ledger.Sleep(ctx, historySweepInterval) {
		limited, cancel := context.WithTimeout(ctx, historySweepInterval)
		err := m.Store.SweepHistories(limited, time.Now(), historyRetention)
		cancel()
		if err != nil && ctx.Err() == nil && m.Mirror.Current() { // the heartbeat reports an unreachable cluster
			m.Log.Warn("could not delete old histories: retrying later", "error", err)
		}
	}
}
