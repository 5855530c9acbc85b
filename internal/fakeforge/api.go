package fakeforge

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cgi"
	"strconv"
	"strings"
)

// bodyMax limits the body of a request or of a webhook's response.
const bodyMax = 1 << 20

// object is a JSON object in the forge's schema, with the fields that Atlantis reads.
type object = map[string]any

func user(login string) object { return object{"login": login} }

func (c Comment) json() object { return object{"id": c.ID, "body": c.Body, "user": user(c.Author)} }

func (r *Repo) json() object {
	owner, name, _ := strings.Cut(r.Name, "/")
	return object{
		"full_name": r.Name, "name": name, "owner": user(owner), "default_branch": baseBranch, "allow_merge_commit": true,
		"clone_url": r.cloneURL(),
	}
}

func (r *Repo) cloneURL() string { return fmt.Sprintf("https://%s/%s.git", r.forge.Host, r.Name) }

func (p *Pull) json() object {
	state := "open"
	if p.closed {
		state = "closed"
	}
	var labels []object
	for _, name := range p.labels {
		labels = append(labels, object{"name": name})
	}
	return object{
		"number": p.Number, "state": state, "merged": p.merged, "mergeable_state": "clean", "html_url": p.url(), "user": user(Author),
		"labels": labels,
		"head":   object{"ref": p.branch(), "sha": p.head, "repo": p.Repo.json()},
		"base":   object{"ref": baseBranch, "repo": p.Repo.json()},
	}
}

// call is an API request, with its repository and, if the path has a number, its pull request.
type call struct {
	repo   *Repo
	pull   *Pull
	commit string
	body   []byte
}

// reply adds the comment in the request's body.
func (c call) reply() (any, error) {
	var comment struct{ Body string }
	if err := json.Unmarshal(c.body, &comment); err != nil {
		return nil, err
	}
	return c.pull.addComment(Bot, comment.Body).json(), nil
}

// merge merges the pull request and sends the event in the background.
func (c call) merge() error {
	f := c.repo.forge
	event, err := c.pull.merge()
	if url := f.webhook; err == nil && url != "" && !f.closed {
		f.running.Go(func() { f.Send(context.Background(), url, event) })
	}
	return err
}

func (f *Forge) githubRoutes(mux *http.ServeMux) {
	const repo = "/api/v3/repos/{owner}/{repo}"
	route := func(method, path string, serve func(call) (response any, err error)) {
		mux.Handle(method+" "+repo+path, f.api(serve))
	}
	route("GET", "", func(c call) (any, error) { return c.repo.json(), nil })
	mux.HandleFunc("POST "+repo+"/statuses/{commit}", f.serveStatus)
	route("POST", "/issues/comments/{id}/reactions", func(call) (any, error) { return object{}, nil })
	route("GET", "/pulls/{number}", func(c call) (any, error) { return c.pull.json(), nil })
	route("GET", "/pulls/{number}/reviews", func(call) (any, error) { return []object{}, nil })
	route("GET", "/pulls/{number}/files", func(c call) (any, error) {
		files := []object{}
		for _, path := range c.pull.changed {
			files = append(files, object{"filename": path, "status": "modified"})
		}
		return files, nil
	})
	mux.HandleFunc("POST "+repo+"/issues/{number}/comments", f.serveComment)
	route("PUT", "/pulls/{number}/merge", func(c call) (any, error) { return object{"merged": true}, c.merge() })
}

func (f *Forge) routes() http.Handler {
	mux := http.NewServeMux()
	if f.gitlab {
		f.gitlabRoutes(mux)
	} else {
		f.githubRoutes(mux)
	}
	git := &cgi.Handler{
		Path: f.git, Args: []string{"http-backend"},
		Env: append([]string{"GIT_PROJECT_ROOT=" + f.gitRoot(), "GIT_HTTP_EXPORT_ALL=1"}, gitEnv...),
	}
	mux.Handle("GET /{owner}/{repo}/info/refs", git)
	mux.Handle("POST /{owner}/{repo}/git-upload-pack", git)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		if password != f.Token && r.Header.Get("Authorization") != "Bearer "+f.Token && r.Header.Get("Private-Token") != f.Token {
			w.Header().Set("WWW-Authenticate", `Basic realm="fake forge"`)
			respond(w, http.StatusUnauthorized, object{"message": "Bad credentials"})
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// api returns a handler that resolves the path and runs serve under the forge's mutex.
func (f *Forge) api(serve func(call) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err != nil {
			respond(w, http.StatusBadRequest, object{"message": err.Error()})
			return
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		c := call{repo: f.repos[r.PathValue("owner")+"/"+r.PathValue("repo")], commit: r.PathValue("commit"), body: body}
		if f.gitlab {
			c.repo = f.project(r.PathValue("project"))
		}
		if number, _ := strconv.Atoi(r.PathValue("number")); c.repo != nil && number >= 1 && number <= len(c.repo.pulls) {
			c.pull = c.repo.pulls[number-1]
		}
		if c.repo == nil || c.pull == nil && r.PathValue("number") != "" {
			refuse(w, http.StatusNotFound)
			return
		}
		if c.pull != nil && r.Method == http.MethodGet {
			failure := c.pull.read(r)
			if failure != 0 {
				refuse(w, failure)
				return
			}
		}
		response, err := serve(c)
		if err != nil {
			respond(w, http.StatusUnprocessableEntity, object{"message": err.Error()})
			return
		}
		respond(w, http.StatusOK, response)
	}
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}
