package owner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// Intervals at which Atlantis's /status is read while a command may be running, and otherwise.
	busyPoll = 50 * time.Millisecond
	idlePoll = time.Second
	// silenceMax is how long Atlantis may fail to answer before the replica counts as unresponsive.
	silenceMax = 3 * time.Second
)

// monitor is what is known about Atlantis. It counts operations, but does not say whose they are.
type monitor struct {
	client atomic.Pointer[child.Client] // set before the first response

	mu       sync.Mutex // guards what follows
	answered time.Time
	idle     time.Time // start of the last request that found no operation
}

func (a *monitor) idleAt() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.idle
}

// Responsive reports whether Atlantis has answered recently.
func (m *Manager) Responsive() bool {
	m.atlantis.mu.Lock()
	defer m.atlantis.mu.Unlock()
	return time.Since(m.atlantis.answered) < silenceMax
}

// WatchAtlantis polls Atlantis's status until ctx ends.
func (m *Manager) WatchAtlantis(ctx context.Context, client *child.Client) {
	m.atlantis.client.Store(client)
	var polled time.Time
	for ok := true; ok; ok = ledger.Sleep(ctx, busyPoll) {
		busy := slices.DeleteFunc(m.all(), func(p *pull) bool { return !p.dirty() })
		if len(busy) == 0 && time.Since(polled) < idlePoll {
			continue
		}
		polled = time.Now()
		limited, cancel := context.WithTimeout(ctx, silenceMax)
		status, err := client.Status(limited)
		if cancel(); err != nil || status.ShuttingDown {
			continue
		}
		m.atlantis.mu.Lock()
		if m.atlantis.answered = time.Now(); status.InProgress == 0 {
			m.atlantis.idle = polled
		}
		m.atlantis.mu.Unlock()
		if status.InProgress == 0 {
			for _, p := range busy {
				p.wake()
			}
		}
	}
}
