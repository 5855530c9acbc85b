package agent_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestFreezeRefusesTheAppliesOfHolders(t *testing.T) {
	testutil.Long(t)
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.atlantisFlags = []string{"--api-secret=secret"}
	a := f.start("a")
	p := f.Open("a", "b")
	p.Expect("Plan made")
	f.await(p, "a", agent.StateReady)

	// Neither a plain maintenance nor a freeze of something else stops a holder.
	f.run("locks", "maintenance", "start", "--user=ops", "--reason=upgrade")
	f.run("locks", "maintenance", "start", "--freeze", "--workspace=prod", "--user=ops", "--reason=prod only")
	f.run("locks", "maintenance", "start", "--freeze", "--repo=acme/other", "--user=ops", "--reason=other only")
	p.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.await(p, "a", agent.StateReady)

	f.run("locks", "maintenance", "start", "--freeze", "--workspace=default", "--user=ann", "--reason=year end")
	if list := f.run("locks", "maintenance", "list"); strings.Count(list, "frozen") != 3 || strings.Count(list, "allowed") != 1 {
		t.Errorf("maintenance list:\n%s", list)
	}
	for _, comment := range []string{"atlantis apply -d b", "atlantis apply", "atlantis state -d b rm x.y"} {
		p.Comment(comment).ExpectNotice(textRefused, "`ann` froze `workspace default` at 20", "year end")
		f.await(p, "a", agent.StateReady)
	}
	for _, request := range []string{
		fmt.Sprintf(`"PR":%d,"Paths":[{"Directory":"b"}]`, p.Number),
		`"Paths":[{"Directory":"b"}]`,
		`"Projects":["b"]`,
	} {
		body := fmt.Sprintf(`{"Repository":%q,"Ref":"main","Type":"Github",%s}`, atlantistest.RepoName, request)
		if status, text := call(t, http.MethodPost, a.URL+"/api/apply", http.Header{"X-Atlantis-Token": {"secret"}}, body); status != http.StatusConflict || !strings.Contains(text, " froze ") {
			t.Errorf("%s: %d %s", body, status, text)
		}
	}

	f.run("locks", "maintenance", "end", "--workspace=default", "--user=ann")
	p.Comment("atlantis apply -d b").Expect("Apply complete!")
	f.ExpectApplied(p.Change("a"), p.Change("b"))
}
