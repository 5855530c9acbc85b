package fakeforge

import (
	"fmt"
	"net/http"
	"strconv"
)

// gitlab takes comments and statuses in GitHub's format.
type gitlab struct{ github }

func (g gitlab) flags() []string { return g.selfHosted("gitlab", "hostname="+g.Host) }

func (g gitlab) sign(r *http.Request, e Event) {
	r.Header.Set("X-Gitlab-Event", e.Type)
	r.Header.Set("Idempotency-Key", e.ID)
	r.Header.Set("X-Gitlab-Token", g.Secret)
}

func (r *Repo) project() object {
	return object{"id": r.id, "path_with_namespace": r.Name, "git_http_url": r.cloneURL(), "http_url_to_repo": r.cloneURL()}
}

// mergeRequest has the fields of both the API and webhooks.
func (p *Pull) mergeRequest() object {
	state := p.state("opened", "closed", "merged")
	url := fmt.Sprintf("https://%s/%s/-/merge_requests/%d", p.Repo.forge.Host, p.Repo.Name, p.Number)
	return object{
		"iid": p.Number, "project_id": p.Repo.id, "state": state, "url": url, "web_url": url, "author": object{"username": Author},
		"source": p.Repo.project(), "source_branch": p.branch(), "target_branch": baseBranch, "sha": p.head, "last_commit": object{"id": p.head},
		"changes_count": strconv.Itoa(len(p.changed)), "detailed_merge_status": "mergeable", "blocking_discussions_resolved": true,
	}
}

var gitlabActions = map[action]string{opened: "open", pushed: "update", retitled: "update", closed: "close", reopened: "reopen", merged: "merge"}

func (gitlab) pullEvent(p *Pull, a action) Event {
	attributes := p.mergeRequest()
	attributes["action"] = gitlabActions[a]
	if a == pushed {
		attributes["oldrev"] = p.commits[len(p.commits)-2]
	}
	return newEvent("Merge Request Hook", object{
		"object_kind": "merge_request", "user": object{"username": Author}, "project": p.Repo.project(), "object_attributes": attributes,
	})
}

func (gitlab) commentEvent(p *Pull, c Comment) Event {
	return newEvent("Note Hook", object{
		"object_kind": "note", "user": object{"username": c.Author}, "project": p.Repo.project(), "merge_request": p.mergeRequest(),
		"object_attributes": object{"id": c.ID, "note": c.Body, "noteable_type": "MergeRequest"}, //nolint:misspell // GitLab's spelling
	})
}

func (g gitlab) addRoutes(mux *http.ServeMux) {
	g.gitRoutes(mux, "/{owner}/{repo}")
	mux.Handle("GET /api/v4/version", static(object{"version": "17.0.0"}))
	const project = "/api/v4/projects/{project}"
	route := g.router(mux, project)
	route("GET", "", func(c call) (any, error) { return c.repo.project(), nil })
	// Without a pipeline, Atlantis waits 2 s before every commit status.
	route("GET", "/repository/commits/{commit}", fixed(object{"last_pipeline": object{"id": 1}}))
	route("GET", "/repository/commits/{commit}/statuses", fixed([]object{}))
	mux.HandleFunc("POST "+project+"/statuses/{commit}", g.serveStatus)
	route("GET", "/merge_requests/{number}", func(c call) (any, error) { return c.pull.mergeRequest(), nil })
	route("GET", "/merge_requests/{number}/approvals", fixed(object{"approvals_left": 1}))
	route("GET", "/merge_requests/{number}/diffs", func(c call) (any, error) {
		return c.files(func(path string) object { return object{"old_path": path, "new_path": path} }), nil
	})
	mux.HandleFunc("POST "+project+"/merge_requests/{number}/notes", g.serveComment)
	route("POST", "/merge_requests/{number}/notes/{id}/award_emoji", fixed(object{}))
	route("PUT", "/merge_requests/{number}/merge", func(c call) (any, error) {
		err := c.merge()
		return c.pull.mergeRequest(), err
	})
}
