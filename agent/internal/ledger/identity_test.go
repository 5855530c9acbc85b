package ledger

import (
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/compat"
)

var allForges = forge.Accounts{
	GitHub: &forge.Account{BaseURL: "github.com"}, GitLab: &forge.Account{BaseURL: "https://GitLab.test:8443/prefix"},
	Gitea: &forge.Account{BaseURL: "http://gitea:3000"}, Azure: &forge.Account{BaseURL: "dev.azure.com"},
	Bitbucket: &forge.Account{BaseURL: forge.BitbucketCloudURL},
}

func TestAliasesResolveWithinOneForge(t *testing.T) {
	for _, c := range []struct {
		repo, host string
		stored     []string
		want       string
	}{
		{"acme/team/infra", "dev.azure.com", []string{"gitlab.test", "Acme.visualstudio.com"}, "Acme.visualstudio.com"},
		{"acme/team/infra", "acme.visualstudio.com", []string{"dev.azure.com"}, "dev.azure.com"},
		{"acme/team/infra", "dev.azure.com", []string{"acme.visualstudio.com", "dev.azure.com"}, "dev.azure.com"},
		{"acme/team/infra", "gitlab.test", []string{"dev.azure.com"}, "gitlab.test"},
		{"acme/infra", "gitea", []string{"bitbucket.org", "github.com", "public.test"}, "public.test"},
		{"acme/infra", "gitea", []string{"b.test", "a.test", "c.test"}, "a.test"},
		{"acme/infra", "github.com", []string{"gitea", "gitlab.test"}, "github.com"},
		{"acme/infra", "", []string{"github.com"}, "github.com"},
	} {
		stored := []PullID{{"0.test", c.repo, 2}, {"0.test", c.repo + "2", 1}}
		for _, host := range c.stored {
			stored = append(stored, PullID{host, c.repo, 1})
		}
		got, found := PullID{c.host, c.repo, 1}.Among(allForges, slices.Values(stored))
		if got != (PullID{c.want, c.repo, 1}) || found != slices.Contains(c.stored, c.want) {
			t.Errorf("%+v: got %s, %t", c, got.Key(), found)
		}
	}
}

// Simultaneous first webhooks get one id, and stored records keep theirs.
func TestIdentify(t *testing.T) {
	t.Parallel()
	s, ctx := startStore(t), t.Context()
	identify := func(host string, number int) string {
		id, err := s.Identify(ctx, allForges, PullID{host, "acme/infra", number})
		if err != nil {
			t.Error(err)
		}
		return id.Host
	}
	var calls sync.WaitGroup
	hosts := make([]string, 8)
	for i := range hosts {
		calls.Go(func() { hosts[i] = identify("name"+strconv.Itoa(i), 1) })
	}
	calls.Wait()
	if hosts = slices.Compact(hosts); len(hosts) != 1 {
		t.Errorf("one pull request is at %q", hosts)
	}

	_, err := s.Claim(ctx, PullID{"owned.test", "acme/infra", 2}, Owner{}, Replica{Name: "a"})
	must(t, err)
	imported := PullID{"imported.test", "acme/infra", 4}
	for _, id := range []PullID{{"gitea", "acme/infra", 2}, {"gitea", "acme/infra", 3}, {"public.test", "acme/infra", 3}, imported} {
		must(t, s.ChangeStatus(ctx, Fence{}, id, func(Status) []byte { return []byte("{}") }))
	}
	lock, err := compat.AcquireFromValue(s.Namespace, encode(compat.ProjectLock{
		Project: compat.Project{RepoFullName: imported.Repo, Path: "x"}, Workspace: "default",
		Pull: compat.PullRequest{Num: 4, BaseRepo: compat.Repo{FullName: imported.Repo, VCSHost: compat.VCSHost{Hostname: imported.Host, Type: compat.VCSGitea}}},
	}))
	must(t, err)
	_, err = s.do(ctx, lock)
	must(t, err)
	for number, want := range map[int]string{2: "owned.test", 3: "gitea", 4: imported.Host, 5: "public.test"} {
		if got := identify("public.test", number); got != want {
			t.Errorf("#%d is at %s, want %s", number, got, want)
		}
	}
	holders, err := s.Holders(ctx)
	if err != nil || !slices.Equal(holders, []Holder{{Pull: imported}}) {
		t.Errorf("the forge would be asked about %v (%v), want the holder on Gitea", holders, err)
	}
}
