// Package child runs Atlantis for the agent: it reads Atlantis's settings, guards its directories,
// supervises its process and calls its HTTP API. It follows the source of Atlantis v0.47.
package child

import (
	"cmp"
	"errors"
	"fmt"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
)

// Settings are those of Atlantis's settings that concern the agent. They include secrets.
type Settings struct {
	Port int    // the user's --port, or 0
	URL  string // the user's --atlantis-url, or ""
	// DataDir and PlanDir are absolute. PlanDir is --share-plan-dir, or "" if plans are in DataDir.
	DataDir, PlanDir string
	// CertFile and KeyFile are the user's TLS files. The agent serves them; Atlantis runs without.
	CertFile, KeyFile    string
	Executable           string // --executable-name
	APISecret            string
	WebUser, WebPassword string // "" unless basic authentication is on
	MergeCheckout        bool   // --checkout-strategy=merge
	RegexpCommands       bool   // --enable-regexp-cmd
	PolicyChecks         bool   // --enable-policy-checks
	Forges               forge.Accounts
	VCS                  vcs.Config
	// Identity has the explicit settings that tell two installations apart, by name.
	Identity map[string]string

	logins []login
}

// ReadSettings reads flags, ATLANTIS_* variables and the --config file with Atlantis's precedence
// and defaults, and rejects settings that the agent cannot work with. command is "atlantis server
// FLAGS...", possibly behind a wrapper that passes its arguments on.
func ReadSettings(command, environ []string) (Settings, error) {
	src, err := readSources(command, environ, "")
	if err != nil {
		return Settings{}, err
	}
	src.rejectConflicts()
	src.rejectUnsupported()
	s := src.settings()
	if err := errors.Join(src.errs...); err != nil {
		return Settings{}, err
	}
	return s, nil
}

func (s *sources) settings() Settings {
	c := Settings{
		Port:           s.integer("port"),
		URL:            s.get("atlantis-url"),
		DataDir:        s.directory(cmp.Or(s.get("data-dir"), "~/.atlantis")),
		CertFile:       s.get("ssl-cert-file"),
		KeyFile:        s.get("ssl-key-file"),
		Executable:     cmp.Or(s.get("executable-name"), "atlantis"),
		APISecret:      s.get("api-secret"),
		MergeCheckout:  s.get("checkout-strategy") == "merge",
		RegexpCommands: s.boolean("enable-regexp-cmd"),
		PolicyChecks:   s.boolean("enable-policy-checks"),
	}
	c.Forges, c.logins = s.forges()
	c.VCS, c.Identity = s.vcs(c.Forges), s.identity()
	if dir := s.get("share-plan-dir"); dir != "" && s.directory(dir) != c.DataDir {
		c.PlanDir = s.directory(dir)
	}
	if s.boolean("web-basic-auth") {
		c.WebUser = cmp.Or(s.get("web-username"), "atlantis")
		c.WebPassword = cmp.Or(s.get("web-password"), "atlantis")
	}
	if c.Port < 0 || c.Port > 65535 {
		s.reject("port", "is not a port: use 1 to 65535")
	}
	if (c.CertFile == "") != (c.KeyFile == "") {
		s.errs = append(s.errs, errors.New("only one of --ssl-cert-file and --ssl-key-file is set: set both or neither"))
	}
	return c
}

func (s *sources) rejectConflicts() {
	for _, name := range []string{
		"locking-db-type", "redis-host", "redis-port", "redis-db", "redis-username", "redis-password",
		"redis-tls-enabled", "redis-insecure-skip-verify", "redis-cluster-addresses",
	} {
		// Even an empty flag would override the agent's variable.
		value := s.get(name)
		if _, flag := s.flags[name]; flag || value != "" && !isServiceLink(value) {
			s.reject(name, "conflicts with the agent, which connects Atlantis to the cluster: remove it")
		}
	}
}

func (s *sources) rejectUnsupported() {
	if strings.Contains(strings.ToLower(s.get(experiments)), "durable-storage") {
		s.reject(experiments, "includes durable-storage, which is not supported: Atlantis would store state that the agent cannot fence or move: remove it")
	}
	if s.boolean("enable-external-stores") {
		s.reject("enable-external-stores", "is not supported: a former owner of a pull request could overwrite its plan in a shared store: remove it")
	}
	if s.boolean("enable-drift-remediation") {
		s.reject("enable-drift-remediation", "is not supported: it applies outside any pull request, where the agent cannot record or refuse an apply: remove it")
	}
}

func (s *sources) forges() (forge.Accounts, []login) {
	var logins []login
	account := func(prefix, secret, baseURL, defaultURL string) *forge.Account {
		name := s.get(prefix + "-user")
		if name == "" && (prefix != "gh" || s.integer("gh-app-id") == 0) {
			return nil
		}
		a := &forge.Account{
			User:    strings.TrimPrefix(name, "@"),
			Secret:  s.get(prefix + secret),
			BaseURL: cmp.Or(s.get(prefix+baseURL), defaultURL),
		}
		if name != "" { // a GitHub App clones through the credential store
			logins = append(logins, login{cloneHost(a.BaseURL), a.User, s.get(prefix + "-token"), s.get(prefix + "-token-file")})
		}
		return a
	}
	accounts := forge.Accounts{
		GitHub:    account("gh", "-webhook-secret", "-hostname", "github.com"),
		GitLab:    account("gitlab", "-webhook-secret", "-hostname", "gitlab.com"),
		Gitea:     account("gitea", "-webhook-secret", "-base-url", "https://gitea.com"),
		Bitbucket: account("bitbucket", "-webhook-secret", "-base-url", forge.BitbucketCloudURL),
		Azure:     account("azuredevops", "-webhook-password", "-hostname", "dev.azure.com"),
	}
	if accounts.Azure != nil {
		accounts.Azure.BasicUser = s.get("azuredevops-webhook-user")
	}
	return accounts, logins
}

// isServiceLink recognizes the variables that Kubernetes sets for a Service named "atlantis" or
// "atlantis-redis". Atlantis ignores them.
func isServiceLink(value string) bool {
	return strings.HasPrefix(value, "tcp://") || strings.HasPrefix(value, "udp://")
}

func (s *sources) integer(name string) int {
	value := s.get(name)
	if value == "" || isServiceLink(value) {
		return 0
	}
	n, err := strconv.ParseInt(value, 0, 0)
	if err != nil {
		s.reject(name, "is not an integer")
	}
	return int(n)
}

func (s *sources) boolean(name string) bool {
	on, err := strconv.ParseBool(cmp.Or(s.get(name), "false"))
	if err != nil {
		s.reject(name, "is not a boolean: use true or false")
	}
	return on
}

// directory expands a leading "~/" and makes a path absolute.
func (s *sources) directory(path string) string {
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		home := s.env["HOME"]
		if home == "" {
			u, err := user.Current()
			if err != nil {
				s.errs = append(s.errs, fmt.Errorf("expand %s: %w: set HOME or use an absolute path", path, err))
				return ""
			}
			home = u.HomeDir
		}
		path = filepath.Join(home, rest)
	}
	path, err := filepath.Abs(path)
	s.errs = append(s.errs, err)
	return path
}
