package fakeforge

import (
	"net/http"
	"strconv"
)

// project returns the repository with a path or a numeric id, or nil.
func (f *Forge) project(id string) *Repo {
	for _, r := range f.repos {
		if id == r.Name || id == strconv.Itoa(r.id) {
			return r
		}
	}
	return nil
}

func (r *Repo) project() object {
	return object{"id": r.id, "path_with_namespace": r.Name, "git_http_url": r.cloneURL(), "http_url_to_repo": r.cloneURL()}
}

// mergeRequest has the fields of both the API and webhooks.
func (p *Pull) mergeRequest() object {
	state := "opened"
	if p.merged {
		state = "merged"
	} else if p.closed {
		state = "closed"
	}
	return object{
		"iid": p.Number, "project_id": p.Repo.id, "state": state, "url": p.url(), "web_url": p.url(), "author": object{"username": Author},
		"source": p.Repo.project(), "source_branch": p.branch(), "target_branch": baseBranch, "sha": p.head, "last_commit": object{"id": p.head},
		"changes_count": strconv.Itoa(len(p.changed)), "detailed_merge_status": "mergeable", "blocking_discussions_resolved": true,
	}
}

// mergeRequestEvent returns GitLab's event for one of GitHub's actions.
func (p *Pull) mergeRequestEvent(action string) Event {
	attributes := p.mergeRequest()
	switch {
	case action == "opened":
		attributes["action"] = "open"
	case action == "reopened":
		attributes["action"] = "reopen"
	case action == "synchronize":
		attributes["action"], attributes["oldrev"] = "update", p.previous
	case p.merged:
		attributes["action"] = "merge"
	default:
		attributes["action"] = "close"
	}
	return newEvent("Merge Request Hook", object{
		"object_kind": "merge_request", "user": object{"username": Author}, "project": p.Repo.project(), "object_attributes": attributes,
	})
}

func (p *Pull) noteEvent(c Comment) Event {
	return newEvent("Note Hook", object{
		"object_kind": "note", "user": object{"username": c.Author}, "project": p.Repo.project(), "merge_request": p.mergeRequest(),
		"object_attributes": object{"id": c.ID, "note": c.Body, "noteable_type": "MergeRequest"}, //nolint:misspell // GitLab's spelling
	})
}

func (f *Forge) gitlabRoutes(mux *http.ServeMux) {
	mux.HandleFunc("GET /api/v4/version", func(w http.ResponseWriter, _ *http.Request) {
		respond(w, http.StatusOK, object{"version": "17.0.0"})
	})
	const project = "/api/v4/projects/{project}"
	route := func(method, path string, serve func(call) (response any, err error)) {
		mux.Handle(method+" "+project+path, f.api(serve))
	}
	fixed := func(response any) func(call) (any, error) { return func(call) (any, error) { return response, nil } }
	route("GET", "", func(c call) (any, error) { return c.repo.project(), nil })
	// Without a pipeline, Atlantis waits 2 s before every commit status.
	route("GET", "/repository/commits/{commit}", fixed(object{"last_pipeline": object{"id": 1}}))
	route("GET", "/repository/commits/{commit}/statuses", fixed([]object{}))
	mux.HandleFunc("POST "+project+"/statuses/{commit}", f.serveStatus)
	route("GET", "/merge_requests/{number}", func(c call) (any, error) { return c.pull.mergeRequest(), nil })
	route("GET", "/merge_requests/{number}/approvals", fixed(object{"approvals_left": 1}))
	route("GET", "/merge_requests/{number}/diffs", func(c call) (any, error) {
		diffs := []object{}
		for _, path := range c.pull.changed {
			diffs = append(diffs, object{"old_path": path, "new_path": path})
		}
		return diffs, nil
	})
	mux.HandleFunc("POST "+project+"/merge_requests/{number}/notes", f.serveComment)
	route("POST", "/merge_requests/{number}/notes/{id}/award_emoji", fixed(object{}))
	route("PUT", "/merge_requests/{number}/merge", func(c call) (any, error) {
		err := c.merge()
		return c.pull.mergeRequest(), err
	})
}
