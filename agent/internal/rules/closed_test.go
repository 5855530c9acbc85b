package rules

import (
	"slices"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

func includes[E Effect](effects []Effect) bool {
	return slices.ContainsFunc(effects, func(e Effect) bool {
		_, ok := e.(E)
		return ok
	})
}

// withOrder returns an idle pull request, and the tick that brings it an order.
func withOrder(order ledger.Order) (*Pull, Tick) {
	q := ledger.Inquiry{Revision: 1, MaxToken: lockcluster.Token{Epoch: 1, Counter: 1}, Generation: "g"}
	return &Pull{Phase: Idle, State: ledger.State{Generation: "g"}}, Tick{Activity: Ended, Inbox: []ledger.Entry{{Order: order, Argument: q.Argument()}}}
}

func TestGuardsOfReleaseAndForget(t *testing.T) {
	for name, c := range map[string]struct {
		change          func(*Pull, *Tick)
		release, forget bool
	}{
		"idle":               {func(*Pull, *Tick) {}, true, true},
		"a running command":  {func(p *Pull, t *Tick) { p.Phase, t.Activity = Running, Working }, false, false},
		"an unproven end":    {func(p *Pull, t *Tick) { p.Phase, t.Activity = Running, Silent }, false, false},
		"a waiting webhook":  {func(_ *Pull, t *Tick) { t.Inbox = append(t.Inbox, ledger.Entry{Command: forge.Plan}) }, false, false},
		"apply-unknown":      {func(p *Pull, _ *Tick) { p.State.ApplyUnknown = true }, false, true},
		"an order, no token": {func(_ *Pull, t *Tick) { t.Inbox[0].Argument = `{"Revision":1,"Generation":"g"}` }, false, true},
		"an API call since": {func(p *Pull, _ *Tick) {
			for _, e := range []Event{Requested{}, Tick{Activity: Ended}, Status{}} {
				p.Step(time.Time{}, e)
			}
		}, false, true},
	} {
		p, tick := withOrder(ledger.OrderRelease)
		c.change(p, &tick)
		if effects := p.Step(time.Time{}, tick); includes[ReleaseClosed](effects) != c.release || !includes[Save](effects) {
			t.Errorf("release, %s: %#v", name, effects)
		}
		p, tick = withOrder(ledger.OrderForget)
		c.change(p, &tick)
		if p.Step(time.Time{}, tick); p.State.Closed != c.forget {
			t.Errorf("forget, %s: closed %t", name, p.State.Closed)
		}
	}
}

func TestReleaseCleansUpButSparesNewerLocks(t *testing.T) {
	p, tick := withOrder(ledger.OrderRelease)
	p.State.Todo, p.State.Queue.Waits = []ledger.Command{named(forge.Plan)}, []ledger.Wait{{Keys: []lockcluster.Key{{Path: "a"}}, Ticket: 1}}
	var effects []Effect
	for _, e := range []Event{tick, ClosedReleased{}, Tick{Activity: Ended}, Status{Status: ledger.Status{Locks: make([]lockcluster.Lock, 1)}}} {
		effects = append(effects, p.Step(time.Time{}, e)...)
	}
	if s := p.State; includes[CleanUp](effects) || includes[Release](effects) || !includes[RemoveFiles](effects) || len(s.Todo)+len(s.Queue.Waits) > 0 || len(s.Notices) != 1 {
		t.Errorf("effects %#v, state %+v", effects, s)
	}
}

func TestForgetLeavesNothingForTheForge(t *testing.T) {
	p, tick := withOrder(ledger.OrderForget)
	p.State.ApplyUnknown, p.State.Suspect, p.State.Notices = true, []string{CheckApply}, []ledger.Notice{{Text: "unposted"}}
	var effects []Effect
	for _, e := range []Event{tick, Tick{Activity: Ended}, Status{}, Tick{Activity: Ended}} {
		effects = append(effects, p.Step(time.Unix(1, 0), e)...)
	}
	if !includes[CleanUp](effects) || !includes[Forget](effects) {
		t.Errorf("effects %#v, state %+v", effects, p.State)
	}
}
