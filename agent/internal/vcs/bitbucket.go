package vcs

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"time"
)

const (
	maxCloudKey        = 40
	maxProjectKeys     = 1000
	projectKeyLifetime = time.Hour
)

var bitbucketStates = map[string]State{"OPEN": Open, "MERGED": Closed, "DECLINED": Closed}

func failedBuild(key string, c check) map[string]string {
	return map[string]string{"state": "FAILED", "key": key, "description": c.description, "url": c.url}
}

type bitbucketCloud struct{ *endpoint }

func (bitbucketCloud) repo(p Pull) string { return "/2.0/repositories/" + escape(p.Repo) }

func (b bitbucketCloud) pull(p Pull) string {
	return fmt.Sprintf("%s/pullrequests/%d", b.repo(p), p.Number)
}

func (b bitbucketCloud) read(ctx context.Context, p Pull) (details, error) {
	var r struct {
		State  string
		Source struct{ Commit struct{ Hash string } }
	}
	err := get(ctx, b.endpoint, b.pull(p), &r)
	return details{state: bitbucketStates[r.State], head: r.Source.Commit.Hash}, err
}

func (b bitbucketCloud) comment(ctx context.Context, p Pull, markdown string) error {
	return post(ctx, b.endpoint, opComment, b.pull(p)+"/comments", map[string]map[string]string{"content": {"raw": markdown}})
}

func (b bitbucketCloud) fail(ctx context.Context, p Pull, d details, c check) error {
	return post(ctx, b.endpoint, opCheck, b.repo(p)+"/commit/"+d.head+"/statuses/build", failedBuild(shorten(c.name, maxCloudKey), c))
}

type bitbucketServer struct {
	*endpoint

	keysMu     sync.Mutex
	keys       map[string]string // by project name; "" if there is no such project
	keysExpire time.Time
}

// projectKey looks up the key that the API needs: Atlantis's locks and statuses have the project's name.
func (b *bitbucketServer) projectKey(ctx context.Context, name string) (string, error) {
	b.keysMu.Lock()
	if time.Now().After(b.keysExpire) || len(b.keys) > maxProjectKeys {
		b.keys, b.keysExpire = map[string]string{}, time.Now().Add(projectKeyLifetime)
	}
	key, cached := b.keys[name]
	b.keysMu.Unlock()
	if cached {
		return key, nil
	}
	var page struct{ Values []struct{ Key, Name string } }
	err := get(ctx, b.endpoint, "/rest/api/1.0/projects?limit=1000&name="+url.QueryEscape(name), &page)
	if err != nil {
		return "", err
	}
	for _, project := range page.Values { // the filter also matches parts of names
		if project.Name == name {
			key = strings.ToLower(project.Key)
		}
	}
	b.keysMu.Lock()
	defer b.keysMu.Unlock()
	b.keys[name] = key
	return key, nil
}

func (b *bitbucketServer) pull(ctx context.Context, p Pull) (string, error) {
	project, slug, _ := strings.Cut(p.Repo, "/")
	key, err := b.projectKey(ctx, project)
	if err == nil && key == "" {
		err = fmt.Errorf("%w: Bitbucket lists no project named %.100q", ErrNoCredentials, project)
	}
	return fmt.Sprintf("/rest/api/1.0/projects/%s/repos/%s/pull-requests/%d", url.PathEscape(key), url.PathEscape(slug), p.Number), err
}

func (b *bitbucketServer) read(ctx context.Context, p Pull) (details, error) {
	path, err := b.pull(ctx, p)
	if err != nil {
		return details{}, err
	}
	var r struct {
		State   string
		FromRef struct{ LatestCommit string }
	}
	err = get(ctx, b.endpoint, path, &r)
	return details{state: bitbucketStates[r.State], head: r.FromRef.LatestCommit}, err
}

func (b *bitbucketServer) comment(ctx context.Context, p Pull, markdown string) error {
	path, err := b.pull(ctx, p)
	if err != nil {
		return err
	}
	return post(ctx, b.endpoint, opComment, path+"/comments", map[string]string{"text": markdown})
}

func (b *bitbucketServer) fail(ctx context.Context, _ Pull, d details, c check) error {
	return post(ctx, b.endpoint, opCheck, "/rest/build-status/1.0/commits/"+d.head, failedBuild(c.name, c))
}
