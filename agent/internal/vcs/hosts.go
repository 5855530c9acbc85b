package vcs

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// CloneHost returns the host name in a repository's clone URL, on the forges that Atlantis's API supports. The
// allowlist depends on that name, so it is not applied.
func (c *Client) CloneHost(ctx context.Context, kind forge.Kind, repo string) (string, error) {
	i := slices.IndexFunc(c.remotes, func(r remote) bool { return r.kind == kind })
	if i < 0 || !validRepo(kind, repo) {
		return "", ErrNoCredentials
	}
	var r struct {
		GitHub string `json:"clone_url"`
		GitLab string `json:"http_url_to_repo"`
	}
	err := errors.ErrUnsupported
	switch api := c.remotes[i].api.(type) {
	case github:
		err = get(ctx, api.endpoint, api.repo(Pull{Repo: repo}), &r)
	case gitlab:
		err = get(ctx, api.endpoint, api.project(Pull{Repo: repo}), &r)
	}
	return hostOf(cmp.Or(r.GitHub, r.GitLab)), err
}

// serves reports whether a pull request is on this forge, whose response has that URL. A forge with aliases only
// repeats the name by which it was called, so there the origin of the pull request's webhooks decides.
func (r remote) serves(p Pull, ownURL string) bool {
	site, own := forge.Site(p.Host), forge.Site(hostOf(ownURL))
	return site == r.site || site == own || p.Forge.HasAliases() && own == r.site
}

// hostOf returns "" for an invalid URL.
func hostOf(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	return u.Hostname()
}
