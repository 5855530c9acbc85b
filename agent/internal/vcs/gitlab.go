package vcs

import (
	"context"
	"fmt"
	"net/url"
	"strings"
)

type gitlab struct{ *endpoint }

// gitlabAlreadyFailed is GitLab's message for failing a failed check.
const gitlabAlreadyFailed = "Cannot transition status via :drop from :failed"

// gitlabStates omits "locked", a merge in progress that can still fail.
var gitlabStates = map[string]State{"opened": Open, "closed": Closed, "merged": Closed}

// project also escapes dots, which GitLab would read as the start of a format suffix.
func (gitlab) project(p Pull) string {
	return "/api/v4/projects/" + strings.ReplaceAll(url.PathEscape(p.Repo), ".", "%2E")
}

func (g gitlab) pull(p Pull) string {
	return fmt.Sprintf("%s/merge_requests/%d", g.project(p), p.Number)
}

func (g gitlab) read(ctx context.Context, p Pull) (details, error) {
	var r struct {
		State, SHA string
		Branch     string `json:"source_branch"`
		URL        string `json:"web_url"`
	}
	err := get(ctx, g.endpoint, g.pull(p), &r)
	return details{state: gitlabStates[r.State], head: r.SHA, url: r.URL, branch: r.Branch}, err
}

func (g gitlab) comment(ctx context.Context, p Pull, markdown string) error {
	return post(ctx, g.endpoint, opComment, g.pull(p)+"/notes", map[string]string{"body": markdown})
}

// fail addresses the commit's last pipeline, or else the branch. A concurrent update causes a 409, which the caller retries.
func (g gitlab) fail(ctx context.Context, p Pull, d details, c check) error {
	var commit struct {
		Pipeline struct{ ID int64 } `json:"last_pipeline"`
	}
	err := get(ctx, g.endpoint, g.project(p)+"/repository/commits/"+d.head, &commit)
	if err != nil {
		return err
	}
	status := struct {
		State       string `json:"state"`
		Context     string `json:"context"`
		Description string `json:"description"`
		URL         string `json:"target_url"`
		Pipeline    int64  `json:"pipeline_id,omitempty"`
		Ref         string `json:"ref,omitempty"`
	}{State: "failed", Context: c.name, Description: c.description, Pipeline: commit.Pipeline.ID}
	if status.Pipeline == 0 {
		status.Ref = d.branch
	}
	return post(ctx, g.endpoint, opCheck, g.project(p)+"/statuses/"+d.head, status)
}
