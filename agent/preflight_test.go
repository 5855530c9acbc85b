package agent_test

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// behindWrapper returns a replica's command with a shell script before Atlantis, which stays its parent.
func (f *fleet) behindWrapper(addr, script string) []string {
	argv := f.argv("a", addr)
	return slices.Insert(argv, slices.Index(argv, "--")+1, "sh", writeTemp(f.t, "wrapper", script+"; exit $?\n"))
}

func TestWrapperIsCheckedAtStart(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f, addr := newFleet(t, atlantistest.Options{RunSteps: true}), testutil.FreeAddr(t)
	for script, want := range map[string]string{
		`"$@" --gh-webhook-secret=hush-hush`:        "a test webhook for github got status 400",
		`ATLANTIS_EXECUTABLE_NAME=staging "$@"`:     "ATLANTIS_EXECUTABLE_NAME is changed by a wrapper",
		`ATLANTIS_EXPERIMENTS=durable-storage "$@"`: "includes durable-storage",
		`"$@" --locking-db-type=boltdb`:             "another locking database",
	} {
		l := f.launch(f.behindWrapper(addr, script))
		l.expectFailure(t, want)
		if strings.Contains(l.output(), "hush-hush") {
			t.Error("the secret is in the log")
		}
	}
	out := f.Start("a", addr, f.behindWrapper(addr, `ATLANTIS_API_SECRET=s ATLANTIS_DATA_DIR=/other ATLANTIS_AUTOMERGE=true "$@"`), f.Env()).Output()
	if !strings.Contains(out, `"settings":["api-secret","data-dir"]`) || os.Getenv("LOCKCLUSTER_ATLANTIS") == "" && strings.Contains(out, "untested") {
		t.Errorf("want a warning of two settings, and none of the version:\n%s", out)
	}
}

func TestOtherInstallationIsRefused(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle = true
	joins := func(name, settings string, warned bool, agentFlags ...string) {
		t.Helper()
		f.atlantisFlags = strings.Fields(settings)
		r := f.start(name, agentFlags...)
		if got := strings.Contains(r.Output(), "differ from the namespace's"); got != warned {
			t.Errorf("%s with %q: warned %t, want %t", name, settings, got, warned)
		}
		r.stop(t)
	}
	refused := func(name, setting, want string) {
		t.Helper()
		f.atlantisFlags = []string{setting}
		f.launch(f.argv(name, testutil.FreeAddr(t))).expectFailure(t, want)
	}
	joins("a", "--atlantis-url=http://user:hush@prod.test/ --vcs-status-name=prod", false)
	joins("b", "--atlantis-url=http://PROD.test --executable-name=prod", false) // absent values match
	// No replica runs, and a refused start does not count as a run.
	refused("staging", "--atlantis-url=http://staging.test", `--atlantis-url is "http://prod.test" there and "http://staging.test" here`)
	refused("staging", "--executable-name=staging", "its own --namespace")
	joins("staging", "--vcs-status-name=staging", false, "--namespace=staging")
	refused("staging", "--vcs-status-name=staging", "--force-join")

	joins("a", "--vcs-status-name=renamed", true)
	joins("c", "--vcs-status-name=forced", true, "--force-join")
	if err := os.Remove(filepath.Join(f.DataDir("b"), "lockcluster", "installation")); err != nil { // as 58a78d1 leaves it
		t.Fatal(err)
	}
	joins("b", "--vcs-status-name=upgraded", true)
}

func TestRejectionsAreReported(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.atlantisFlags = []string{"--repo-allowlist=*,!*/acme/other"}
	r := f.start("a")
	p := f.Open("a")
	p.Expect("Plan made")

	malformed, err := p.Forge.Push(fakeforge.Files{"a/new.tf": ""})
	if err != nil {
		t.Fatal(err)
	}
	malformed.Body = bytes.ReplaceAll(malformed.Body, []byte(`"ref"`), []byte(`"other"`)) // which only Atlantis reads
	other, err := f.Forge.CreateRepo("acme/other", fakeforge.Files{"main.tf": ""})
	if err != nil {
		t.Fatal(err)
	}
	_, forbidden, err := other.Open(fakeforge.Files{"new.tf": ""})
	if err != nil {
		t.Fatal(err)
	}
	for outcome, event := range map[string]fakeforge.Event{"rejected": malformed, "forbidden": forbidden} {
		if err := f.Forge.Send(t.Context(), f.Forge.Webhook(), event).Err; err != nil {
			t.Fatal(err)
		}
		testutil.WaitFor(t, patience, func() bool { return strings.Contains(r.Output(), `"delivery":"`+event.ID+`","outcome"`) })
		r.expect(t, http.MethodGet, "/metrics", nil, http.StatusOK, `events_total{outcome="`+outcome+`"} 1`)
	}
	p.ExpectNotice("was not run, because Atlantis rejected it")
	if out := f.run("pulls", "show", nameOf(p)); !strings.Contains(out, "rejected") {
		t.Errorf("the history lacks the rejection:\n%s", out)
	}
}
