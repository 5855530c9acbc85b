package vcs

import (
	"context"
	"fmt"
	"path"
	"strings"
)

type azure struct{ *endpoint }

const azureVersion = "?api-version=5.1-preview.1"

var azureStates = map[string]State{"active": Open, "completed": Closed, "abandoned": Closed}

func (azure) pull(p Pull) string {
	project, repo := path.Split(escape(p.Repo))
	return fmt.Sprintf("/%s_apis/git/repositories/%s/pullrequests/%d", project, repo, p.Number)
}

func (a azure) read(ctx context.Context, p Pull) (details, error) {
	var r struct {
		Status                string
		SupportsIterations    bool
		LastMergeSourceCommit struct{ CommitID string }
		Repository            struct{ WebURL string }
	}
	err := get(ctx, a.endpoint, a.pull(p)+azureVersion+"&includeWorkItemRefs=true", &r)
	return details{state: azureStates[r.Status], head: r.LastMergeSourceCommit.CommitID, url: r.Repository.WebURL, iterations: r.SupportsIterations}, err
}

func (a azure) comment(ctx context.Context, p Pull, markdown string) error {
	type comment struct {
		Type    string `json:"commentType"`
		Content string `json:"content"`
		Parent  int    `json:"parentCommentId"`
	}
	return post(ctx, a.endpoint, opComment, a.pull(p)+"/threads"+azureVersion, map[string][]comment{"comments": {{Type: "text", Content: markdown}}})
}

func (a azure) fail(ctx context.Context, p Pull, d details, c check) error {
	iteration, err := a.iteration(ctx, p, d)
	if err != nil {
		return err
	}
	genre, name := path.Split("Atlantis Bot/" + c.name)
	return post(ctx, a.endpoint, opCheck, a.pull(p)+"/statuses"+azureVersion, struct {
		State       string            `json:"state"`
		Context     map[string]string `json:"context"`
		Description string            `json:"description"`
		Iteration   int               `json:"iterationId,omitempty"`
	}{"failed", map[string]string{"genre": strings.TrimSuffix(genre, "/"), "name": name}, c.description, iteration})
}

// iteration returns the first iteration with the head commit, where Atlantis puts its checks, or 0.
func (a azure) iteration(ctx context.Context, p Pull, d details) (int, error) {
	if !d.iterations {
		return 0, nil
	}
	var list struct {
		Value []struct {
			ID              int
			SourceRefCommit struct{ CommitID string }
		}
	}
	err := get(ctx, a.endpoint, a.pull(p)+"/iterations?api-version=5.1", &list)
	for _, iteration := range list.Value {
		if iteration.SourceRefCommit.CommitID == d.head {
			return iteration.ID, err
		}
	}
	return 0, err
}
