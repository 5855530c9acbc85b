package owner

import (
	"context"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// resolve is [ledger.View.Resolve] on the mirror.
func (m *Manager) resolve(id ledger.PullID) (stored ledger.PullID, found bool) {
	m.Mirror.Read(func(v *ledger.View) { stored, found = v.Resolve(m.Settings.Forges, id) })
	return stored, found
}

// Identify returns the id of a pull request that a webhook, an API call or a lock names. A lock from the command line
// may name no host; the result then has none if the pull request is unknown and there are several forges.
func (m *Manager) Identify(ctx context.Context, id ledger.PullID) (ledger.PullID, error) {
	id, found := m.resolve(id)
	if kinds := m.Settings.Forges.Kinds(); id.Host == "" && len(kinds) == 1 {
		id = m.PullAt(ctx, kinds[0], id.Repo, id.Number)
	}
	if found || id.Validate() != nil {
		return id, nil // the caller rejects an invalid id
	}
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	return m.Store.Identify(ctx, m.Settings.Forges, id)
}

// PullAt names a pull request of a forge as Atlantis's API does, by the host of its clone URL.
func (m *Manager) PullAt(ctx context.Context, kind forge.Kind, repo string, number int) ledger.PullID {
	id, found := m.resolve(ledger.PullID{Host: m.Settings.Forges.Host(kind), Repo: repo, Number: number})
	if found {
		return id
	}
	host, err := m.VCS.CloneHost(ctx, kind, repo)
	if err == nil && host != "" { // otherwise the configured name stands, and the front refuses any other
		id.Host = host
	}
	return id
}

// CloneCredentials returns those for the clone URLs at HOST or HOST:PORT. Like Atlantis, it also gives a forge's
// credentials to the host that the forge's webhooks name.
func (m *Manager) CloneCredentials(host string) (string, error) {
	for _, p := range m.all() {
		if t := p.template.Load(); t != nil && host != "" && strings.EqualFold(t.Origin().Host, host) {
			return m.Settings.CloneCredentials(m.Settings.Forges.Address(t.Forge))
		}
	}
	return m.Settings.CloneCredentials(host)
}
