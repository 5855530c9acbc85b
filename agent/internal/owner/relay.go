package owner

import (
	"context"
	"errors"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// relayTimeout limits how long a slow forge holds up the pull request. Atlantis still posts its reply afterwards.
const relayTimeout = 5 * time.Second

// NeedsOwner reports whether a command must be stored. While the cluster is unreachable, a tested Atlantis still
// replies to a typo.
func (m *Manager) NeedsOwner(cmd ledger.Command) bool {
	if cmd.Name == ledger.NameComment {
		return m.Mirror.Current() || !child.Tested(m.Self.Version)
	}
	return cmd.Name != ""
}

func (p *pull) relay(ctx context.Context, e rules.Relay) (rules.Event, error) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	answer, err := p.deliver(ctx, e.Webhook)
	if errors.Is(err, child.ErrNotSent) {
		return nil, err
	}
	answer.Entry = &e.Entry
	return rules.Relayed(answer), nil
}
