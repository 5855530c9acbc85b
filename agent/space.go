package agent

import (
	"cmp"
	"context"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// watchSpace keeps the shortage in the replica's record current, from before its first renewal until ctx ends. It is no
// part of the heartbeat, which a slow volume must not delay.
func (r *replica) watchSpace(ctx context.Context) {
	dirs := slices.Compact([]string{r.settings.DataDir, cmp.Or(r.settings.PlanDir, r.settings.DataDir)})
	known := space.None
	check := func() {
		shortage, cause := space.Check(dirs...)
		switch shortage {
		case known:
			return
		case space.None:
			r.Log.Info("the disk has enough space again")
		case space.Low:
			r.Log.Warn("the disk has little space: plans go to other replicas if they have more: free space, or enlarge the volume", "cause", cause)
		case space.Full:
			r.Log.Error("the disk is full or not writable: commands go to other replicas if they have space: free space, or repair the volume", "cause", cause)
		}
		known = shortage
		r.registration.SetShortage(shortage)
	}
	check()
	r.tasks.Go(func() {
		for ledger.Sleep(ctx, ledger.HeartbeatMax) {
			check()
		}
	})
}
