package fakeforge

import (
	"encoding/json"
	"fmt"
	"net/http"
)

type github struct{ *Forge }

func (g github) flags() []string { return g.selfHosted("gh", "hostname="+g.Host) }

func (g github) sign(r *http.Request, e Event) {
	r.Header.Set("X-GitHub-Event", e.Type)
	r.Header.Set("X-GitHub-Delivery", e.ID)
	r.Header.Set("X-Hub-Signature-256", "sha256="+g.signature(e))
}

func user(login string) object { return object{"login": login} }

func (c Comment) json() object { return object{"id": c.ID, "body": c.Body, "user": user(c.Author)} }

func (r *Repo) json() object {
	return object{
		"full_name": r.Name, "name": r.slug(), "owner": user(r.owner()), "default_branch": baseBranch, "allow_merge_commit": true,
		"clone_url": r.cloneURL(),
	}
}

func (r *Repo) cloneURL() string { return fmt.Sprintf("https://%s/%s.git", r.forge.Host, r.Name) }

func (p *Pull) json() object {
	var labels []object
	for _, name := range p.labels {
		labels = append(labels, object{"name": name})
	}
	return object{
		"number": p.Number, "state": p.state("open", "closed", "closed"), "merged": p.merged, "mergeable_state": "clean", "html_url": p.url(), "user": user(Author),
		"labels": labels,
		"head":   object{"ref": p.branch(), "sha": p.head, "repo": p.Repo.json()},
		"base":   object{"ref": baseBranch, "repo": p.Repo.json()},
	}
}

func (p *Pull) url() string {
	return fmt.Sprintf("https://%s/%s/pull/%d", p.Repo.forge.Host, p.Repo.Name, p.Number)
}

func (p *Pull) payload(action string) object {
	return object{"action": action, "number": p.Number, "pull_request": p.json(), "repository": p.Repo.json(), "sender": user(Author)}
}

var githubActions = map[action]string{
	opened: "opened", pushed: "synchronize", retitled: "edited", closed: "closed", reopened: "reopened", merged: "closed",
}

func (github) pullEvent(p *Pull, a action) Event {
	return newEvent("pull_request", p.payload(githubActions[a]))
}

func (github) commentEvent(p *Pull, c Comment) Event {
	return newEvent("issue_comment", object{
		"action":     "created",
		"issue":      object{"number": p.Number, "pull_request": object{"html_url": p.url()}},
		"comment":    c.json(),
		"repository": p.Repo.json(),
		"sender":     user(Author),
	})
}

func (github) parseComment(body []byte) (string, error) {
	var comment struct{ Body string }
	err := json.Unmarshal(body, &comment)
	return comment.Body, err
}

func (github) parseStatus(c call) (CommitStatus, error) {
	status := CommitStatus{commit: c.commit}
	err := json.Unmarshal(c.body, &status)
	return status, err
}

func (g github) addRoutes(mux *http.ServeMux) { g.addRoutesAt(mux, "/api/v3") }

func (g github) addRoutesAt(mux *http.ServeMux, api string) {
	g.gitRoutes(mux, "/{owner}/{repo}")
	repo := api + "/repos/{owner}/{repo}"
	route := g.router(mux, repo)
	route("GET", "", func(c call) (any, error) { return c.repo.json(), nil })
	mux.HandleFunc("POST "+repo+"/statuses/{commit}", g.serveStatus)
	route("POST", "/issues/comments/{id}/reactions", fixed(object{}))
	route("GET", "/pulls/{number}", func(c call) (any, error) { return c.pull.json(), nil })
	route("GET", "/pulls/{number}/reviews", func(c call) (any, error) { return append([]object{}, c.pull.reviews...), nil })
	route("GET", "/pulls/{number}/files", func(c call) (any, error) {
		return c.files(func(path string) object { return object{"filename": path, "status": "modified"} }), nil
	})
	mux.HandleFunc("POST "+repo+"/issues/{number}/comments", g.serveComment)
	route("PUT", "/pulls/{number}/merge", func(c call) (any, error) { return object{"merged": true}, c.merge() })
}
