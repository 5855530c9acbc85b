package agent_test

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Parts of notices.
const (
	textReplanning   = "Planning again, because"
	textTurn         = textReplanning + " this pull request's turn in the queue has come"
	textFilesLost    = "the plan files were lost"
	textNotStored    = "could not be stored in time"
	textApplyUnknown = "its outcome is unknown"
	textRefused      = " requested by `developer` was refused, and nothing ran"
	textApplyRefused = "apply" + textRefused
	textWaiting      = "Still waiting after 30 seconds"
	textUnconfirmed  = "The lock cluster did not confirm"
)

// closeQuietly closes a pull request that holds a lock, and fails the test if it has a comment that was not expected.
// The agents forget a pull request only after its last notice.
func (f *fleet) closeQuietly(p *atlantistest.Pull) {
	f.t.Helper()
	p.Close().Expect("Locks and plans deleted")
	testutil.WaitFor(f.t, patience, func() bool {
		pulls, err := f.pulls()
		return err == nil && !slices.ContainsFunc(pulls, func(got agent.Pull) bool { return got.Pull == p.Number })
	})
	if extra := p.Unread(); len(extra) > 0 {
		f.t.Errorf("unexpected comments on #%d: %+v", p.Number, extra)
	}
}

func (f *fleet) freeze(reason string) (end func()) {
	f.t.Helper()
	f.run("locks", "maintenance", "start", "--freeze", "--user=@ops", "--reason="+reason)
	return func() { f.run("locks", "maintenance", "end", "--user=@ops") }
}

// counted reports whether the agent's metrics show a comment with that result.
func (r *replica) counted(t *testing.T, result string) bool {
	t.Helper()
	series := fmt.Sprintf(`lockcluster_agent_forge_requests_total{operation="comment",result=%q} `, result)
	return !strings.Contains(r.expect(t, http.MethodGet, "/metrics", nil, http.StatusOK, series), series+"0\n")
}

func TestOrdinaryPathGetsNoNotice(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, PolicyChecks: true, HookDelay: 500 * time.Millisecond})
	f.start("a")
	pull := f.Open("a")
	expectCheckedPlan(pull)
	pull.Push("a").Comment("atlantis plan") // waits, but not for long
	expectCheckedPlan(pull)
	expectCheckedPlan(pull)
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.closeQuietly(pull)
	for _, check := range []string{planCheck, policyCheck, applyCheck} {
		f.awaitCheck(pull, check, "success")
	}
}

func TestApplyInAFreezeRunsNoHook(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Hooks: true})
	f.start("a")
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.freeze("` @all [link](https://example.com)\n/merge\n```\natlantis apply")

	notice := pull.Comment("atlantis apply -d a").ExpectNotice()
	t.Log(notice)
	want := atlantistest.NoticeHeading + "The apply requested by `developer` was refused, and nothing ran: `@ops` froze `namespace default` at TIME UTC: " +
		"`' @all [link](https://example.com) /merge ''' atlantis apply`. Repeat it when the freeze has ended."
	if regexp.MustCompile(`[\d-]{10} [\d:]{8}`).ReplaceAllString(notice, "TIME") != want {
		t.Errorf("want the notice\n%s", want)
	}
	f.awaitCheck(pull, applyCheck, "failure")
	pull.Comment(notice) // a forge sends a webhook for the notice too
	f.closeQuietly(pull)
	f.ExpectApplied()
	f.expectRan(pull.Hook(), "default@-") // once, for the plan
}

