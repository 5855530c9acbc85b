package agent_test

import (
	"bytes"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The claim of [TestDifferential] holds on the other forges.
func TestDifferentialForges(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	on := func(name string, kind fakeforge.Kind, scenarios ...scenario) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			differ(t, setup{opts: atlantistest.Options{Forge: kind, StandIn: true}}, scenarios...)
		})
	}
	cleanup := []string{"Locks and plans deleted", "locks: []"}
	on("gitlab", fakeforge.GitLab, discardAndApply(closes(cleanup...)))
	// On Gitea, Atlantis ignores a close without a merge.
	on("gitea", fakeforge.Gitea, discardAndApply(closes(), sends("reopen", (*fakeforge.Pull).Reopen, "planned: a@v2"), merges(cleanup...)))
	on("bitbucket-cloud", fakeforge.BitbucketCloud, discardAndApply(closes(cleanup...)), titleEdit)
	on("bitbucket-server", fakeforge.BitbucketServer, discardAndApply(closes(cleanup...)))
	on("azure-mixed-hosts", fakeforge.AzureMixed, discardAndApply(closes(cleanup...)), changingHost)
}

func merges(want ...string) step {
	return step{name: "merge", want: want, do: func(s *stage) {
		event, err := s.pull.Merge()
		noError(s.t, err)
		s.send(event)
	}}
}

// discardAndApply discards a plan in both ways, and applies a third.
func discardAndApply(end ...step) scenario {
	return scenario{name: "discard-and-apply", steps: append([]step{
		opens(edits("v1", "a"), "planned: a@v1", "atlantis/plan: success"),
		discards("**discarded**", "locks: []"),
		pushes(edits("v2", "a"), "planned: a@v2"),
		says("atlantis unlock", "unlocked", "locks: []"),
		says("atlantis plan", "planned: a@v2"),
		says("atlantis apply", "applied: a@v2", "atlantis/apply: success"),
	}, end...)}
}

// titleEdit has the event of a push on Bitbucket Cloud. Atlantis tells them apart by the last commit in its memory.
// There are two edits, so that one reaches the replica that has not seen the commit.
var titleEdit = scenario{
	name: "title-edit", files: fakeforge.Files{"a/other.tf": "resource \"terraform_data\" \"other\" {}\n"},
	steps: []step{
		opens(edits("v1", "a"), "2 to add"),
		says("atlantis plan -d a -- -target=terraform_data.change", "1 to add"),
		sends("edit the title", (*fakeforge.Pull).Retitle),
		sends("edit the title again", (*fakeforge.Pull).Retitle),
		says("atlantis apply", "1 added", "applied: a@v1"),
	},
}

// changingHost has webhooks with either name of Azure DevOps. It plans by comment, because Atlantis alone stores
// an autoplan under the webhook's name, and then looks for it under the API's.
var changingHost = scenario{name: "changing-host", steps: []step{
	opens(edits("v1", "a", "b", "c"), "3/3 projects planned"),
	sends("plan at dev.azure.com", func(p *fakeforge.Pull) fakeforge.Event {
		event := p.Comment("atlantis plan")
		event.Body = bytes.ReplaceAll(event.Body, []byte("example.visualstudio.com"), []byte("dev.azure.com/example"))
		return event
	}, "3/3 projects planned"),
	says("atlantis apply -d c", "applied: c@v1"),
	discards("**discarded**"),
	says("atlantis apply -d b", "applied: b@v1"),
	merges("locks: []"),
}}
