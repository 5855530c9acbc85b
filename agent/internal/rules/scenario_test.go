package rules_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// scenario is a scripted history on replica a, where another pull request's apply keeps running. Hooks take 6 s.
type scenario struct {
	*world
	t *testing.T
	a *process
}

func busy(t *testing.T, options ...func(*world)) scenario {
	s := scenario{world: newWorld(1), t: t}
	s.a, s.log, s.usual.preHook = s.replicas[0], &strings.Builder{}, 6*time.Second
	for _, option := range options {
		option(s.world)
	}
	t.Cleanup(func() {
		s.stop()
		if len(s.violations) > 0 || t.Failed() {
			t.Errorf("violations: %q\n%s", s.violations, s.log)
		}
	})
	other := s.open("other")
	s.say(other, "plan")
	s.settle(other)
	other.comment("apply", script{work: 100 * time.Hour})
	s.await(other, "apply other@1")
	return s
}

func withPolicies(w *world)    { w.policies = true }
func withoutAutoplan(w *world) { w.autoplan = false }
func withoutProcfs(w *world)   { w.procfs = false }

func (s scenario) say(p *pull, comments ...string) {
	for _, words := range comments {
		p.comment(words, s.usual)
	}
}

// planned opens a pull request, and waits until its plans are copied.
func (s scenario) planned(dirs ...string) *pull {
	p := s.open(dirs...)
	if !s.autoplan {
		s.say(p, "plan")
	}
	s.settle(p)
	p.journal = nil
	return p
}

func (s scenario) within(limit time.Duration, what string, done func() bool) {
	s.t.Helper()
	for ; !done(); limit -= step {
		if limit <= 0 {
			s.t.Fatalf("%s: not in time", what)
		}
		s.run(step)
	}
}

func (s scenario) await(p *pull, line string) {
	s.t.Helper()
	s.within(time.Minute, line, func() bool { return slices.Contains(p.journal, line) })
}

// expect waits for rest, and compares what has happened since the last call.
func (s scenario) expect(p *pull, want ...string) {
	s.t.Helper()
	s.settle(p)
	s.expectNow(p, want...)
}

// expectNow takes a line that begins with "~" for a part of a notice.
func (s scenario) expectNow(p *pull, want ...string) {
	s.t.Helper()
	if !slices.EqualFunc(p.journal, want, func(got, want string) bool { return got == want || want[0] == '~' && strings.Contains(got, want[1:]) }) {
		s.t.Fatalf("got %q\nwant %q", p.journal, want)
	}
	p.journal = nil
}

// loseFiles kills replica a, and deletes all copies.
func (s scenario) loseFiles() {
	s.a.kill()
	for _, r := range s.replicas {
		clear(r.archives)
	}
}

func TestPlanWithoutAResultIsNotRepeated(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan -- -destroy", script{ending: forgeError})
	s.say(p, "plan -- -var=reviewed")
	s.expect(p, "plan x@1 -var=reviewed")
	s.loseFiles()
	s.expect(p, "~planning again", "plan x@1 -var=reviewed")
}

// The owner dies between Atlantis's write and its own record of that result.
func TestUnrecordedResultRevivesNoOlderCommand(t *testing.T) {
	s := busy(t, withoutAutoplan)
	p := s.planned("x", "y")
	p.push(s.usual)
	s.say(p, "plan -d y")
	s.run(5 * time.Second)
	s.a.fuse = 1
	s.expect(p, "plan y@2", "~planning again", "plan y@2")
}

// The interrupted command has the arguments of the full plan, but may never replace the targeted one.
func TestInterruptedPlanWidensNoReplay(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	s.say(p, "plan -d y -- -target=one")
	s.expect(p, "plan y@1 -target=one")
	s.a.fuse = 4
	p.comment("plan -d y", script{ending: declined})
	s.expect(p, "~planning again", "plan x@1")
}

// A plan can have run without leaving the inbox. A cancel then drops it.
func TestInterruptedPlanReplacesAScheduledOne(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.a.fuse = 4
	s.say(p, "plan -- -target=one")
	s.run(time.Second)
	p.state.Todo = p.state.Plans
	s.say(p, "cancel")
	s.expect(p, "~Comment `atlantis plan`", "~cancelled")
}

// A repeated full plan overwrites a newer targeted one, which must follow. If it cannot, the old arguments do not stay.
func TestUnfinishedReplayDiscardsThePlans(t *testing.T) {
	for name, disturb := range map[string]func(scenario, *pull){
		"no result": func(s scenario, _ *pull) { s.usual.ending = forgeError },
		"overlap": func(s scenario, p *pull) {
			p.comment("plan", script{ending: forgeError, forge: time.Minute})
			s.say(p, "plan -d x")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := busy(t)
			p := s.planned("x", "y")
			s.loseFiles()
			s.say(p, "plan -d y -- -target=one")
			s.await(p, "plan x@1")
			disturb(s, p)
			s.settle(p)
			if last := p.journal[len(p.journal)-1]; !strings.Contains(last, "the plans were discarded") {
				t.Errorf("ended with %q", last)
			}
		})
	}
}

