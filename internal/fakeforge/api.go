package fakeforge

import (
	"context"
	"encoding/json"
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

// call is an API request, with its repository and, if the path has a number, its pull request.
type call struct {
	repo   *Repo
	pull   *Pull
	commit string
	body   []byte
}

// endpoint answers a call.
type endpoint func(call) (response any, err error)

func fixed(response any) endpoint { return func(call) (any, error) { return response, nil } }

// reply adds the comment in the request's body.
func (c call) reply() (any, error) {
	text, err := c.repo.forge.dialect.parseComment(c.body)
	if err != nil {
		return nil, err
	}
	return object{"id": c.pull.addComment(Bot, text).ID}, nil
}

// files lists the pull request's changed files.
func (c call) files(entry func(path string) object) []object {
	files := []object{}
	for _, path := range c.pull.changed {
		files = append(files, entry(path))
	}
	return files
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

// router returns a function that adds endpoints below a path.
func (f *Forge) router(mux *http.ServeMux, prefix string) func(method, path string, serve endpoint) {
	return func(method, path string, serve endpoint) { mux.Handle(method+" "+prefix+path, f.api(serve)) }
}

// gitRoutes serves clones at a path.
func (f *Forge) gitRoutes(mux *http.ServeMux, path string) {
	for method, service := range map[string]string{"GET": "/info/refs", "POST": "/git-upload-pack"} {
		mux.HandleFunc(method+" "+path+service, func(w http.ResponseWriter, r *http.Request) {
			f.mu.Lock()
			repo := f.find(r)
			f.mu.Unlock()
			if repo == nil {
				refuse(w, http.StatusNotFound)
				return
			}
			git := cgi.Handler{
				Path: f.git, Args: []string{"http-backend"},
				Env: append([]string{"GIT_PROJECT_ROOT=" + repo.dir, "PATH_INFO=/.git" + service, "GIT_HTTP_EXPORT_ALL=1"}, gitEnv...),
			}
			git.ServeHTTP(w, r)
		})
	}
}

// find returns the repository that a request's path names, or nil.
func (f *Forge) find(req *http.Request) *Repo {
	value := req.PathValue
	for _, r := range f.repos {
		named := r.slug() == strings.TrimSuffix(value("repo"), ".git")
		switch {
		case named && (value("owner") == r.owner() || strings.EqualFold(value("key"), r.projectKey())),
			value("project") == r.Name, value("project") == strconv.Itoa(r.id),
			value("repo")+value("project") == "" && r.has(value("commit")):
			return r
		}
	}
	return nil
}

func (f *Forge) routes() http.Handler {
	mux := http.NewServeMux()
	f.dialect.addRoutes(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if password != f.Token && token != f.Token && r.Header.Get("Private-Token") != f.Token {
			w.Header().Set("WWW-Authenticate", `Basic realm="fake forge"`)
			respond(w, http.StatusUnauthorized, object{"message": "Bad credentials"})
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// api returns a handler that resolves the path and runs serve under the forge's mutex.
func (f *Forge) api(serve endpoint) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		if err != nil {
			respond(w, http.StatusBadRequest, object{"message": err.Error()})
			return
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		c := call{repo: f.find(r), commit: r.PathValue("commit"), body: body}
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

// static answers a request that names no repository.
func static(body object) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { respond(w, http.StatusOK, body) }
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body)
}
