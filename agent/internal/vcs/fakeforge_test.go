package vcs_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
)

// Without DNS, a request that misses the fake's proxy cannot reach the real forge.
func init() {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
}

// With the settings of Atlantis, the client comments, fails a check of the newest commit and sees a close on each fake forge.
func TestClientOnFakeForges(t *testing.T) {
	_, err := exec.LookPath("git")
	if err != nil {
		t.Skip("git is not installed")
	}
	const local, name = "127.0.0.1", "acme/infra"
	for _, tc := range []struct {
		title      string
		kind       fakeforge.Kind
		host, repo string
	}{
		{"github", fakeforge.GitHub, local, name},
		{"gitlab", fakeforge.GitLab, local, name},
		{"gitea", fakeforge.Gitea, local, name},
		{"bitbucket-cloud", fakeforge.BitbucketCloud, "bitbucket.org", name},
		{"bitbucket-server", fakeforge.BitbucketServer, local, name},
		{"azure", fakeforge.Azure, "dev.azure.com", "example/" + name},
		{"azure-mixed-hosts", fakeforge.AzureMixed, "example.visualstudio.com", "example/" + name},
	} {
		t.Run(tc.title, func(t *testing.T) {
			check := func(errs ...error) {
				t.Helper()
				if err := errors.Join(errs...); err != nil {
					t.Fatal(err)
				}
			}
			forge, err := fakeforge.StartKind(t.TempDir(), tc.kind)
			check(err)
			defer forge.Close()
			repo, err := forge.CreateRepo(name, nil)
			check(err)
			pull, _, err := repo.Open(nil)
			check(err)
			_, err = pull.Push(nil)
			check(err)
			settings, err := child.ReadSettings(append([]string{"atlantis", "server", "--data-dir=/unused"}, forge.AtlantisFlags()...), forge.AtlantisEnv())
			check(err)

			ctx, c, p := t.Context(), vcs.New(settings.VCS, nil), vcs.Pull{Host: tc.host, Repo: tc.repo, Number: pull.Number}
			check(c.Comment(ctx, p, "notice"), c.FailChecks(ctx, p, []string{"apply"}, "unknown"))
			status := pull.Status("atlantis/apply")
			got, want := fmt.Sprintf("%v %s %s", pull.Comments(), status.State, status.Description), "[{1 atlantis-bot notice}] failure unknown"
			if got != want {
				t.Errorf("the pull request shows %q, want %q", got, want)
			}
			pull.Close()
			state, err := c.State(ctx, p)
			if state != vcs.Closed {
				t.Errorf("state %d after the close (error: %v)", state, err)
			}
		})
	}
}