func TestQueueRepeatsTheRefusedCommand(t *testing.T) {
	s := busy(t, withoutAutoplan)
	holder, p := s.planned("s"), s.open("s", "t")
	s.say(p, "plan -d s -- -target=one")
	s.expect(p)
	holder.close()
	s.settle(holder)
	s.expect(p, "~turn in the queue", "plan s@1 -target=one")
}

func TestReopenedPullRequestKeepsItsPlans(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	p.comment("plan", script{ending: forgeError, forge: 5 * time.Second})
	s.run(time.Second)
	p.close()
	p.push(s.usual)
	s.expect(p, "plan x@2", "plan y@2")
	s.say(p, "plan -d x")
	s.expect(p, "plan x@2")
	s.say(p, "apply -d x")
	s.expect(p, "apply x@2")
	s.say(p, "apply -d y")
	s.expect(p, "apply y@2", "merge")
}

func TestApplyDuringAPlanIsRefused(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.push(s.usual)
	s.run(7 * time.Second)
	s.say(p, "apply")
	s.expect(p, "plan x@2", "~requested before the current plan")
}

func TestApplyBehindAPolicyCheckIsRecorded(t *testing.T) {
	s := busy(t, withPolicies)
	p := s.planned("x", "y")
	s.say(p, "apply -d x", "plan -d y")
	s.await(p, "plan y@1")
	s.say(p, "apply -d y")
	s.await(p, "apply y@1")
	s.a.kill()
	s.expect(p, "apply x@1", "plan y@1", "apply y@1", "~outcome is unknown")
	p.push(s.usual) // is no person's decision
	s.expect(p, "plan x@2", "plan y@2")
	s.say(p, "apply", "plan")
	s.expect(p, "~refused, and nothing ran: an apply was interrupted", "plan x@2", "plan y@2")
	s.say(p, "apply")
	s.expect(p, "apply x@2", "apply y@2", "merge")
}

// Wherever its owner dies, an apply that Atlantis has received is neither delivered again nor reported as refused.
func TestApplyLeavesTheInboxBeforeItsDelivery(t *testing.T) {
	for effects := range 9 {
		s := busy(t)
		p := s.planned("x", "y")
		s.a.fuse = 1 + effects
		s.say(p, "apply -d x")
		s.settle(p)
		deliveries, refused := p.requests[1].deliveries, strings.Contains(strings.Join(p.journal, "\n"), "was refused")
		if !s.a.dead || deliveries > 1 || deliveries == 1 && refused {
			t.Errorf("after %d effects (dead: %t): %d deliveries, %q", effects, s.a.dead, deliveries, p.journal)
		}
	}
}

func TestUnlockDuringAPlanReleases(t *testing.T) {
	s := busy(t)
	p := s.open("x")
	s.run(time.Second)
	p.comment("unlock", script{})
	s.expect(p, "plan x@1", "unlock")
	if s.locks["x"].holder != nil {
		t.Error("the lock is held")
	}
}

func TestPausedAgentDiscardsAnUncheckedPlan(t *testing.T) {
	s := busy(t, withPolicies)
	p := s.planned("x")
	for range 6 { // the write is lost, or arrives after Atlantis has given up
		s.say(p, "plan")
		s.run(8500 * time.Millisecond)
		s.a.resumes = s.now.Add(9 * time.Second)
		s.expect(p, "plan x@1", "~could not be stored in time")
		s.say(p, "apply")
		s.expect(p, "~was refused")
	}
}

func TestFinishedApplyIsNotUnknown(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	s.say(p, "apply -d typo")
	s.expect(p)
	s.say(p, "apply -d x")
	s.expect(p, "apply x@1")
	s.a.kill()
	s.say(p, "apply -d y")
	s.expect(p, "apply y@1", "merge")
}

func TestSecondPlansSurvive(t *testing.T) {
	s := busy(t, withPolicies)
	p := s.planned("x")
	p.push(s.usual)
	s.await(p, "plan x@2")
	s.run(s.usual.work + 2*time.Second)
	s.a.kill()
	s.say(p, "apply")
	s.expect(p, "plan x@2", "apply x@2", "merge")
}

