// Package rules decides what the owner of a pull request does. It has no clock, randomness or I/O: package owner
// feeds it events and performs its effects, and so does the simulation in its tests. See agent/DESIGN.md.
package rules

import (
	"slices"
	"strconv"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

// lingerTime is how long a pull request without status and locks keeps its owner, for an API call that needs one.
const lingerTime = 10 * time.Second

// Phase is the stage of an ownership.
type Phase int

// The phases.
const (
	TakingOver Phase = iota // the files are not known to agree with the state
	Settling                // nothing runs; the state and the files' mark are brought up to date
	Idle                    // the files are marked, and may be copied
	Running                 // Atlantis may be working on the pull request
	Leaving                 // idle, and the last copy before a handover is being confirmed
	Gone                    // handed over or forgotten
)

// Config is constant for one ownership.
type Config struct {
	Fence        ledger.Fence
	Self         string // the replica's name
	Nonce        string // unique to this ownership
	Executable   string // Atlantis's --executable-name
	PolicyChecks bool
	Tested       bool // this version of Atlantis parses comments as the agent does
	KeyOf        func(compat.ProjectStatus) lockcluster.Key
}

// Pull is the state machine of one ownership. Only Config must be set.
type Pull struct {
	Config
	State ledger.State // what [Save] stores
	Phase Phase

	flight      flight
	copier      copier
	poster      caller
	corrector   corrector
	outcomes    map[lockcluster.Key]lockcluster.Result // of waits that have ended, by their first key
	moveTo      string                                 // the replica that an operator has chosen
	emptyAt     time.Time                              // since when it has neither status nor locks
	generations int

	now     time.Time
	view    Tick // the latest
	effects []Effect
}

// Step applies an event and returns its effects. The caller performs them in order. The last one may have a response,
// which must be the next event. Step changes only p.
func (p *Pull) Step(now time.Time, e Event) []Effect {
	p.now, p.effects = now, nil
	e.apply(p)
	return p.effects
}

func (p *Pull) do(effects ...Effect) { p.effects = append(p.effects, effects...) }

// save stores the state as it is at the end of the step.
func (p *Pull) save(done ...ledger.Entry) {
	p.State.Running, p.State.Finishing = p.flight.record()
	p.do(Save{done})
}

// touch voids the files' mark and seal. It must be saved before Atlantis gets anything.
func (p *Pull) touch() {
	p.generations++
	p.State.Generation, p.State.Seal = p.Nonce+strconv.Itoa(p.generations), ledger.Seal{}
}

// apply runs the first rule that has something to do.
func (t Tick) apply(p *Pull) {
	p.view = t
	for _, rule := range []func(*Pull){
		(*Pull).advance, (*Pull).obey, (*Pull).signal, (*Pull).tendQueue, (*Pull).correctChecks, (*Pull).postNotice,
		(*Pull).handOver, (*Pull).loadNext, (*Pull).announceWaits, (*Pull).replan, (*Pull).copyFiles, (*Pull).forget,
	} {
		if len(p.effects) == 0 && p.Phase != Gone {
			rule(p)
		}
	}
}

// advance follows the census.
func (p *Pull) advance() {
	switch {
	case p.Phase == TakingOver:
		p.do(Inspect{})
	case p.view.Activity != Ended && p.Phase != Running:
		p.begin(named(nameStray))
		p.save()
	case p.view.Activity == Ended && (p.Phase == Running || p.Phase == Settling):
		p.Phase = Settling
		if p.State.Closed {
			p.cleanUp()
		}
		p.do(ReadStatus{})
	}
}

// cleanUp repeats that of a close, which a plan may have outlasted.
func (p *Pull) cleanUp() {
	p.abandon()
	p.do(CleanUp{}, RemoveFiles{})
}

func (p *Pull) forget() {
	if p.AtRest() && len(p.State.Todo)+len(p.State.Notices) == 0 && !p.hasSuspects() && !p.emptyAt.IsZero() && (p.State.Closed || p.now.Sub(p.emptyAt) > lingerTime) {
		p.Phase = Gone
		p.do(RemoveFiles{}, Forget{})
	}
}

// AtRest reports whether no command runs or waits, which is the turn of a [Requested].
func (p *Pull) AtRest() bool { return p.Phase == Idle && len(p.view.Inbox) == 0 && !p.leaving() }

// Gate is what the Redis front must know about a pull request. It applies before the effects of the latest step.
type Gate struct {
	Open      bool             // the takeover is complete
	Unlocking bool             // Atlantis may delete the locks
	Probing   bool             // an executed unlock must be reported as [Unlocked]
	Queueing  bool             // a refused lock is worth waiting for
	Applying  bool             // infrastructure may be changing
	Writers   []ledger.Command // see [Conceals]
	Waits     []ledger.Wait
	Priority  lockcluster.Priority
}

// Gate returns the current gate.
func (p *Pull) Gate() Gate {
	s, writer := &p.State, p.flight.writer()
	return Gate{
		Open:      s.Ownership == p.Fence.Revision && p.Phase != Gone,
		Unlocking: p.flight.owes(is(forge.Unlock, ledger.NameClose)) || p.flight.owes(isRequest) || p.flight.owes(isUnparsed),
		Probing:   p.flight.owes(is(forge.Unlock)) && len(s.Queue.Waits)+len(s.Todo) > 0,
		Queueing:  writer != nil && isPlan(writer.Command) && writer.stage == owesResult && !s.Closed,
		Applying:  p.flight.owes(ledger.Command.ChangesState),
		Writers:   p.flight.writers(),
		Waits:     slices.Clone(s.Queue.Waits), Priority: s.Priority(),
	}
}
