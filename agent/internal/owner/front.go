package owner

import (
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// Owned implements [front.Owners].
func (m *Manager) Owned(id ledger.PullID) front.Pull {
	if p := m.find(id); p != nil && p.gate.Load().Open && !p.exited.Load() {
		return p
	}
	return nil
}

// Probing implements [front.Owners].
func (m *Manager) Probing() (ids []ledger.PullID) {
	for _, p := range m.all() {
		if p.gate.Load().Probing {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// Writers implements [front.Owners].
func (m *Manager) Writers(id ledger.PullID) []ledger.Command {
	if p := m.find(id); p != nil {
		return p.gate.Load().Writers
	}
	return nil
}

// Fence implements [front.Pull].
func (p *pull) Fence() ledger.Fence { return p.rules.Fence }

// Seen implements [front.Pull].
func (p *pull) Seen() *front.SeenLocks { return &p.seen }

// Reading implements [front.Pull].
func (p *pull) Reading() {
	p.m.atlantis.record(func(c *rules.Census) { c.Read(p.id, time.Now()) })
}

// ReadFailed implements [front.Pull].
func (p *pull) ReadFailed() { p.observe(rules.Doubted{}) }

// Writing implements [front.Pull].
func (p *pull) Writing() (done func()) {
	p.m.atlantis.record(func(c *rules.Census) { c.Writing(p.id, time.Now()) })
	p.wake()
	return func() { p.m.atlantis.record(func(c *rules.Census) { c.Wrote(p.id, time.Now()) }) }
}

// Stored implements [front.Pull].
func (p *pull) Stored(s front.Stored) {
	written, _ := compat.DecodePullStatus(s.Written) // an unreadable one has no plan
	p.reportFailures(written.Projects)
	p.observe(rules.Stored{At: time.Now(), Projects: written.Projects, Index: s.Index, Released: s.Released, Discarded: s.Discarded})
}

// Unlocking implements [front.Pull].
func (p *pull) Unlocking() bool { return p.gate.Load().Unlocking }

// Unlocked implements [front.Pull].
func (p *pull) Unlocked() { p.observe(rules.Unlocked{}) }
