// Package vcs calls the forges' REST APIs with Atlantis's credentials. It comments, fails checks and
// reads whether a pull request is open; it never passes a check. The tests in compat/atlantis/forges
// compare its requests with Atlantis's.
package vcs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"regexp"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// Pull identifies a pull request as Atlantis does. If Forge is empty, Host selects among several forges.
type Pull struct {
	Forge      forge.Kind
	Host, Repo string
	Number     int
}

// State is the state of a pull request. It is 0 only with an error.
type State int

// The states.
const (
	Open   State = iota + 1
	Closed       // or merged
)

// Errors that a retry does not fix.
var (
	ErrNoCredentials = errors.New("the agent has no credentials for this repository")
	ErrNotAllowed    = errors.New("the repository is not in Atlantis's --repo-allowlist")
	ErrOtherHost     = errors.New("the pull request is not on the forge that Atlantis is configured for")
)

// ErrUnauthorized means that the forge does not know the token. A wrapper may give Atlantis another one.
var ErrUnauthorized = errors.New("HTTP 401: the forge rejects the token")

const maxDescription = 140 // characters; GitHub rejects more

var commitID = regexp.MustCompile(`^[0-9A-Za-z]+$`)

// api is the REST API of one kind of forge.
type api interface {
	read(ctx context.Context, p Pull) (details, error)
	comment(ctx context.Context, p Pull, markdown string) error
	fail(ctx context.Context, p Pull, d details, c check) error
}

// details are what a forge reports about a pull request.
type details struct {
	state      State
	head       string
	url        string // has the host name that the forge puts into its webhooks
	branch     string // GitLab only
	iterations bool   // Azure DevOps only
}

type check struct{ name, description, url string }

// remote is a configured forge.
type remote struct {
	api
	kind forge.Kind
	site string
}

// Client is safe for concurrent use. Each call makes one attempt and has its own deadlines.
type Client struct {
	cfg     Config
	remotes []remote
}

// New returns a client. It sends no request; unusable credentials fail the calls that need them.
func New(cfg Config, registry prometheus.Registerer) *Client {
	c := &Client{cfg: cfg}
	transport, requests := newTransport(cfg), newCounter(registry)
	for _, a := range cfg.Accounts {
		// Atlantis requires an allowlist, so an empty one means that a wrapper sets it where the agent cannot read it.
		if !a.hasCredentials() || cfg.Allowlist == "" {
			continue
		}
		base, host := a.locate()
		e := &endpoint{Account: a, base: base, transport: transport, requests: requests, slots: make(chan struct{}, maxConcurrent)}
		e.token, e.appKey = secret(a.Token, a.TokenFile, parseToken), secret(a.App.Key, a.App.KeyFile, parseAppKey)
		c.remotes = append(c.remotes, remote{newAPI(e), a.Forge, host})
	}
	return c
}

// Usable reports whether the client has credentials for any forge.
func (c *Client) Usable() bool { return len(c.remotes) > 0 }

func newAPI(e *endpoint) api {
	switch e.Forge {
	case forge.GitLab:
		return gitlab{e}
	case forge.Gitea:
		return github{e, "/api/v1"}
	case forge.BitbucketCloud:
		return bitbucketCloud{e}
	case forge.BitbucketServer:
		return &bitbucketServer{endpoint: e}
	case forge.Azure:
		return azure{e}
	default:
		return github{e, ""}
	}
}

// Comment posts a comment. After an error, the comment may or may not exist.
func (c *Client) Comment(ctx context.Context, p Pull, markdown string) error {
	r, err := c.remote(p)
	if err == nil && r.site != forge.Site(p.Host) {
		_, err = r.inspect(ctx, p)
	}
	if err != nil {
		return err
	}
	return r.comment(ctx, p, markdown)
}

// FailChecks fails Atlantis's combined checks for commands ("plan", "apply", "policy_check") on the
// current head commit. It does nothing if the pull request is closed.
func (c *Client) FailChecks(ctx context.Context, p Pull, commands []string, description string) error {
	r, err := c.remote(p)
	if err != nil {
		return err
	}
	d, err := r.inspect(ctx, p)
	if err != nil || d.state == Closed {
		return err
	}
	if !commitID.MatchString(d.head) {
		return errors.New("the forge reported no valid head commit")
	}
	for _, command := range commands { // one rejected check must not leave the others green
		err = errors.Join(err, r.fail(ctx, p, d, check{c.cfg.StatusName + "/" + command, shorten(description, maxDescription), c.cfg.URL}))
	}
	return err
}

// State returns Open or Closed if the forge says so. Any other response, a 404 included, is an error.
func (c *Client) State(ctx context.Context, p Pull) (State, error) {
	r, err := c.remote(p)
	if err != nil {
		return 0, err
	}
	d, err := r.inspect(ctx, p)
	return d.state, err
}

// remote selects the forge for a pull request, without a request.
func (c *Client) remote(p Pull) (remote, error) {
	var found []remote
	for _, r := range c.remotes {
		if p.Forge == r.kind || p.Forge == "" && (r.site == forge.Site(p.Host) || len(c.cfg.Accounts) == 1) {
			found = append(found, r)
		}
	}
	switch {
	case len(found) != 1:
		return remote{}, ErrNoCredentials
	case !c.cfg.allows(p):
		return remote{}, ErrNotAllowed
	case p.Host == "" || p.Number <= 0 || !validRepo(found[0].kind, p.Repo):
		return remote{}, fmt.Errorf("invalid pull request %.100q number %d", p.Host+"/"+p.Repo, p.Number)
	}
	return found[0], nil
}

// inspect reads a pull request.
func (r remote) inspect(ctx context.Context, p Pull) (details, error) {
	d, err := r.read(ctx, p)
	if err != nil {
		return details{}, err
	}
	if !r.serves(p, d.url) {
		return details{}, ErrOtherHost
	}
	if d.state == 0 {
		return details{}, errors.New("the forge reported the pull request as neither open nor closed")
	}
	return d, nil
}

// validRepo rejects names that would address another resource of the API.
func validRepo(kind forge.Kind, repo string) bool {
	slashes := strings.Count(repo, "/")
	switch {
	case !fs.ValidPath(repo):
		return false
	case kind == forge.GitLab:
		return slashes >= 1
	case kind == forge.Azure:
		return slashes == 2
	}
	return slashes == 1
}

// escape escapes each segment of a path.
func escape(path string) string { return strings.ReplaceAll(url.PathEscape(path), "%2F", "/") }

func shorten(s string, limit int) string {
	if runes := []rune(s); len(runes) > limit {
		return string(runes[:limit-3]) + "..."
	}
	return s
}