func TestNoticesOutlastAFailingForge(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	r := f.start("a")

	// Another pull request's command waits for the whole test.
	planning := f.Hold(atlantistest.Plan, "b")
	slow := f.Open("b")
	planning.Wait()
	asked := time.Now()
	slow.Comment("atlantis plan")

	pull := f.Open("a")
	pull.Expect("Plan made")
	hanging, endFreeze := f.Forge.HoldAgentComments(), f.freeze("year end")
	pull.Comment("atlantis apply -d a")
	testutil.WaitFor(t, patience, hanging.Reached)
	if reply := pull.Comment("atlantis plan -d a").Reply(); r.counted(t, "timeout") || !strings.Contains(reply, "Plan made") {
		t.Errorf("want a plan while the first attempt to comment hangs, got:\n%s", reply)
	}
	f.Forge.RefuseAgentComments(http.StatusTooManyRequests)
	testutil.WaitFor(t, patience, func() bool { return r.counted(t, "timeout") && r.counted(t, "rate-limited") })
	endFreeze()
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")

	hanging.Release()
	f.Forge.RefuseAgentComments(0)
	slow.ExpectNotice(textWaiting, "`plan`", "earlier `autoplan`")
	if waited := time.Since(asked); waited < 30*time.Second {
		t.Errorf("the wait was announced after %s", waited)
	}
	planning.Release()
	slow.Expect("Plan made")
	slow.Expect("Plan made")
	f.closeQuietly(slow)
	pull.ExpectNotice(textApplyRefused, "year end")
	f.closeQuietly(pull)
	f.awaitCheck(pull, applyCheck, "success") // the late refusal has not overruled the apply
}

// A replica dies after storing an apply's result, and before passing its check. The notice's advice completes the merge.
func TestCheckLeftPendingGetsANotice(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true, Automerge: true}).pair()
	pull := f.Open("a")
	pull.Expect("Plan made")
	owner, other := f.sides(pull)
	applying := f.Hold(atlantistest.Apply, "a")
	pull.Comment("atlantis apply -d a")
	applying.Wait()
	checks := f.Forge.HoldStatuses()
	applying.Release()
	testutil.WaitFor(t, patience, func() bool {
		return checks.Reached() && regexp.MustCompile(`apply.*succeeded`).MatchString(f.run("pulls", "show", nameOf(pull)))
	})
	owner.Kill()

	pull.ExpectNotice("its result is stored", "If a check stays pending", "`atlantis plan`")
	checks.Release()
	pull.Expect("Apply complete!")
	f.await(pull, other.Name, agent.StateReady)
	f.awaitCheck(pull, applyCheck, "pending")
	f.expectPlanCount(1)
	pull.Comment("atlantis plan").Expect("Plan made")
	pull.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.awaitCheck(pull, applyCheck, "success")
	pull.ExpectMerged()
}

// If a wrapper gives Atlantis its token, the agent has no valid one. Atlantis then quotes a notice as an unknown command.
func TestNoticeWithoutCredentials(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	for _, token := range []string{"", "placeholder"} {
		t.Run("token="+token, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, atlantistest.Options{RunSteps: true, Hooks: true})
			addr := testutil.FreeAddr(t)
			argv := slices.DeleteFunc(f.argv("a", addr), func(arg string) bool { return strings.HasPrefix(arg, "--gh-token=") })
			wrapper := writeTemp(t, "wrapper", "export ATLANTIS_GH_TOKEN="+f.Forge.Token+"\nexec \"$@\"\n")
			argv = slices.Insert(argv, slices.Index(argv, "--")+1, "sh", wrapper)
			r := &replica{Process: f.Start("a", addr, argv, append(f.Env(), "ATLANTIS_GH_TOKEN="+token))}
			f.occupy(r)
			f.SendTo(r.URL)
			pull := f.Open("a")
			pull.Expect("Plan made")
			f.freeze("year's end ``` @all")

			notice := pull.Comment("atlantis apply -d a").Expect(`unknown command "lockcluster: `, textApplyRefused, "@all")
			if parts := strings.Split(notice, "```"); len(parts) != 3 || parts[0]+parts[2] != "" {
				t.Errorf("the notice is not one code block:\n%s", notice)
			}
			f.closeQuietly(pull)
			f.ExpectApplied()
			f.expectRan(pull.Hook(), "default@-") // once, for the plan
		})
	}
}
