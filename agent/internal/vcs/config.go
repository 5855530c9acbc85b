package vcs

import (
	"cmp"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// Config is taken from Atlantis's settings and environment. It includes secrets.
type Config struct {
	Accounts   []Account
	Allowlist  string // --repo-allowlist
	StatusName string // --vcs-status-name
	URL        string // --atlantis-url; Bitbucket requires a link in each check
	Proxy      httpproxy.Config
	// CAFile and CADirs are SSL_CERT_FILE and SSL_CERT_DIR. They add to the CAs of this process.
	CAFile, CADirs string
}

// Account is the access to one forge.
type Account struct {
	Forge                  forge.Kind
	Address                string // the host name or base URL, as in Atlantis's flag
	User, Token, TokenFile string
	App                    App // used if its ID is not 0
}

// App is a GitHub App. Without an InstallationID it must have exactly one installation.
type App struct {
	ID, InstallationID int64
	Key, KeyFile       string
}

func (a Account) hasCredentials() bool {
	return cmp.Or(a.Token, a.TokenFile, a.App.Key, a.App.KeyFile) != ""
}

// locate returns the API's base URL and the forge's site. An invalid address, which also stops Atlantis, has neither.
func (a Account) locate() (api, host string) {
	api = strings.TrimRight(a.Address, "/")
	if !strings.Contains(api, "://") {
		api = "https://" + api
	}
	u, err := url.Parse(api)
	if err != nil {
		return "", ""
	}
	host = forge.Site(u.Hostname())
	switch {
	case a.Forge != forge.GitHub:
		return api, host
	case host == "github.com" || strings.HasSuffix(host, ".ghe.com"):
		return "https://api." + host, host
	}
	return api + "/api/v3", host
}

// allows applies --repo-allowlist as Atlantis does.
func (c Config) allows(p Pull) bool {
	name, allowed := strings.ToLower(p.Host+"/"+p.Repo), false
	for rule := range strings.SplitSeq(strings.ToLower(c.Allowlist), ",") {
		pattern, excludes := strings.CutPrefix(rule, "!")
		if !matches(pattern, name) {
			continue
		}
		if excludes {
			return false
		}
		allowed = true
	}
	return allowed
}

func matches(pattern, name string) bool {
	prefix, suffix, wildcard := strings.Cut(pattern, "*")
	switch {
	case !wildcard:
		return name == pattern
	case suffix == "":
		return strings.HasPrefix(name, prefix)
	}
	return len(name) >= len(prefix) && strings.HasSuffix(name, suffix) // Atlantis does not compare the prefix here
}
