package rules

import (
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

func (p *Pull) leaving() bool { return p.view.Draining || p.moveTo != "" }

// handOver releases an idle pull request that should go to another replica, after a last copy.
func (p *Pull) handOver() {
	if !slices.ContainsFunc(p.view.Available, func(r ledger.Replica) bool { return r.Name == p.moveTo }) {
		p.moveTo = ""
	}
	switch {
	case p.Phase == Leaving && !p.leaving():
		p.Phase = Idle
	case !p.leaving() || p.copier.to != "":
	case p.Phase == Idle: // a replica may have just started or recovered, and an operator may have changed a lock
		p.Phase, p.copier = Leaving, copier{mark: p.copier.mark, planned: p.copier.planned}
		p.do(Sync{}, ReadStatus{})
	case p.Phase == Leaving && p.missingCopy().Holder == "" && !p.poster.worthWaiting(p.now) && !p.corrector.worthWaiting(p.now):
		p.Phase = Gone
		p.record(ledger.Command{}, handedOver, "to "+p.successor())
		p.save()
		p.do(HandOver{p.successor()})
	}
}

// successor prefers an operator's choice, then the holder of the copy.
func (p *Pull) successor() string {
	others := p.view.Available
	switch holder := slices.IndexFunc(others, func(r ledger.Replica) bool { return r.Boot == p.State.Seal.Holder }); {
	case p.moveTo != "":
		return p.moveTo
	case holder >= 0:
		return others[holder].Name
	case len(others) > 0:
		return others[p.Fence.Pull.Number%len(others)].Name
	}
	return p.Self
}
