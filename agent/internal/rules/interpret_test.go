package rules_test

import (
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

func untested(w *world) { w.untested = true }

// unparsed sends a comment that only an untested Atlantis takes for these words.
func (p *pull) unparsed(words string, s script) {
	p.send(ledger.Command{Command: forge.Command{Name: ledger.NameComment}}, s)
	p.requests[len(p.requests)-1].meaning, _ = forge.Accounts{}.ParseCommand(forge.GitHub, "", "atlantis "+words)
}

// update sends Bitbucket Cloud's event for a push or an edit.
func (p *pull) update(commit string) {
	p.send(ledger.Command{Command: forge.Command{Name: forge.Plan}, Pushed: true, Commit: commit}, p.w.usual)
}

// edit sends an update for which no delivery is owed.
func (p *pull) edit(commit string) {
	p.update(commit)
	p.requests[len(p.requests)-1].deliveries++
}

func TestRevisedPlanCommentKeepsApplyUnknown(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.say(p, "apply")
	s.await(p, "apply x@1")
	s.a.kill()
	s.expect(p, "apply x@1", "~outcome is unknown")
	p.send(ledger.Command{Command: forge.Command{Name: forge.Plan}, Revised: true}, s.usual)
	s.expect(p, "plan x@1")
	s.say(p, "apply")
	s.expect(p, "~outcome is unknown")
	s.say(p, "plan")
	s.expect(p, "plan x@1")
	s.say(p, "apply")
	s.expect(p, "apply x@1", "merge")
}

func TestTitleEditAfterAMoveKeepsThePlan(t *testing.T) {
	for name, pushKnown := range map[string]bool{"after a push": true, "without a known push": false} {
		t.Run(name, func(t *testing.T) {
			s := busy(t)
			p := s.planned("x")
			if pushKnown {
				p.update("one")
				s.expect(p, "plan x@1")
			}
			p.send(ledger.Command{Command: forge.Command{Name: forge.Plan, Extra: []string{"-target=a"}}, Commit: "one"}, s.usual)
			s.expect(p, "plan x@1 -target=a")
			p.order(ledger.OrderMove, "b")
			s.expect(p)
			p.edit("one")
			s.expect(p)

			p.head++
			p.update("two")
			p.update("two") // an edit replaces the waiting push
			s.expect(p, "plan x@2")
		})
	}
}

func TestTitleEditDoesNotReviveACancelledPush(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.update("two")
	s.say(p, "cancel")
	s.expect(p, "~cancelled before it started")
	p.edit("two")
	s.expect(p)
}

// A push back to the commit that this Atlantis saw last must not pass for an edit.
func TestPushIsPlannedWhateverAtlantisRemembers(t *testing.T) {
	p := rules.Pull{Phase: rules.Idle, State: ledger.State{Commit: "two"}}
	effects := p.Step(time.Time{}, rules.Loaded{
		Command: ledger.Command{Command: forge.Command{Name: forge.Plan}, Pushed: true, Commit: "one"},
		Webhook: forge.Webhook{Forge: forge.BitbucketCloud, Header: map[string]string{"X-Event-Key": "pullrequest:updated"}},
	})
	if got := effects[len(effects)-1].(rules.Send).Webhook.Header["X-Event-Key"]; got != "pullrequest:created" {
		t.Errorf("sent %s", got)
	}
}

// A tested Atlantis replies to a typo during an apply and a freeze.
func TestTypoIsAnsweredAtOnce(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("apply", script{work: time.Hour})
	s.await(p, "apply x@1")
	s.freeze = "frozen"
	s.say(p, "plan")
	p.unparsed("paln", s.usual)
	s.run(5 * time.Second)
	s.expectNow(p, "apply x@1", "reply")
}

func TestUnparsedCommentIsAnApplyOnAnUntestedVersion(t *testing.T) {
	s := busy(t, untested)
	p := s.planned("x")
	s.freeze = "frozen"
	p.unparsed("apply", s.usual)
	s.expect(p, "~was refused, and nothing ran: frozen")
	s.freeze = ""
	p.unparsed("paln", s.usual) // a typo refuses no apply that waits behind it
	p.unparsed("apply", s.usual)
	s.await(p, "apply x@1")
	s.a.kill()
	s.expect(p, "apply x@1", "~outcome is unknown")
	p.unparsed("apply", s.usual)
	s.expect(p, "~counts as an apply")
}

// If it was a plan, that needs a review, and the agent does not replay an older command over it.
func TestUnparsedCommentMayPlanOrUnlock(t *testing.T) {
	s := busy(t, untested)
	p := s.planned("x")
	p.unparsed("plan -- -target=a", s.usual)
	s.say(p, "apply")
	s.expect(p, "plan x@1 -target=a", "~before the current plan was made")
	s.loseFiles()
	s.expect(p, "~to plan again")
	s.say(p, "plan")
	s.expect(p, "plan x@1")
	p.unparsed("unlock", s.usual)
	s.expect(p, "unlock")
}

func TestRevisedApplyCommentIsRefused(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.send(ledger.Command{Command: forge.Command{Name: forge.Apply}, Revised: true}, s.usual)
	s.expect(p, "~edited or deleted")
	s.say(p, "apply")
	s.expect(p, "apply x@1", "merge")
}