func TestFinishedPullRequestsMoveAtOnce(t *testing.T) {
	s := busy(t, withPolicies)
	moved, drained := s.planned("x"), s.planned("y")
	moved.order(ledger.OrderMove, "c")
	s.within(2*time.Second, "move", func() bool { return moved.owner == s.replicas[2] })
	s.a.drained = true
	s.within(2*time.Second, "drain", func() bool { return drained.owner != nil && drained.owner != s.a })
	s.say(drained, "apply")
	s.expect(drained, "apply y@1", "merge")
	s.expect(moved)
}

func TestQueueHandsOffAtOnce(t *testing.T) {
	s := busy(t, withPolicies)
	holder, p := s.planned("x"), s.planned("x")
	holder.close()
	s.within(2*time.Second, "hand-off", func() bool { return len(s.a.commandsOf(p)) > 0 })
	s.expect(p, "~turn in the queue", "plan x@1")
}

func TestOnlyAnExecutedUnlockLeavesTheQueue(t *testing.T) {
	s := busy(t)
	holder, leaves, stays := s.planned("x"), s.planned("x"), s.planned("x")
	s.say(leaves, "unlock")
	stays.comment("unlock", script{ending: declined})
	stays.comment("unlock", script{ending: notAllowed})
	s.settle(leaves, stays)
	holder.close()
	s.settle(holder)
	s.expect(stays, "~turn in the queue", "plan x@1")
	s.expect(leaves, "unlock")
}

func TestOnlyTheNewestWaitingPushIsPlanned(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan", script{work: 2 * time.Hour})
	s.run(time.Second)
	s.say(p, "apply")
	for range 3 {
		p.push(s.usual)
	}
	s.run(2 * time.Hour)
	s.expect(p, "plan x@1", "~could not start within 60 minutes", "plan x@4")
}

func TestApplyIsJudgedAtItsTurn(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	for _, e := range []ending{forgeError, notAllowed} {
		p.comment("plan", script{ending: e})
		s.say(p, "apply")
		s.expect(p, "~waited for failed")
	}
	s.say(p, "import -d x a.b id", "apply") // the model's import fails
	s.expect(p, "~waited for failed")
	p.comment("apply -d x", script{ending: stepFails})
	s.say(p, "apply -d y")
	s.expect(p, "apply x@1", "~waited for failed")
	s.say(p, "apply -d x", "apply -d y")
	s.await(p, "apply x@1")
	s.freeze = "year end"
	s.expect(p, "apply x@1", "~refused, and nothing ran: year end")
}

func TestCloseWaitsForAnApplyAndOutlastsAPlan(t *testing.T) {
	s := busy(t)
	applying := s.planned("x", "y")
	s.say(applying, "apply -d x", "apply -d y")
	s.await(applying, "apply x@1")
	applying.close()
	s.expect(applying, "apply x@1", "~closed before it started")
	planning := s.open("x")
	s.run(2 * time.Second)
	planning.close()
	s.expect(planning, "plan x@1")
	if len(s.locks) != 1 {
		t.Errorf("%d locks, want only that of the other apply", len(s.locks))
	}
}

func TestPlanBesideACancelledOneIsNeverRepeated(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan -- -destroy", script{work: time.Minute})
	s.run(2 * time.Second)
	s.say(p, "apply", "cancel", "plan")
	s.expect(p, "~cancelled before it started", "plan x@1", "plan x@1 -destroy")
	s.loseFiles()
	s.expect(p, "~Comment `atlantis plan`")
}

func TestTakeoverOfACancelledPlanRepeatsNoOlderOne(t *testing.T) {
	s := busy(t)
	holder, p := s.planned("x"), s.planned("x", "y")
	p.comment("plan -d y -- -target=one", script{work: time.Minute})
	s.run(2 * time.Second)
	s.say(p, "cancel")
	s.run(10 * time.Second)
	s.a.kill()
	holder.close()
	s.expect(p, "~has left the queue", "~was interrupted", "~Comment `atlantis plan`")
}

func TestInterruptEndsOnlyThePlanThatItMeans(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	earlier := p.state.Generation
	p.comment("plan -d x", script{work: time.Hour})
	s.say(p, "apply -d y")
	s.run(2 * time.Second)
	p.order(ledger.OrderInterrupt, earlier)
	s.pulls[0].order(ledger.OrderInterrupt, s.pulls[0].state.Generation)
	s.run(time.Minute)
	s.expectNow(p)
	p.order(ledger.OrderInterrupt, p.state.Generation)
	s.expect(p, "signal plan", "~an operator interrupted", "~refused, and nothing ran: an operator interrupted")
	if slices.ContainsFunc(s.status(p).Projects, ledger.HasPlan) {
		t.Error("a plan can be applied")
	}
	s.expectChecks(p, corrected, absent, corrected)
}

