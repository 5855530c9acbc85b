package resp

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/refusal"
)

// During a rolling upgrade Atlantis may send SCAN to one version and GET to the other.
func TestOwnerLockDuringAnUpgrade(t *testing.T) {
	ctx, sys := t.Context(), newSystem(t)
	var upgraded atomic.Bool
	c := newClient(t, mustOpen(t, sys, func(cfg *Config) { cfg.Upgraded = upgraded.Load }))
	lock := sys.mustDo(t, lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/app", Path: "a", Workspace: "default"},
		Owner: lockcluster.Owner{ID: "ci"},
	}).Lock
	own, alias := lockPrefix+lock.Key.Text(), refusal.ScanKey(lock)
	for _, listed := range []string{own, alias} {
		upgraded.Store(listed == alias)
		for _, pattern := range []string{listPattern, "pr/acme/app*"} {
			if keys, _, err := c.Scan(ctx, 0, pattern, 0).Result(); err != nil || !slices.Equal(keys, []string{listed}) {
				t.Errorf("SCAN %s: %q (error: %v), want %q", pattern, keys, err, listed)
			}
		}
		if err := c.Get(ctx, alias).Err(); err != nil {
			t.Errorf("upgraded %t: GET of the alias: %v", upgraded.Load(), err)
		}
		if err := c.Get(ctx, own).Err(); (err != nil) != upgraded.Load() || err != nil && !strings.HasPrefix(err.Error(), "LOCKED") {
			t.Errorf("upgraded %t: GET of the lock's key: %v", upgraded.Load(), err)
		}
	}
}
