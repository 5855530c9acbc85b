package rules

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// cancelPatience is how long an interrupt waits for its cancel, which runs the workflow hooks.
	cancelPatience = 30 * time.Second
	signalRetry    = 250 * time.Millisecond
)

// interruption is the progress of an [ledger.OrderInterrupt].
type interruption struct {
	order     uint64    // its revision; 0: nothing is to be signalled
	next      time.Time // of the next search for processes
	deadline  time.Time // for the end of the cancel
	processes int       // signalled so far
	stage     stage     // of the plan
}

// obey executes the oldest order. Orders do not wait for commands.
func (p *Pull) obey() {
	i := slices.IndexFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Order != "" })
	if i < 0 {
		return
	}
	e := p.view.Inbox[i]
	if e.Order != ledger.OrderOwn && e.Order != ledger.OrderVerify && e.Order != ledger.OrderRelease {
		p.record(named(string(e.Order)), ordered, shownArgument(e))
	}
	var then []Effect
	switch e.Order {
	case ledger.OrderMove:
		p.moveTo = e.Argument
	case ledger.OrderPriority:
		p.setPriority(&p.State.OperatorPriority, ledger.PriorityOf(e.Argument))
	case ledger.OrderResume:
		if p.State.ApplyUnknown {
			p.State.ApplyUnknown = false
			p.announcePlan("an operator resumed this pull request after an interrupted apply")
		}
		if len(p.State.Todo) == 0 {
			p.State.NeededPlan, p.State.NeedsPlan = cmp.Or(p.State.NeedsPlan, p.State.NeededPlan), "" // the plans stay discarded
		}
	case ledger.OrderRelease:
		then = p.obeyRelease(e)
	case ledger.OrderForget:
		p.obeyForget(e)
	case ledger.OrderVerify:
		p.suspect(strings.Split(e.Argument, ",")...)
	case ledger.OrderInterrupt:
		if e.Argument == p.State.Generation && p.State.Interruptible() {
			then = p.interrupt(e.Revision)
		}
	}
	p.save(e)
	p.do(then...)
}

func shownArgument(e ledger.Entry) string {
	if e.Order == ledger.OrderMove || e.Order == ledger.OrderPriority {
		return "to " + cmp.Or(e.Argument, "that of the labels")
	}
	return ""
}

// interrupt gives up the running plan, and returns the delivery of the cancel for its remaining projects.
func (p *Pull) interrupt(order uint64) []Effect {
	f := &p.flight
	i := slices.IndexFunc(f.jobs, func(j job) bool { return isPlan(j.Command) && j.stage == owesResult })
	f.finish(isPlan)
	if i < 0 && f.discard == "" && !f.has(isRequest) {
		f.stop.stage = finishing
	} else if i >= 0 {
		f.stop.stage = owesResult
	}
	f.discard, f.stop.order, f.stop.processes = textInterrupted, order, 0
	p.State.NeedsPlan, p.State.Interrupted = textInterrupted, p.State.Generation
	p.abandon()
	// Atlantis keeps a cancel that comes too late for the next command. After a push, its hooks wait for the plan's clone.
	pushed := slices.ContainsFunc(p.view.Inbox, func(e ledger.Entry) bool { return e.Command == ledger.NameAutoplan })
	if i < 0 || pushed || p.State.Closed || f.has(is(forge.Cancel)) {
		return nil
	}
	f.stop.deadline = p.now.Add(cancelPatience)
	cancel := named(forge.Cancel)
	cancel.User, cancel.Why = f.jobs[i].User, "an operator interrupts the plan"
	p.begin(cancel)
	return []Effect{Send{Command: cancel}}
}

// signal interrupts the plan's processes after the cancel has ended. Otherwise its next project would start.
func (p *Pull) signal() {
	stop := p.flight.stop
	// Atlantis goes on after a failed hook, and never cancels the first project. After the result, hooks may finish.
	if stop.order == 0 || stop.processes > 0 && stop.stage == finishing {
		return
	}
	if p.now.After(stop.next) && (p.view.Activity == Working || p.now.After(stop.deadline)) {
		p.do(Signal{stop.order})
	}
}

func (s Signalled) apply(p *Pull) {
	stop := &p.flight.stop
	stop.next, stop.processes = p.now.Add(signalRetry), stop.processes+s.Processes
}
