// Package forges compares the requests of the agent's forge client with those of Atlantis's own
// clients, which only this module links.
package forges

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/runatlantis/atlantis/server/events"
	"github.com/runatlantis/atlantis/server/events/command"
	"github.com/runatlantis/atlantis/server/events/models"
	"github.com/runatlantis/atlantis/server/events/vcs"
	"github.com/runatlantis/atlantis/server/events/vcs/azuredevops"
	"github.com/runatlantis/atlantis/server/events/vcs/bitbucketcloud"
	"github.com/runatlantis/atlantis/server/events/vcs/bitbucketserver"
	"github.com/runatlantis/atlantis/server/events/vcs/gitea"
	"github.com/runatlantis/atlantis/server/events/vcs/github"
	"github.com/runatlantis/atlantis/server/events/vcs/gitlab"
	"github.com/runatlantis/atlantis/server/logging"
)

const (
	comment     = "**lockcluster**\n\n`<a> & \"ü\"`"
	statusName  = "production/atlantis-für-the-platform-team" // longer than Bitbucket Cloud's key
	atlantisURL = "https://atlantis.test"

	hubPull    = `{"state":"open","head":{"sha":"abc123"}}`
	labFields  = `"state":"opened","sha":"abc123","source_branch":"topic"`
	adoFields  = `"status":"active","lastMergeSourceCommit":{"commitId":"abc123"}`
	cloudLinks = `"links":{"html":{"href":"h"}}`
	cloudRef   = `{"commit":{"hash":"abc123"},"branch":{"name":"b"},"repository":{"full_name":"a/b",` + cloudLinks + `}}`
	cloudPull  = `{"id":7,"state":"OPEN","participants":[],"author":{"uuid":"u"},"source":` + cloudRef + `,"destination":` + cloudRef + `,` + cloudLinks + `}`
	serverRef  = `{"latestCommit":"abc123","displayId":"b","repository":{"slug":"infra","project":{"name":"Our Platform","key":"PLAT"}}}`
	serverPull = `{"id":7,"version":1,"state":"OPEN","reviewers":[],"fromRef":` + serverRef + `,"toRef":` + serverRef + `}`
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func file(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	return must(path, os.WriteFile(path, content, 0o600))
}

type setup struct {
	name, host, repo, pull string
	flags                  string
	atlantis               func() vcs.Client // as Atlantis builds it from flags
	lookup                 string            // a GET that only one of the two clients needs
}

func githubSetups(t *testing.T, key []byte, log logging.SimpleLogging) []setup {
	t.Helper()
	on := func(name, address, host, flags string, c github.Credentials) setup {
		return setup{
			name, host, "acme/infra", hubPull, "--gh-hostname=" + address + " " + flags,
			func() vcs.Client { return must(github.New(address, c, github.Config{}, 0, log)) }, "",
		}
	}
	const flags = "--gh-user=@bot --gh-token=secret"
	user, tokenFile := &github.UserCredentials{User: "bot", Token: "secret"}, file(t, []byte("from-file\n"))
	config := filepath.Join(t.TempDir(), "atlantis.yaml")
	must(0, os.WriteFile(config, []byte("gh-app-key: |\n "+strings.ReplaceAll(string(key), "\n", "\n ")), 0o600))
	return []setup{
		on("GitHub", "github.com", "github.com", flags, user),
		on("GitHub Enterprise Server", "forge.test:8443", "forge.test", flags, user),
		on("ghe.com", "acme.ghe.com", "acme.ghe.com", flags, user),
		on("ghe.com by its API name", "api.acme.ghe.com", "acme.ghe.com", flags, user),
		on("token file", "forge.test", "forge.test", "--gh-user=bot --gh-token-file="+tokenFile, &github.UserCredentials{User: "bot", TokenFile: tokenFile}),
		on("App with key and installation", "github.com", "github.com", "--gh-app-id=3 --gh-app-installation-id=9 --config="+config,
			&github.AppCredentials{AppID: 3, InstallationID: 9, Key: key, Hostname: "github.com"}),
		on("App with key file and discovery", "forge.test", "forge.test", "--gh-app-id=3 --gh-app-key-file="+file(t, key),
			&github.AppCredentials{AppID: 3, Key: key, Hostname: "forge.test"}),
	}
}

func otherSetups(base string, log logging.SimpleLogging) []setup {
	flags := func(forge, more string) string {
		return "--" + forge + "-user=bot --" + forge + "-token=secret " + more
	}
	lab := func() vcs.Client { return must(gitlab.New(base, "secret", nil, log)) }
	tea := func() vcs.Client { return must(gitea.New(base, "bot", "secret", 30, log)) }
	server := func() vcs.Client { return must(bitbucketserver.NewClient(nil, "bot", "secret", base, atlantisURL)) }
	cloud := func(apiUser string) func() vcs.Client {
		return func() vcs.Client { return bitbucketcloud.New(nil, "bot", "secret", apiUser, atlantisURL) }
	}
	azure := func(host string) func() vcs.Client {
		return func() vcs.Client { return must(azuredevops.New(host, "bot", "secret")) }
	}
	const local, reread = "127.0.0.1", "/_apis/git/pullrequests/7?"
	return []setup{
		{"GitLab with a pipeline", local, "acme/sub/infra.v2", `{"last_pipeline":{"id":12},` + labFields + `}`, flags("gitlab", "--gitlab-hostname="+base), lab, "/version "},
		{"GitLab without a pipeline", local, "acme/infra", `{` + labFields + `}`, flags("gitlab", "--gitlab-hostname="+base), lab, "/version "},
		{"Gitea", local, "acme/infra", hubPull, flags("gitea", "--gitea-base-url="+base), tea, "/version "},
		{"Bitbucket Cloud", "bitbucket.org", "acme/infra", cloudPull, flags("bitbucket", ""), cloud(""), ""},
		{"Bitbucket Cloud with an API user", "bitbucket.org", "acme/infra", cloudPull, flags("bitbucket", "--bitbucket-api-user=a@b.test"), cloud("a@b.test"), ""},
		{"Bitbucket Server", local, "Our Platform/infra", serverPull, flags("bitbucket", "--bitbucket-base-url="+base), server, "/projects?limit=1000&name=Our+Platform "},
		{"Azure DevOps", "acme.visualstudio.com", "acme/Our Platform/infra", `{"supportsIterations":true,` + adoFields + `}`, flags("azuredevops", ""), azure("dev.azure.com"), reread},
		{"Azure DevOps Server", "forge.test", "acme/p/infra", `{` + adoFields + `}`, flags("azuredevops", "--azuredevops-hostname=forge.test"), azure("forge.test"), reread},
	}
}

// callAtlantis reads, comments, reads again and fails a check, as the agent's test program does.
func callAtlantis(s setup, log logging.SimpleLogging) error {
	repo := models.Repo{FullName: s.repo, SanitizedCloneURL: "https://forge.test/scm/plat/infra.git"} // the URL is for Bitbucket Server
	repo.Owner, repo.Name = models.SplitRepoFullName(s.repo)
	pull, client := models.PullRequest{Num: 7, HeadCommit: "abc123", HeadBranch: "topic", BaseRepo: repo}, s.atlantis()
	read := func() (err error) {
		switch c := client.(type) {
		case *github.Client:
			_, err = c.GetPullRequest(log, repo, pull.Num)
		case *gitlab.Client:
			_, err = c.GetMergeRequest(log, repo.FullName, pull.Num)
		case *gitea.Client:
			_, err = c.GetPullRequest(log, repo, pull.Num)
		case *azuredevops.Client:
			_, err = c.GetPullRequest(log, repo, pull.Num)
		default:
			_, err = c.PullIsApproved(log, repo, pull)
		}
		return err
	}
	checks := events.DefaultCommitStatusUpdater{Client: client, StatusName: statusName}
	return errors.Join(read(), client.CreateComment(log, repo, pull.Num, comment, ""),
		read(), checks.UpdateCombined(log, repo, pull, models.FailedCommitStatus, command.Plan))
}

func TestRequestsEqualThoseOfAtlantis(t *testing.T) {
	program := filepath.Join(t.TempDir(), "call")
	out, err := exec.CommandContext(t.Context(), "go", "-C", "../../..", "build", "-o", program, "./agent/internal/vcs/testdata/call").CombinedOutput()
	if err != nil {
		t.Fatalf("build the agent's client: %v\n%s", err, out)
	}
	r, log := newRecorder(t), must(logging.NewStructuredLoggerFromLevel(logging.Error))
	key := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(r.key)})
	for _, s := range slices.Concat(githubSetups(t, key, log), otherSetups(r.url+"/base/", log)) {
		t.Run(s.name, func(t *testing.T) {
			agent := exec.CommandContext(t.Context(), program, append([]string{
				s.host, s.repo, comment, "Plan failed.", "atlantis", "server", "--data-dir=/unused",
				"--repo-allowlist=" + s.host + "/*", "--vcs-status-name=" + statusName, "--atlantis-url=" + atlantisURL,
			}, strings.Fields(s.flags)...)...)
			agent.Env, agent.Stderr = []string{"https_proxy=" + r.url, "SSL_CERT_FILE=" + r.caFile}, t.Output()
			isLookup := func(request string) bool {
				return s.lookup != "" && strings.HasPrefix(request, "GET ") && strings.Contains(request, s.lookup)
			}
			var ours, theirs error
			got := slices.DeleteFunc(r.record(s.pull, func() { ours = agent.Run() }), isLookup)
			want := slices.DeleteFunc(r.record(s.pull, func() { theirs = callAtlantis(s, log) }), isLookup)
			want = slices.Compact(want) // Atlantis asks twice for a GitLab pipeline that does not exist
			if ours != nil || theirs != nil || len(want) < 4 || !slices.Equal(got, want) {
				t.Fatalf("the agent (error: %v):\n%s\nAtlantis (error: %v):\n%s", ours, strings.Join(got, "\n"), theirs, strings.Join(want, "\n"))
			}
			t.Logf("%d equal requests", len(got))
		})
	}
}
