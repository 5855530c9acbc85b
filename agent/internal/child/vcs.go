package child

import (
	"cmp"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

// vcs returns the settings with which Atlantis calls the forges' APIs, or none if one of them cannot be interpreted.
// The agent also runs without them.
func (s *sources) vcs(forges forge.Accounts) vcs.Config {
	known := len(s.errs)
	eitherCase := func(name string) string { return cmp.Or(s.env[name], s.env[strings.ToLower(name)]) }
	cfg := vcs.Config{
		Allowlist:  s.get("repo-allowlist"),
		StatusName: cmp.Or(s.get("vcs-status-name"), "atlantis"),
		URL:        s.get("atlantis-url"),
		Proxy:      httpproxy.Config{HTTPProxy: eitherCase("HTTP_PROXY"), HTTPSProxy: eitherCase("HTTPS_PROXY"), NoProxy: eitherCase("NO_PROXY")},
		CAFile:     s.env["SSL_CERT_FILE"],
		CADirs:     s.env["SSL_CERT_DIR"],
	}
	add := func(kind forge.Kind, prefix string, from *forge.Account) {
		if from == nil {
			return
		}
		a := vcs.Account{Forge: kind, Address: from.BaseURL, User: from.User, Token: s.get(prefix + "-token")}
		switch {
		case kind == forge.GitHub && a.User == "":
			a.App = vcs.App{
				ID: int64(s.integer("gh-app-id")), InstallationID: int64(s.integer("gh-app-installation-id")),
				Key: s.get("gh-app-key"), KeyFile: s.get("gh-app-key-file"),
			}
		case kind == forge.GitHub:
			a.TokenFile = s.get("gh-token-file")
		case kind == forge.BitbucketServer && a.Address == forge.BitbucketCloudURL:
			a.Forge, a.User = forge.BitbucketCloud, cmp.Or(s.get("bitbucket-api-user"), a.User)
		}
		cfg.Accounts = append(cfg.Accounts, a)
	}
	add(forge.GitHub, "gh", forges.GitHub)
	add(forge.GitLab, "gitlab", forges.GitLab)
	add(forge.Gitea, "gitea", forges.Gitea)
	add(forge.BitbucketServer, "bitbucket", forges.Bitbucket)
	add(forge.Azure, "azuredevops", forges.Azure)
	if len(s.errs) > known {
		s.errs = s.errs[:known]
		return vcs.Config{}
	}
	return cfg
}
