package owner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
)

func statusOfOneProject(status compat.ProjectPlanStatus) []byte {
	return fmt.Appendf(nil, `{"Pull":{"Num":1,"BaseRepo":{"FullName":"acme/infra","VCSHost":{"Hostname":"github.com"}}},
		"Projects":[{"RepoRelDir":"a","Workspace":"default","Status":%d}]}`, status)
}

// afterResult returns a pull request in that state after a plan's status was stored at log index 100.
func afterResult(state ledger.State) *pull {
	p := &pull{m: &Manager{Config: Config{Store: &ledger.Store{}}}, state: state}
	p.recordResult(front.Stored{Index: 100, Written: statusOfOneProject(compat.Planned)})
	return p
}

func planAt(received uint64, extra ...string) ledger.Command {
	return ledger.Command{Command: forge.Command{Name: plan, Extra: extra}, User: "developer", Received: received}
}

func TestApplyRequestedDuringAPlanIsRefused(t *testing.T) {
	p := afterResult(ledger.State{Running: []ledger.Command{planAt(10)}, PlannedAt: 11, CancelledAt: 20})
	for requested, want := range map[uint64]string{15: "cancelled", 50: "before the current plan", 100: "before the current plan"} {
		if why := p.objection(requested); !strings.Contains(why, want) {
			t.Errorf("an apply at %d: %q, want %q", requested, why, want)
		}
	}
	if why := p.objection(101); why != "" {
		t.Errorf("a later apply: %q", why)
	}
}

func TestOverlappingPlanIsNotRemembered(t *testing.T) {
	p := afterResult(ledger.State{Running: []ledger.Command{planAt(10), planAt(11, "-destroy")}})
	if plans := p.state.Plans; len(plans) != 1 || len(plans[0].Extra) != 0 {
		t.Errorf("remembered %+v, want the plan that Atlantis ran", plans)
	}
}

func TestOnlyALaterPlanEndsAnInterruption(t *testing.T) {
	pushed := planAt(60)
	pushed.Pushed = true
	for name, c := range map[string]struct {
		cmd             ledger.Command
		unknown, closed bool
	}{"earlier comment": {planAt(40), true, true}, "later push": {pushed, true, false}, "later comment": {planAt(60), false, false}} {
		running := func() []ledger.Command { return []ledger.Command{c.cmd} }
		unknown := afterResult(ledger.State{Running: running(), ApplyUnknown: true, InterruptedAt: 50}).state.ApplyUnknown
		closed := afterResult(ledger.State{Running: running(), Closed: true, InterruptedAt: 50}).state.Closed
		if unknown != c.unknown || closed != c.closed {
			t.Errorf("%s: apply unknown %t, closed %t", name, unknown, closed)
		}
	}
}

func TestUnreadRefusalIsPostedAgain(t *testing.T) {
	p := &pull{activity: activity{refusal: noticePrefix + "frozen", reads: 1}}
	p.starting()
	p.repostRefusal()
	if n := p.state.Notices; len(n) != 1 || n[0] != (ledger.Notice{Text: "frozen"}) {
		t.Errorf("notices: %+v", n)
	}
}

func TestUnlockOutlastsTheResultOfAnEarlierPlan(t *testing.T) {
	unlocking := ledger.Command{Command: forge.Command{Name: unlock}, User: "developer"}
	if running := afterResult(ledger.State{Running: []ledger.Command{planAt(10), unlocking}}).state.Running; len(running) != 1 || running[0].Name != unlock {
		t.Errorf("running after plan, unlock: %+v", running)
	}
	if running := afterResult(ledger.State{Running: []ledger.Command{unlocking, planAt(10)}}).state.Running; len(running) != 0 {
		t.Errorf("running after unlock, plan: %+v", running)
	}
}

func TestCommandInterruptedWhileAnApplyIsUnknownIsReported(t *testing.T) {
	p := &pull{m: &Manager{}, state: ledger.State{ApplyUnknown: true, Running: []ledger.Command{planAt(10)}}}
	p.recover(ledger.Status{})
	if n := p.state.Notices; len(p.state.Todo) != 0 || len(n) != 1 || !strings.Contains(n[0].Text, "Repeat it") {
		t.Errorf("to do: %+v, notices: %+v", p.state.Todo, n)
	}
}

func TestOnlyADiscardedAutoplanFailsTheApplyCheck(t *testing.T) {
	for name, c := range map[string]struct {
		pushed    bool
		status    compat.ProjectPlanStatus
		discarded []bool // for each write
		user      string
	}{
		"autoplan":                 {true, compat.Planned, []bool{true}, "developer"},
		"failed autoplan":          {true, compat.PlanErrored, []bool{true}, "developer"},
		"timeout after the commit": {true, compat.Planned, []bool{false, true}, "developer"},
		"plan comment":             {false, compat.Planned, []bool{true}, ""},
	} {
		cmd := planAt(10)
		cmd.Pushed = c.pushed
		p := &pull{m: &Manager{Config: Config{Store: &ledger.Store{}}}, state: ledger.State{Running: []ledger.Command{cmd}}}
		for _, discarded := range c.discarded {
			p.recordResult(front.Stored{Discarded: discarded, Written: statusOfOneProject(c.status)})
		}
		if n := p.state.Notices; len(n) != 1 || n[0].User != c.user || p.state.NeedsPlan != textWriteFailed {
			t.Errorf("%s: notices %+v, needs a plan: %q", name, n, p.state.NeedsPlan)
		}
	}
}

func TestPossibleFalseCheckIsReported(t *testing.T) {
	pushed := planAt(20)
	pushed.Pushed = true
	for name, end := range map[string]func(*pull){
		"takeover": func(p *pull) { p.recover(ledger.Status{}) },
		"discarded": func(p *pull) {
			p.recordResult(front.Stored{Discarded: true, Written: statusOfOneProject(compat.PlanErrored)})
		},
	} {
		// The older plan has ended without a result.
		p := &pull{m: &Manager{Config: Config{Store: &ledger.Store{}}}, state: ledger.State{Running: []ledger.Command{planAt(10), pushed}}}
		end(p)
		if n := p.state.Notices; len(n) != 1 || !strings.Contains(n[0].Text, textFalseCheck) {
			t.Errorf("%s: notices %+v", name, n)
		}
	}
}

func TestRefusalIsNotRepeatedAfterALaterResult(t *testing.T) {
	p := afterResult(ledger.State{Running: []ledger.Command{planAt(10)}, Posting: ledger.Notice{User: "developer", Text: "apply was refused"}})
	if n := p.state.Posting; n.Text != "" {
		t.Errorf("a successor would post %q", n.Text)
	}
}
