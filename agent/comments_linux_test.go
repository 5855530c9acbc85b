package agent_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// untestedAtlantis returns a copy of the stock binary with another major version in its build information.
func untestedAtlantis(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "atlantis")
	binary, err := os.ReadFile(atlantistest.Binary(t))
	if err == nil {
		err = os.WriteFile(path, bytes.ReplaceAll(binary, []byte("runatlantis/atlantis\tv0."), []byte("runatlantis/atlantis\tv9.")), 0o700)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// The owner's version decides what an unparsed comment is, whichever replica receives it.
func TestUnparsedCommentsGoThroughTheOwner(t *testing.T) {
	testutil.Long(t)
	newer := untestedAtlantis(t) // before other tests fork, which would keep the file open for writing
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true})
	f.idle = true
	f.start("a")
	p := f.Open("a")
	p.Expect("1 to add")
	f.run("locks", "maintenance", "start", "--freeze", "--user=ann", "--reason=year end")
	p.Comment("atlantis apply --new-flag").Expect("unknown flag")

	addr := testutil.FreeAddr(t)
	argv := f.argv("b", addr)
	argv[slices.Index(argv, atlantistest.Binary(t))] = newer
	b := f.Start("b", addr, argv, f.Env())
	if !strings.Contains(b.Output(), "this version of Atlantis is untested") {
		t.Error("the agent did not warn of the version")
	}
	f.run("pulls", "move", nameOf(p))
	p.ExpectNotice(textReplanning) // its data directory has another path
	p.Expect("1 to add")
	p.Comment("atlantis apply --new-flag").Expect("year end", "counts as an apply")
	p.Comment("atlantis help").Expect("Terraform Pull Request Automation")
	f.run("locks", "maintenance", "end", "--user=ann")
	p.Comment("atlantis paln").Expect("unknown command")
	for _, reply := range p.Forge.Comments() { // a forge also sends these as webhooks; none gets a reply
		if reply.Author == fakeforge.Bot {
			p.Comment(reply.Body)
		}
	}
	p.Comment("atlantis apply").Expect("Apply complete!")
}

// On Gitea, a comment under another host name reaches the same pull request, and a deleted one clears nothing.
func TestGiteaAliasAndDeletedPlanComment(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{StandIn: true, Forge: fakeforge.Gitea})
	f.idle, f.atlantisFlags = true, []string{"--repo-allowlist=*"}
	p := f.pair().Open("a")
	p.Expect("1 to add")
	comment := func(text string, replacements ...string) {
		t.Helper()
		e := p.Forge.Comment(text)
		e.Body = []byte(strings.NewReplacer(replacements...).Replace(string(e.Body)))
		if err := f.Forge.Send(t.Context(), f.Forge.Webhook(), e).Err; err != nil {
			t.Fatal(err)
		}
	}
	owner, other := f.sides(p)
	applying := f.Hold(atlantistest.Apply, "a")
	comment("atlantis apply", "127.0.0.1", "localhost")
	applying.Wait()
	owner.Kill()
	applying.Release()
	p.ExpectNotice(textApplyUnknown)

	comment("atlantis plan", `"created"`, `"deleted"`)
	p.Expect("Ran Plan")
	p.Comment("atlantis apply").Expect(textApplyRefused, textApplyUnknown)
	p.Comment("atlantis plan").Expect("Ran Plan")
	f.await(p, other.Name, agent.StateReady)

	f.run("cluster", "feature", "enable", "priority-queuing")
	waiter := f.Open("a")
	waiter.Expect("queued")
	f.awaitPull(waiter, func(listed agent.Pull) bool { return len(listed.Waits) == 1 })
}
