package child

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeFile(t *testing.T, path, content string) string {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func TestSettingsDefaults(t *testing.T) {
	got, err := ReadSettings([]string{"docker-entrypoint.sh", "server", "--gh-app-id", "7", "--web-password=unused"}, []string{
		"HOME=/home/a", "ATLANTIS_PORT=tcp://10.0.0.1:80", "ATLANTIS_REDIS_PORT=tcp://10.0.0.2:6379",
		"ATLANTIS_REDIS_HOST=", "ATLANTIS_SHARE_PLAN_DIR=~/.atlantis/",
	})
	check(t, err)
	want := Settings{DataDir: "/home/a/.atlantis", Executable: "atlantis", Forges: forge.Accounts{GitHub: &forge.Account{BaseURL: "github.com"}}}
	want.Identity = map[string]string{}
	want.VCS = vcs.Config{StatusName: "atlantis", Accounts: []vcs.Account{{Forge: forge.GitHub, Address: "github.com", App: vcs.App{ID: 7}}}}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestSettingsPrecedence(t *testing.T) {
	dir := t.TempDir()
	for _, config := range []string{
		writeFile(t, dir+"/c.yaml", "Port: 1\napi-secret: 12345678901\natlantis-url: http://file\nexecutable-name: file\nweb-basic-auth: true\ndata-dir: /file\n"),
		writeFile(t, dir+"/c.json", `{"Port": 1, "api-secret": 12345678901, "atlantis-url": "http://file", "executable-name": "file", "web-basic-auth": true, "data-dir": "/file"}`),
	} {
		got, err := ReadSettings(
			strings.Fields("atlantis server --automerge --port 3 --port=4 --atlantis-url= --gitlab-user @bot --share-plan-dir /plans --checkout-strategy merge"),
			[]string{
				"ATLANTIS_CONFIG=" + config, "ATLANTIS_PORT=2", "ATLANTIS_EXECUTABLE_NAME=env", "ATLANTIS_DATA_DIR=", "ATLANTIS_GITLAB_WEBHOOK_SECRET=s=1",
				"ATLANTIS_AZUREDEVOPS_USER=az", "ATLANTIS_AZUREDEVOPS_WEBHOOK_USER=u", "ATLANTIS_AZUREDEVOPS_WEBHOOK_PASSWORD=p",
			})
		check(t, err)
		want := Settings{
			Port: 4, DataDir: "/file", PlanDir: "/plans", Executable: "env", APISecret: "12345678901", Identity: map[string]string{"executable-name": "env"},
			WebUser: "atlantis", WebPassword: "atlantis", MergeCheckout: true,
			Forges: forge.Accounts{
				GitLab: &forge.Account{User: "bot", Secret: "s=1", BaseURL: "gitlab.com"},
				Azure:  &forge.Account{User: "az", Secret: "p", BaseURL: "dev.azure.com", BasicUser: "u"},
			},
			VCS: vcs.Config{StatusName: "atlantis", Accounts: []vcs.Account{
				{Forge: forge.GitLab, Address: "gitlab.com", User: "bot"}, {Forge: forge.Azure, Address: "dev.azure.com", User: "az"},
			}},
			logins: []login{{host: "gitlab.com", user: "bot"}, {host: "dev.azure.com", user: "az"}},
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, want %+v", config, got, want)
		}
	}
}

func TestCloneCredentials(t *testing.T) {
	tokenFile := writeFile(t, t.TempDir()+"/token", "old")
	s, err := ReadSettings(strings.Fields("atlantis server --data-dir=/d --gh-user=gh --gh-token-file="+tokenFile+
		" --gitlab-user=gl --gitlab-token=a/b@c --gitlab-hostname=https://Lab.example:8443/base"+
		" --bitbucket-user=bb --bitbucket-token=t --azuredevops-user=az --azuredevops-token=t"), nil)
	check(t, err)
	writeFile(t, tokenFile, "rotated")
	for host, want := range map[string]string{
		"github.com": "gh:rotated", "lab.example:8443": "gl:a%2Fb%40c", "bitbucket.org": "bb:t", "dev.azure.com": "az:t",
		"acme.visualstudio.com": "az:t", "lab.example": "", "github.com.example": "", "": "",
	} {
		if got, err := s.CloneCredentials(host); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", host, got, err, want)
		}
	}
}

func TestSettingsRefused(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range []struct{ command, env, want string }{
		{"atlantis", "", `no "server"`},
		{"server", "", `no "server"`},
		{"atlantis server --redis-password hush", "", "--redis-password conflicts"},
		{"atlantis server --redis-password=", "", "--redis-password conflicts"},
		{"atlantis server --locking-db-type=boltdb", "", "--locking-db-type conflicts"},
		{"atlantis server", "ATLANTIS_REDIS_HOST=hush", "ATLANTIS_REDIS_HOST conflicts"},
		{"atlantis server --config " + writeFile(t, dir+"/redis.yml", "redis-db: 2"), "", "redis-db in Atlantis's config file"},
		{"atlantis server --enable-external-stores", "", "--enable-external-stores is not supported"},
		{"atlantis server", "ATLANTIS_ENABLE_DRIFT_REMEDIATION=true", "REMEDIATION is not supported"},
		{"atlantis server --ssl-key-file=k", "", "both or neither"},
		{"atlantis server --port=hush", "", "--port is not an integer"},
		{"atlantis server --port=70000", "", "--port is not a port"},
		{"atlantis server --web-basic-auth=hush", "", "not a boolean"},
		{"atlantis server --gh-token", "", "--gh-token has no value"},
		{"atlantis server --new-switch --gh-webhook-secret hush", "", "--new-switch=true"},
		{"atlantis server -- x", "", `"--"`},
		{"env ATLANTIS_API_SECRET=hush atlantis server", "", `ATLANTIS_API_SECRET comes before "server"`},
		{"atlantis server --config " + dir + "/missing.yaml", "", "no such file"},
		{"atlantis server --config " + dir + "/c.toml", "", "unsupported format"},
		{"atlantis server --config " + writeFile(t, dir+"/bad.yaml", "hush"), "", "invalid syntax in line 1"},
	} {
		_, err := ReadSettings(strings.Fields(tc.command), []string{"HOME=/home/a", tc.env})
		if err == nil || !strings.Contains(err.Error(), tc.want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s %s: got %v, want %q and no secret", tc.env, tc.command, err, tc.want)
		}
	}
}

// Only the forge client needs these settings, so they prevent no start.
func TestForgeSettingsOfAWrapperAreOptional(t *testing.T) {
	for _, hidden := range []string{"ATLANTIS_REPO_ALLOWLIST=*", "ATLANTIS_VCS_STATUS_NAME=prod"} {
		s, err := ReadSettings([]string{"env", hidden, "atlantis", "server", "--gh-user=bot", "--gh-token=t"}, nil)
		if err != nil || len(s.VCS.Accounts) > 0 {
			t.Errorf("%s: %d accounts, error %v", hidden, len(s.VCS.Accounts), err)
		}
	}
}
