package agent_test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// busyRepo has the pull requests that keep replicas busy. They take no locks, and run no hooks or policy checks.
const busyRepo = "acme/slow"

const busyConfig = `version: 3
projects: [{dir: ., workflow: w, repo_locks: {mode: disabled}}]
workflows:
  w:
    plan: {steps: [run: echo Plan made]}
    apply: {steps: [run: rig-step "busy$PULL_NUM" -]}
`

// occupy starts the apply of a new pull request on a replica. It runs until [replica.endApply].
func (f *fleet) occupy(r *replica) {
	f.t.Helper()
	pull, _, err := f.busy.Open(fakeforge.Files{"main.tf": ""})
	if err != nil {
		f.t.Fatal(err)
	}
	run := func(command string) { // "run" works under every --executable-name
		event := pull.Comment("run " + command + " -d .")
		testutil.WaitFor(f.t, patience, func() error { return f.Forge.Send(f.t.Context(), r.URL+"/events", event).Err })
	}
	awaitRest := func() (found agent.Pull) {
		testutil.WaitFor(f.t, patience, func() error {
			pulls, err := f.pullsOf(busyRepo)
			for _, found = range pulls {
				if found.Pull == pull.Number && atRest(found) {
					return nil
				}
			}
			return fmt.Errorf("%s#%d is not at rest: %+v (error: %w)", busyRepo, pull.Number, pulls, err)
		})
		return found
	}
	run("plan")
	found := awaitRest()
	if found.Owner != r.Name {
		f.run("pulls", "move", fmt.Sprintf("%s#%d", found.Repo, pull.Number), "--to="+r.Name, "--timeout="+patience.String())
		awaitRest()
	}
	r.apply = f.Hold(atlantistest.Step(fmt.Sprint("busy", pull.Number)), "default")
	run("apply")
	testutil.WaitFor(f.t, patience, func() error {
		if !r.apply.Reached() {
			return fmt.Errorf("%s is not busy: %+v", r.Name, pull.Comments())
		}
		return nil
	})
}

// endApply lets the apply finish that keeps the replica busy, if there is one.
func (r *replica) endApply() {
	if r.apply != nil {
		r.apply.Release()
	}
}

// inRepo removes the pull requests of other repositories. It ignores the organization of Azure DevOps.
func inRepo(repo string, pulls []agent.Pull) []agent.Pull {
	return slices.DeleteFunc(pulls, func(p agent.Pull) bool { return !strings.HasSuffix("/"+p.Repo, "/"+repo) })
}
