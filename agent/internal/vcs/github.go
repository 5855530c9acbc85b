package vcs

import (
	"context"
	"fmt"
)

// github also serves Gitea, which has the same API under a prefix.
type github struct {
	*endpoint
	prefix string
}

var githubStates = map[string]State{"open": Open, "closed": Closed}

func (g github) repo(p Pull) string { return g.prefix + "/repos/" + escape(p.Repo) }

func (g github) read(ctx context.Context, p Pull) (details, error) {
	var r struct {
		State string
		Head  struct{ SHA string }
		Base  struct {
			Repo struct {
				CloneURL string `json:"clone_url"`
			}
		}
	}
	err := get(ctx, g.endpoint, fmt.Sprintf("%s/pulls/%d", g.repo(p), p.Number), &r)
	return details{state: githubStates[r.State], head: r.Head.SHA, url: r.Base.Repo.CloneURL}, err
}

func (g github) comment(ctx context.Context, p Pull, markdown string) error {
	return post(ctx, g.endpoint, opComment, fmt.Sprintf("%s/issues/%d/comments", g.repo(p), p.Number), map[string]string{"body": markdown})
}

func (g github) fail(ctx context.Context, p Pull, d details, c check) error {
	return post(ctx, g.endpoint, opCheck, g.repo(p)+"/statuses/"+d.head,
		map[string]string{"state": "failure", "context": c.name, "description": c.description, "target_url": ""})
}
