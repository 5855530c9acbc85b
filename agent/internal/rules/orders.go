package rules

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// cancelPatience is how long an interrupt waits for its cancel, which runs the workflow hooks.
	cancelPatience = 30 * time.Second
	signalRetry    = 250 * time.Millisecond
)

// obey executes the oldest order. Orders do not wait for commands.
func (p *Pull) obey() {
	i := slices.IndexFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Order != "" })
	if i < 0 {
		return
	}
	e := p.view.Inbox[i]
	var then []Effect
	switch e.Order {
	case ledger.OrderMove:
		p.moveTo = e.Argument
	case ledger.OrderPriority:
		p.setPriority(&p.State.OperatorPriority, ledger.PriorityOf(e.Argument))
	case ledger.OrderResume:
		p.State.ApplyUnknown = false
		if len(p.State.Todo) == 0 {
			p.State.NeedsPlan = "" // the plans stay discarded
		}
	case ledger.OrderInterrupt:
		if e.Argument == p.State.Generation && p.State.Interruptible() {
			then = p.interrupt()
		}
	}
	p.save(e)
	p.do(then...)
}

// interrupt gives up the running plan, and returns the delivery of the cancel for its remaining projects.
func (p *Pull) interrupt() []Effect {
	f := &p.flight
	i := slices.IndexFunc(f.jobs, func(j job) bool { return isPlan(j.Command) && j.stage == owesResult })
	f.finish(isPlan)
	f.discard, f.signalIn = textInterrupted, window{p.now, p.now.Add(cancelPatience)}
	p.State.NeedsPlan, p.State.Interrupted = textInterrupted, p.State.Generation
	p.abandon()
	if i < 0 { // no project remains, and Atlantis would keep the cancel for the next command
		return nil
	}
	cancel := named(forge.Cancel)
	cancel.User, cancel.Why = f.jobs[i].User, "an operator interrupts the plan"
	p.begin(cancel)
	return []Effect{Send{Command: cancel}}
}

// signal interrupts the plan's processes after the cancel has ended. Otherwise its next project would start.
func (p *Pull) signal() {
	w := p.flight.signalIn
	if !w.from.IsZero() && !p.now.Before(w.from) && (p.view.Activity == Working || p.now.After(w.to)) {
		p.do(Signal{})
	}
}

// apply ends the signalling: after a second signal Terraform exits without releasing its state lock.
func (s Signalled) apply(p *Pull) {
	p.flight.signalIn.from = time.Time{}
	if s.Processes == 0 { // the plan is between two steps
		p.flight.signalIn.from = p.now.Add(signalRetry)
	}
}
