package fakeforge

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

const (
	azureOrganization = "example"
	azureHost         = "dev.azure.com"
	azureSite         = azureHost + "/" + azureOrganization
	azureOldHost      = azureOrganization + ".visualstudio.com"
	azureWebhookUser  = "webhook"
)

// azure has one organization, whose projects are the owners of repositories.
type azure struct {
	*Forge
	webhookSite string // the organization's address in webhooks
}

func (a azure) flags() []string {
	return a.account("azuredevops", azureHost+"/*,"+azureOldHost+"/*", "webhook-user="+azureWebhookUser, "webhook-password="+a.Secret)
}

func (a azure) sign(r *http.Request, e Event) {
	r.Header.Set("Content-Type", "application/json; charset=utf-8")
	r.Header.Set("Request-Id", e.ID)
	r.SetBasicAuth(azureWebhookUser, a.Secret)
}

func (azure) pull(p *Pull, site string) object {
	project, repo := p.Repo.owner(), p.Repo.slug()
	api := fmt.Sprintf("https://%s/%s/_apis/git/repositories/%s", site, project, repo)
	return object{
		"pullRequestId": p.Number, "status": p.state("active", "abandoned", "completed"), "url": fmt.Sprint(api, "/pullRequests/", p.Number),
		"sourceRefName": "refs/heads/" + p.branch(), "targetRefName": "refs/heads/" + baseBranch, "lastMergeSourceCommit": object{"commitId": p.head},
		"createdBy": object{"uniqueName": Author}, "mergeStatus": "succeeded", "isDraft": false, "supportsIterations": true,
		"repository": object{
			"name": repo, "project": object{"id": project, "name": project},
			"url": api, "webUrl": fmt.Sprintf("https://%s/%s/_git/%s", site, project, repo),
		},
	}
}

func (azure) event(eventType string, resource object) Event {
	id := rand.Text()
	e := newEvent(eventType, object{"id": id, "eventType": eventType, "message": object{"text": eventType}, "resource": resource})
	e.ID = id
	return e
}

func (a azure) pullEvent(p *Pull, what action) Event {
	if what == opened {
		return a.event("git.pullrequest.created", a.pull(p, a.webhookSite))
	}
	return a.event("git.pullrequest.updated", a.pull(p, a.webhookSite))
}

func (a azure) commentEvent(p *Pull, c Comment) Event {
	return a.event("ms.vss-code.git-pullrequest-comment-event",
		object{"comment": object{"id": c.ID, "content": c.Body}, "pullRequest": a.pull(p, a.webhookSite)})
}

func (azure) parseComment(body []byte) (string, error) {
	var thread struct{ Comments [1]struct{ Content string } }
	err := json.Unmarshal(body, &thread)
	return thread.Comments[0].Content, err
}

func (azure) parseStatus(c call) (CommitStatus, error) {
	var s struct {
		Context            struct{ Genre, Name string }
		State, Description string
		IterationID        int
	}
	err := json.Unmarshal(c.body, &s)
	if err != nil {
		return CommitStatus{}, err
	}
	if s.IterationID < 1 || s.IterationID > len(c.pull.commits) {
		return CommitStatus{}, errors.New("the status names no iteration of the pull request")
	}
	name := strings.TrimPrefix(s.Context.Genre+"/"+s.Context.Name, "Atlantis Bot/")
	return CommitStatus{Context: name, State: s.State, Description: s.Description, commit: c.pull.commits[s.IterationID-1]}, nil
}

func (a azure) addRoutes(mux *http.ServeMux) {
	a.gitRoutes(mux, azureSite+"/{owner}/_git/{repo}")
	a.gitRoutes(mux, azureOldHost+"/{owner}/_git/{repo}")
	const (
		api  = azureSite + "/{owner}/_apis"
		repo = api + "/git/repositories/{repo}"
		pull = repo + "/pullrequests/{number}"
	)
	mux.Handle("GET "+api+"/policy/evaluations", static(object{"value": []object{}}))
	// Unlike in Azure DevOps, a number alone is ambiguous here. Atlantis reads only this field.
	mux.Handle("GET "+api+"/git/pullrequests/{number}", static(object{"supportsIterations": true}))
	mux.HandleFunc("GET "+repo+"/diffs/commits", a.serveDiffs)
	mux.HandleFunc("POST "+pull+"/statuses", a.serveStatus)
	mux.HandleFunc("POST "+pull+"/threads", a.serveComment)
	route := a.router(mux, pull)
	route("GET", "", func(c call) (any, error) { return a.pull(c.pull, azureSite), nil })
	route("GET", "/iterations", func(c call) (any, error) {
		var iterations []object
		for i, commit := range c.pull.commits {
			iterations = append(iterations, object{"id": i + 1, "sourceRefCommit": object{"commitId": commit}})
		}
		return object{"value": iterations}, nil
	})
}

// serveDiffs lists the changes of a pull request's branch. It has no pages, so Atlantis can read at most 99.
func (a azure) serveDiffs(w http.ResponseWriter, r *http.Request) {
	r.SetPathValue("number", strings.TrimPrefix(r.FormValue("targetVersion"), branchPrefix))
	a.api(func(c call) (any, error) {
		return object{"changes": c.files(func(path string) object { return object{"item": object{"path": "/" + path}} })}, nil
	})(w, r)
}
