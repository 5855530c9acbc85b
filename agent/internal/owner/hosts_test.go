package owner

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

func managerWith(t *testing.T, flags ...string) *Manager {
	t.Helper()
	settings, err := child.ReadSettings(append([]string{"atlantis", "server", "--repo-allowlist=*", "--data-dir=" + t.TempDir()}, flags...), nil)
	if err != nil {
		t.Fatal(err)
	}
	return &Manager{Config: Config{Settings: settings, Mirror: ledger.NewMirror(), VCS: vcs.New(settings.VCS, nil)}, pulls: map[ledger.PullID]*pull{}}
}

// An API call has the host of the clone URL, or without credentials the configured one.
func TestHostOfAnAPIRequest(t *testing.T) {
	mux := http.NewServeMux()
	for path, field := range map[string]string{
		"/api/v3/repos/acme/infra": "clone_url", "/api/v1/repos/acme/infra": "clone_url", "/prefix/api/v4/projects/acme%2Finfra": "http_url_to_repo",
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{%q:"https://Public.test:8443/acme/infra.git"}`, field)
		})
	}
	server := httptest.NewServer(mux)
	defer server.Close()
	for _, c := range []struct {
		kind  forge.Kind
		flags []string
		want  string
	}{
		{forge.GitHub, []string{"--gh-user=bot", "--gh-token=t", "--gh-hostname=" + server.URL}, "Public.test"},
		{forge.GitLab, []string{"--gitlab-user=bot", "--gitlab-token=t", "--gitlab-hostname=" + server.URL + "/prefix"}, "Public.test"},
		{forge.Gitea, []string{"--gitea-user=bot", "--gitea-token=t", "--gitea-base-url=" + server.URL}, "Public.test"},
		{forge.GitHub, []string{"--gh-user=bot", "--gh-hostname=GitHub.test:8443"}, "github.test"},
		{forge.GitLab, []string{"--gitlab-user=bot", "--gitlab-hostname=https://api.gitlab.test/prefix"}, "api.gitlab.test"},
		{forge.BitbucketCloud, []string{"--bitbucket-user=bot"}, "bitbucket.org"},
		{forge.Gitea, []string{"--gh-user=bot"}, ""},
	} {
		if got := managerWith(t, c.flags...).PullAt(t.Context(), c.kind, "acme/infra", 1).Host; got != c.want {
			t.Errorf("%q: got %q, want %q", c.flags, got, c.want)
		}
	}
}

// A pull request at a forge's public name is found under the internal one, and its moved clone gets the credentials.
func TestPullAtAPublicName(t *testing.T) {
	m := managerWith(t, "--gitea-user=bot", "--gitea-token=t", "--gitea-base-url=http://internal.test:3000", "--gh-user=other")
	p := &pull{id: ledger.PullID{Host: "public.test", Repo: "acme/infra", Number: 1}}
	p.template.Store(&forge.Template{Forge: forge.Gitea, Payload: []byte(`{"repository":{"clone_url":"https://public.test/acme/infra.git"}}`)})
	m.pulls[p.id] = p
	for host, want := range map[string]*pull{"internal.test": p, "github.com": nil} {
		if got := m.find(ledger.PullID{Host: host, Repo: p.id.Repo, Number: 1}); got != want {
			t.Errorf("found at %s: %t", host, got != nil)
		}
	}
	for host, want := range map[string]string{"public.test": "bot:t", "internal.test:3000": "bot:t", "public.test:8443": "", "modules.test": ""} {
		if got, err := m.CloneCredentials(host); got != want || err != nil {
			t.Errorf("credentials for %s: got %q, %v, want %q", host, got, err, want)
		}
	}
	internal := p.id.AtAPI(m.Settings.Forges)
	if first := m.adoptionOrder(map[ledger.PullID]ledger.Status{p.id: {}, internal: {}})[0]; first.Host != "internal.test" {
		t.Errorf("adopts the status under %s, which no apply has read", first.Key())
	}
}
