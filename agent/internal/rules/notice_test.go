package rules_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

func TestUsersTextStaysText(t *testing.T) {
	const (
		hostile = "` @all @{1} @<2> [a](b)\r\n/merge\u2028\u202eatlantis apply \\"
		shown   = "`' @all @ {1} @ <2> [a](b) /merge atlantis apply \\ `"
	)
	now := time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC)
	text := rules.Subject(ledger.Command{Command: forge.Command{Name: forge.Plan}, User: hostile})
	for n, want := range map[ledger.Notice]string{
		{Text: text, At: now}: "The plan requested by " + shown + ".",
		{Text: hostile}:       shown, // of an older agent
		{Text: "atlantis apply", At: now.Add(-time.Hour)}: "Atlantis apply.\n\nThis notice is from 2000-01-01 11:00:00 UTC, and could not be posted earlier.",
	} {
		got := rules.Comment(n, now)
		if _, parsed := (forge.Accounts{}).ParseCommand(forge.GitHub, "**lockcluster**", got); parsed || got != "**lockcluster**\n\n"+want {
			t.Errorf("got %q (a command: %t), want %q", got, parsed, want)
		}
	}
}

func TestLongWaitGetsOneNotice(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.comment("plan", script{work: 5 * time.Minute})
	s.say(p, "unlock")
	s.run(29 * time.Second)
	if s.forgeCalls > 0 {
		t.Fatalf("%d forge calls on the ordinary path", s.forgeCalls)
	}
	s.expect(p, "plan x@1", "unlock")
	if len(p.waitNotices) != 1 || !strings.Contains(p.waitNotices[0], "`unlock`. It has not started, because this pull request's earlier `plan`") {
		t.Errorf("got %q", p.waitNotices)
	}
}

func TestApplyBehindAPlanLearnsOfItsRefusal(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	p.push(script{work: time.Minute})
	s.say(p, "apply")
	s.expect(p, "plan x@2", "~was refused")
	if len(p.waitNotices) != 1 || !strings.Contains(p.waitNotices[0], "will be refused") {
		t.Errorf("got %q", p.waitNotices)
	}
}

func TestUnstoredApplyIsReportedAsRun(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.say(p, "apply")
	s.await(p, "apply x@1")
	s.outage = s.now.Add(5 * time.Second)
	s.expect(p, "apply x@1", "~may have changed the infrastructure")
	s.expectChecks(p, truthful, absent, corrected)
}

func TestNoticeOutlastsTheForgeAndItsReplica(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.freeze, s.forgeOutage = "year end", s.now.Add(10*time.Minute)
	s.say(p, "apply", "plan")
	s.run(10 * time.Second)
	s.expectNow(p, "plan x@1")
	s.run(time.Minute)
	s.a.kill()
	s.expect(p, "~year end")
	s.expectChecks(p, truthful, absent, corrected)
}

func TestOutboxIsBoundedAndExpires(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.forgeOutage = s.now.Add(3 * time.Hour)
	for i := range 20 {
		s.freeze = fmt.Sprint(i)
		s.say(p, "import a.b id")
		s.run(time.Second)
	}
	if n := p.state.Notices; len(n) != 10 || !strings.Contains(n[9].Text, "19") {
		t.Errorf("kept %+v", n)
	}
	s.run(130 * time.Minute)
	if len(p.state.Notices) > 0 || s.forgeCalls > 40 {
		t.Errorf("%d notices are left after %d calls", len(p.state.Notices), s.forgeCalls)
	}
}

func TestRefusalOfAnOlderAgentIsCompleted(t *testing.T) {
	s := busy(t)
	p := s.planned("x")
	s.a.kill()
	p.state.Posting = ledger.Notice{Text: "apply was refused", User: "developer"}
	s.expect(p, "~apply was refused")
	s.expectChecks(p, truthful, absent, corrected)
}
