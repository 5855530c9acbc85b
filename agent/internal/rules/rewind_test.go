package rules_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// rewind does to a pull request's records what a recovery or a restore does.
func (p *pull) rewind(cause ledger.Rewind) {
	p.w.trace(p.id.String(), string(cause))
	p.inbox, p.owner, p.fence = nil, nil, p.w.commit()
	p.state.Rewound, p.state.Ownership, p.state.Seal = cause, 0, ledger.Seal{}
}

func TestRecoveryPlansAgainAndKeepsWaiters(t *testing.T) {
	s := busy(t)
	holder, waiter := s.planned("x"), s.planned("x")
	s.say(holder, "plan -- -target=one")
	s.expect(holder, "plan x@1 -target=one")
	s.say(holder, "apply")
	holder.rewind(ledger.RewindRecovery)
	waiter.rewind(ledger.RewindRecovery)
	s.expect(holder, "~was recovered", "plan x@1 -target=one")
	s.expect(waiter, "~keeps its place")
	s.a.kill() // the next takeover is an ordinary one
	s.say(holder, "apply")
	s.expect(holder, "apply x@1 -target=one", "merge")
	s.expect(waiter, "~turn in the queue", "plan x@1")
}

// The first replica still has the files and the mark of a plan that another one has applied since.
func TestRecoveryTrustsNoMark(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	survivor := p.records
	survivor.state, survivor.projects = cloneState(p.state), maps.Clone(p.projects)
	p.order(ledger.OrderMove, "b")
	s.say(p, "apply -d x")
	s.expect(p, "apply x@1")
	p.records = survivor
	p.rewind(ledger.RewindRecovery)
	s.expect(p, "~was recovered", "plan x@1", "plan y@1")
}

func TestRewindDuringAnApply(t *testing.T) {
	for _, cause := range []ledger.Rewind{ledger.RewindRecovery, ledger.RewindRestore, ledger.RewindLoss} {
		s := busy(t)
		p := s.planned("x")
		p.comment("apply", script{work: 20 * time.Second})
		s.await(p, "apply x@1")
		p.rewind(cause)
		s.expect(p, "apply x@1", "~outcome of an apply is unknown")
		p.rewind(cause)
		s.expect(p, "~outcome of an apply is unknown")
		s.say(p, "apply")
		s.expect(p, "~was refused")
		s.say(p, "plan")
		s.expect(p, "plan x@1")
		s.say(p, "apply")
		s.expect(p, "apply x@1", "merge")
	}
}

// The first waiter gets the lock before an agent has taken it over. The backup is of a cluster with a longer log.
func TestRestoreNeedsAPersonsPlan(t *testing.T) {
	s := busy(t)
	holder, first, second := s.planned("x", "y"), s.planned("x"), s.planned("x")
	holder.state.PlannedAt, holder.state.CancelledAt = 1<<40, 1<<40
	for _, p := range []*pull{holder, first, second} {
		p.rewind(ledger.RewindRestore)
	}
	s.release(holder, "x")
	s.expect(holder, "~restored from a backup")
	s.expect(first, "~has left the queue")
	s.expect(second, "~has left the queue")
	s.say(holder, "apply")
	s.expect(holder, "~was refused")
	s.say(holder, "plan")
	s.expect(holder, "plan x@1", "plan y@1")
	s.say(holder, "apply")
	s.expect(holder, "apply x@1", "apply y@1", "merge")
}

func TestRestoreReplaysNothingAfterACrash(t *testing.T) {
	for fuse := 1; fuse <= 12; fuse++ {
		s := busy(t)
		p := s.planned("x")
		p.rewind(ledger.RewindRestore)
		s.replicas[1].fuse = fuse // a has not yet noticed the end of its ownership
		s.run(time.Minute)
		p.journal = slices.Compact(p.journal) // a notice is posted at least once
		s.expect(p, "~restored from a backup")
	}
}
