package fakeforge

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// bitbucket is what Cloud and Server have in common.
type bitbucket struct {
	*Forge
	deliveryHeader string
}

func (b bitbucket) sign(r *http.Request, e Event) {
	r.Header.Set("X-Event-Key", e.Type)
	r.Header.Set(b.deliveryHeader, e.ID)
	r.Header.Set("X-Hub-Signature", "sha256="+b.signature(e))
}

func (bitbucket) parseStatus(c call) (CommitStatus, error) {
	var build struct{ Key, State, Description string }
	err := json.Unmarshal(c.body, &build)
	return CommitStatus{Context: build.Key, State: build.State, Description: build.Description, commit: c.commit}, err
}

func (bitbucket) state(p *Pull) string { return p.state("OPEN", "DECLINED", "MERGED") }

// unreadCommit stands for the head of the base branch, which Atlantis requires but does not use.
var unreadCommit = strings.Repeat("0", 40)

type bitbucketCloud struct{ bitbucket }

const (
	cloudHost    = "bitbucket.org"
	cloudAPIHost = "api." + cloudHost
)

func (b bitbucketCloud) flags() []string {
	return b.account("bitbucket", cloudHost+"/*", "webhook-secret="+b.Secret)
}

func (bitbucketCloud) links(path string) object {
	return object{"html": object{"href": "https://" + cloudHost + "/" + path}}
}

func (b bitbucketCloud) repo(r *Repo) object {
	return object{"full_name": r.Name, "links": b.links(r.Name)}
}

func (b bitbucketCloud) pull(p *Pull) object {
	ref := func(branch, commit string) object {
		return object{"repository": b.repo(p.Repo), "branch": object{"name": branch}, "commit": object{"hash": commit[:12]}}
	}
	return object{
		"id": p.Number, "state": b.state(p), "author": object{"uuid": Author}, "participants": []object{},
		"source": ref(p.branch(), p.head), "destination": ref(baseBranch, unreadCommit),
		"links": b.links(fmt.Sprint(p.Repo.Name, "/pull-requests/", p.Number)),
	}
}

func (b bitbucketCloud) payload(p *Pull) object {
	return object{"actor": object{"account_id": Author}, "repository": b.repo(p.Repo), "pullrequest": b.pull(p)}
}

var cloudActions = map[action]string{
	opened: "created", pushed: "updated", retitled: "updated", closed: "rejected", reopened: "updated", merged: "fulfilled",
}

func (b bitbucketCloud) pullEvent(p *Pull, a action) Event {
	return newEvent("pullrequest:"+cloudActions[a], b.payload(p))
}

func (b bitbucketCloud) commentEvent(p *Pull, c Comment) Event {
	payload := b.payload(p)
	payload["comment"] = object{"id": c.ID, "content": object{"raw": c.Body}}
	return newEvent("pullrequest:comment_created", payload)
}

func (bitbucketCloud) parseComment(body []byte) (string, error) {
	var comment struct{ Content struct{ Raw string } }
	err := json.Unmarshal(body, &comment)
	return comment.Content.Raw, err
}

func (b bitbucketCloud) addRoutes(mux *http.ServeMux) {
	b.gitRoutes(mux, cloudHost+"/{owner}/{repo}")
	const repo = cloudAPIHost + "/2.0/repositories/{owner}/{repo}"
	const pull = repo + "/pullrequests/{number}"
	mux.HandleFunc("POST "+repo+"/commit/{commit}/statuses/build", b.serveStatus)
	mux.HandleFunc("POST "+pull+"/comments", b.serveComment)
	route := b.router(mux, pull)
	route("GET", "", func(c call) (any, error) { return b.pull(c.pull), nil })
	route("GET", "/diffstat", func(c call) (any, error) {
		return object{"values": c.files(func(path string) object { return object{"status": "modified", "new": object{"path": path}} })}, nil
	})
}

type bitbucketServer struct{ bitbucket }

func (b bitbucketServer) flags() []string {
	return b.selfHosted("bitbucket", "base-url=https://"+b.Host)
}

// projectKey names the owner in Bitbucket Server's URLs. Atlantis's locks have its name instead.
func (r *Repo) projectKey() string { return strings.ToUpper(r.owner()) + "_KEY" }

func (bitbucketServer) project(r *Repo) object {
	return object{"name": r.owner(), "key": r.projectKey()}
}

func (b bitbucketServer) pull(p *Pull) object {
	ref := func(branch, commit string) object {
		return object{"displayId": branch, "latestCommit": commit, "repository": object{"slug": p.Repo.slug(), "project": b.project(p.Repo)}}
	}
	return object{
		"id": p.Number, "version": len(p.commits), "state": b.state(p), "reviewers": []object{},
		"fromRef": ref(p.branch(), p.head), "toRef": ref(baseBranch, unreadCommit),
	}
}

var serverActions = map[action]string{
	opened: "opened", pushed: "from_ref_updated", retitled: "modified", closed: "declined", reopened: "opened", merged: "merged",
}

func (b bitbucketServer) pullEvent(p *Pull, a action) Event {
	return newEvent("pr:"+serverActions[a], object{"actor": object{"name": Author}, "pullRequest": b.pull(p)})
}

func (b bitbucketServer) commentEvent(p *Pull, c Comment) Event {
	return newEvent("pr:comment:added", object{"actor": object{"name": Author}, "pullRequest": b.pull(p), "comment": object{"id": c.ID, "text": c.Body}})
}

func (bitbucketServer) parseComment(body []byte) (string, error) {
	var comment struct{ Text string }
	err := json.Unmarshal(body, &comment)
	return comment.Text, err
}

func (b bitbucketServer) addRoutes(mux *http.ServeMux) {
	b.gitRoutes(mux, "/scm/{key}/{repo}")
	const pull = "/rest/api/1.0/projects/{key}/repos/{repo}/pull-requests/{number}"
	mux.HandleFunc("GET /rest/api/1.0/projects", b.serveProjects)
	mux.HandleFunc("POST /rest/build-status/1.0/commits/{commit}", b.serveStatus)
	mux.HandleFunc("POST "+pull+"/comments", b.serveComment)
	route := b.router(mux, pull)
	route("GET", "", func(c call) (any, error) { return b.pull(c.pull), nil })
	route("GET", "/merge", fixed(object{"canMerge": true, "conflicted": false}))
	route("GET", "/changes", func(c call) (any, error) {
		return object{"isLastPage": true, "values": c.files(func(path string) object { return object{"path": object{"toString": path}} })}, nil
	})
}

func (b bitbucketServer) serveProjects(w http.ResponseWriter, _ *http.Request) {
	b.mu.Lock()
	defer b.mu.Unlock()
	var projects []object
	for _, r := range b.repos {
		projects = append(projects, b.project(r))
	}
	respond(w, http.StatusOK, object{"values": projects})
}
