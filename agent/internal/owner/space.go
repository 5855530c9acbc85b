package owner

import (
	"cmp"
	"context"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// avoidable returns this replica's shortage if a pull request would escape it by moving.
func (m *Manager) avoidable(v *ledger.View) space.Shortage {
	own := v.Replicas[m.Self.Name].Shortage
	if own != space.None && slices.ContainsFunc(v.Available(), func(name string) bool { return v.Replicas[name].Shortage < own }) {
		return own
	}
	return space.None
}

// fitsOn reports whether a replica has the pull request's copy, or may have room for it.
func (p *pull) fitsOn(r ledger.Replica) bool {
	return r.Shortage == space.None || r.Shortage == space.Low && p.rules.Phase == rules.Leaving || r.Boot == p.rules.State.Seal.Holder
}

// restarted reports whether the replica of an unreleased ownership is back. It may have the only copy of the plans, so it
// takes them even during a shortage.
func restarted(v *ledger.View, o ledger.Owner) bool {
	r, running := v.Replicas[o.Name]
	return running && o.Boot != "" && !r.Stopping && !v.Drained[o.Name]
}

// needsSpace reports whether the pull request should move before its next command. One without a command stays: a move
// can cost its plans, and all together could fill the next replica.
func (p *pull) needsSpace(shortage space.Shortage, inbox []ledger.Entry) bool {
	if shortage == space.None || p.rules.Phase != rules.Idle && p.rules.Phase != rules.Leaving {
		return false
	}
	for _, e := range inbox {
		if e.Order == "" && e.Command != ledger.NameLabels && e.Command != ledger.NameComment {
			return shortage == space.Full || e.Command == forge.Plan || e.Command == ledger.NameAutoplan
		}
	}
	return len(p.rules.State.Todo) > 0
}

// removeFiles deletes the pull request's files. If the volume does not allow that, it ends the ownership as a crash
// would: a handover needs the takeover or clean-up that is stuck here.
func (p *pull) removeFiles(ctx context.Context) error {
	err := p.m.Disk.Remove(p.id.Repo, p.id.Number)
	var shortage space.Shortage
	p.m.Mirror.Read(func(v *ledger.View) { shortage = p.m.avoidable(v) })
	if err == nil || shortage != space.Full {
		return err
	}
	return cmp.Or(p.m.Store.Release(ctx, p.Fence(), ""), ledger.ErrFenced)
}