func TestInterruptOutlastsAHookAndSparesTheLast(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	p.comment("plan", script{preHook: time.Hour, work: time.Hour, postHook: time.Minute})
	s.run(time.Second)
	p.order(ledger.OrderInterrupt, p.state.Generation)
	s.expect(p, "signal plan", "signal plan", "~an operator interrupted")
}

func TestInterruptBeforeAPushSignalsEachProject(t *testing.T) {
	s := busy(t)
	p := s.planned("x", "y")
	p.comment("plan", script{work: time.Hour})
	s.run(time.Second)
	p.push(s.usual)
	p.order(ledger.OrderInterrupt, p.state.Generation)
	s.expect(p, "signal plan", "signal plan", "~an operator interrupted", "plan x@2", "plan y@2")
}

// While its end is unproven, an interrupt signals no later command, and a resume permits no apply.
func TestUnfinishedInterruptHitsNoLaterCommand(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan", script{ending: forgeError, forge: 10 * time.Minute})
	s.run(time.Second)
	p.order(ledger.OrderInterrupt, p.state.Generation)
	p.resume()
	s.say(p, "apply", "unlock")
	s.expect(p, "~was refused", "unlock", "~an operator interrupted")
}

func TestCommentOnAClosedPullRequestKeepsNoLock(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan", script{forge: time.Minute})
	s.run(time.Second)
	p.close()
	s.say(p, "plan")
	s.expect(p, "plan x@1")
}

// Without a proof of the end, commands follow each other after a silence, but nothing is copied or moved.
func TestFallbackDeliversButProvesNothing(t *testing.T) {
	s := busy(t, withoutProcfs)
	p := s.open("x", "y")
	s.await(p, "plan y@1")
	p.comment("apply -d x", script{work: time.Minute})
	s.say(p, "plan")
	s.run(3 * time.Minute)
	s.expectNow(p, "plan x@1", "plan y@1", "apply x@1", "~an apply may still be running")
	p.comment("plan", script{ending: declined})
	s.say(p, "apply")
	s.run(time.Minute)
	s.expectNow(p, "~an earlier command may still be running")
	p.order(ledger.OrderMove, "b")
	s.run(time.Minute)
	if p.owner != s.a || p.state.Seal != (ledger.Seal{}) || s.a.census.Unexplained() < time.Minute {
		t.Errorf("owner %s, seal %+v, unexplained for %s", p.owner.Name, p.state.Seal, s.a.census.Unexplained())
	}
}

func TestUnexplainedEndBrakesForTenSecondsAMinute(t *testing.T) {
	s := busy(t)
	slow, p := s.planned("x"), s.planned("y")
	slow.comment("version", script{forge: time.Hour})
	p.comment("version", script{})
	var braked time.Duration
	for range time.Minute / step {
		s.run(step)
		if s.a.census.Braking() {
			braked += step
		}
	}
	if braked != 10*time.Second {
		t.Errorf("braked for %s", braked)
	}
	s.within(time.Minute, "the next brake", s.a.census.Braking)
	s.say(p, "plan")
	s.say(slow, "cancel")
	s.run(time.Second)
	if len(p.inbox) != 1 || len(slow.inbox) != 0 {
		t.Errorf("%d plans and %d cancels wait", len(p.inbox), len(slow.inbox))
	}
}

// A write that the owner did not live to see makes the copy worthless, although the generation is the same.
func TestSealCoversStatusAndLocks(t *testing.T) {
	for name, change := range map[string]func(scenario, *pull){
		"status": func(s scenario, p *pull) { s.write(p, p.head, nil) },
		"lock": func(s scenario, p *pull) {
			s.release(p, "y")
			s.acquire(p, "y")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := busy(t)
			p := s.planned("x", "y")
			s.say(p, "apply -d y")
			s.expect(p, "apply y@1")
			change(s, p)
			s.a.kill()
			s.expect(p, "~planning again", "plan x@1")
		})
	}
}

// A command that Atlantis counts too late is taken for ended. Its write reveals it.
func TestLateWriteDiscardsThePlans(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan -- -destroy", script{launch: 10 * time.Second})
	s.await(p, "plan x@1 -destroy")
	s.violations = slices.DeleteFunc(s.violations, func(v string) bool { return strings.Contains(v, "early") || strings.Contains(v, "is copied") })
	s.say(p, "apply")
	s.expect(p, "plan x@1 -destroy", "~the plans were discarded", "~was refused")
}

func TestAPIApplyTakesItsTurnAndIsRecorded(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.a.ownership(p).step(rules.Requested{Applies: true})
	s.a.census.Calling(p.id)
	s.say(p, "plan")
	s.run(time.Minute)
	s.expectNow(p)
	s.a.kill()
	s.expect(p, "~outcome is unknown", "plan x@1")
	if !p.state.ApplyUnknown {
		t.Error("a plan that was requested before the interruption has ended it")
	}
}
