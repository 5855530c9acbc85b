package owner

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

const (
	unconfirmedMax    = 100
	unconfirmedAgeMax = 10 * time.Minute
	// unconfirmedPause separates equal notices, because some forges repeat a rejected webhook.
	unconfirmedPause = time.Minute
)

// unconfirmed has the notices for webhooks that the cluster has not confirmed, so they exist only in memory.
type unconfirmed struct {
	mu   sync.Mutex // guards keys
	keys map[string]struct{}
}

func (u *unconfirmed) add(key string) (added bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, known := u.keys[key]; known || len(u.keys) >= unconfirmedMax {
		return false
	}
	u.keys[key] = struct{}{}
	return true
}

func (u *unconfirmed) remove(key string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.keys, key)
}

// ReportUnconfirmed posts, in the background, that the inbox has not taken a command for that reason.
func (m *Manager) ReportUnconfirmed(id ledger.PullID, t forge.Template, cmd ledger.Command, reason error) {
	if cmd.Name == ledger.NameClose || cmd.Name == ledger.NameLabels {
		return
	}
	repeat := "comment it again"
	if cmd.Pushed {
		repeat = "comment `" + m.Settings.Executable + " plan`"
	}
	n := ledger.Notice{At: time.Now(), Text: "the lock cluster did not confirm " + rules.Subject(cmd) + ". It may still run, once. " +
		"If it has not started a minute after the cluster is back, " + repeat}
	if errors.Is(reason, ledger.ErrInboxFull) {
		n.Text = rules.Subject(cmd) + " was not run, because too many commands are waiting. Wait, then " + repeat
	}
	key := id.Key() + " " + n.Text
	added := m.unconfirmed.add(key)
	if !added {
		return
	}
	go func() {
		defer m.unconfirmed.remove(key)
		ctx, cancel := context.WithTimeout(context.Background(), unconfirmedAgeMax)
		defer cancel()
		for ctx.Err() == nil && m.post(ctx, id, t, n) == rules.Retriable {
			ledger.Sleep(ctx, rules.Backoff(time.Since(n.At)))
		}
		ledger.Sleep(ctx, unconfirmedPause)
	}()
}
