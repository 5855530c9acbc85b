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

	logins []login
}

// ReadSettings reads flags, ATLANTIS_* variables and the --config file with Atlantis's precedence
// and defaults, and rejects settings that the agent cannot work with. command is "atlantis server
// FLAGS...", possibly behind a wrapper that passes its arguments on.
func ReadSettings(command, environ []string) (Settings, error) {
	src, err := readSources(command, environ)
	if err != nil {
		return Settings{}, err
	}
	src.rejectConflicts()
	s := Settings{
		Port:           src.integer("port"),
		URL:            src.get("atlantis-url"),
		DataDir:        src.directory(cmp.Or(src.get("data-dir"), "~/.atlantis")),
		CertFile:       src.get("ssl-cert-file"),
		KeyFile:        src.get("ssl-key-file"),
		Executable:     cmp.Or(src.get("executable-name"), "atlantis"),
		APISecret:      src.get("api-secret"),
		MergeCheckout:  src.get("checkout-strategy") == "merge",
		RegexpCommands: src.boolean("enable-regexp-cmd"),
		PolicyChecks:   src.boolean("enable-policy-checks"),
	}
	s.Forges, s.logins = src.forges()
	s.VCS = src.vcs(s.Forges)
	if dir := src.get("share-plan-dir"); dir != "" && src.directory(dir) != s.DataDir {
		s.PlanDir = src.directory(dir)
	}
	if src.boolean("web-basic-auth") {
		s.WebUser = cmp.Or(src.get("web-username"), "atlantis")
		s.WebPassword = cmp.Or(src.get("web-password"), "atlantis")
	}
	if s.Port < 0 || s.Port > 65535 {
		src.reject("port", "is not a port: use 1 to 65535")
	}
	if (s.CertFile == "") != (s.KeyFile == "") {
		src.errs = append(src.errs, errors.New("only one of --ssl-cert-file and --ssl-key-file is set: set both or neither"))
	}
	if err := errors.Join(src.errs...); err != nil {
		return Settings{}, err
	}
	return s, nil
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
