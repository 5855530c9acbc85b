package agent_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

var hiddenField = regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)">`)

// confirm follows an action's first link on a view of the console, submits the confirmation, and expects a result.
func (f *fleet) confirm(view, action, result string) {
	f.t.Helper()
	console := "http://" + f.nodes.All[0].HTTP + "/"
	_, page := call(f.t, http.MethodGet, console+"?view="+view, nil, "")
	link := regexp.MustCompile(`\?action=` + action + `&[^"]*`).FindString(page)
	if link == "" {
		f.t.Fatalf("the view %s offers no %s:\n%s", view, action, page)
	}
	_, page = call(f.t, http.MethodGet, console+html.UnescapeString(link), nil, "")
	form := url.Values{"reason": {"test"}}
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	status, page := call(f.t, http.MethodPost, console, http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}, form.Encode())
	if !strings.Contains(page, result) {
		f.t.Fatalf("%s: status %d, want %q:\n%s", action, status, result, page)
	}
}

// A release in the console discards the plan. The console drains a replica, and resumes a pull request whose apply was interrupted.
func TestConsoleDirectsReplicas(t *testing.T) {
	testutil.Long(t)
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle = true // a drain waits for applies
	f.pair()
	f.confirm("replicas", "drain", "Drained a.")
	p := f.Open("a")
	p.Expect("Ran Plan")
	f.await(p, "b", agent.StateReady)
	f.confirm("replicas", "undrain", "a takes pull requests again.")

	f.confirm("locks", "release", "Released ")
	f.await(p, "b", agent.StateNeedsPlan)
	p.Comment("atlantis apply -d a").Expect()
	f.ExpectApplied()

	p.Comment("atlantis plan").Expect("Ran Plan")
	owner, _ := f.sides(p)
	hold := f.Hold(atlantistest.Apply, "a")
	p.Comment("atlantis apply -d a")
	hold.Wait()
	owner.Kill()
	hold.Release()
	f.await(p, "a", agent.StateApplyUnknown)
	f.confirm("replicas", "resume", "Resumed ")
	f.await(p, "a", agent.StateReady)
}
