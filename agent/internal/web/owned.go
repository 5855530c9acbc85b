package web

import (
	"cmp"
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/owner"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
)

const (
	// runTimeout limits how long a request counts as running after its client has gone.
	runTimeout  = 24 * time.Hour
	readTimeout = 5 * time.Second
)

const apiSecretHeader = "X-Atlantis-Token"

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// deleteLock sends the lock page's "Discard" to the replica that has the plan.
func (h *Handler) deleteLock(w http.ResponseWriter, r *http.Request) {
	local := h.proxy(h.local)
	settings := h.Manager.Settings
	user, password, _ := r.BasicAuth()
	text, err := url.PathUnescape(r.URL.Query().Get("id"))
	if err != nil || text == "" || settings.WebUser != "" && (!equal(user, settings.WebUser) || !equal(password, settings.WebPassword)) {
		local.ServeHTTP(w, r) // Atlantis rejects it
		return
	}
	lock, err := h.lock(r.Context(), text)
	if err != nil || lock == nil {
		status, text := http.StatusNotFound, "No lock found at id '"+text+"'"
		if err != nil {
			status, text = http.StatusServiceUnavailable, "The lock was not deleted: "+err.Error()
		}
		fail(w, r, text, status)
		return
	}
	local.ModifyResponse = func(resp *http.Response) error { // Atlantis reports success whatever became of its DEL
		if resp.StatusCode != http.StatusOK {
			return nil
		}
		now, err := h.lock(resp.Request.Context(), text)
		if err == nil && now != nil && now.Token == lock.Token {
			err = errors.New("the lock is still held")
		}
		return err
	}
	id, isPull := ledger.PullOfLock(lock.Owner, lock.Value)
	if !isPull {
		local.ServeHTTP(w, r)
		return
	}
	h.atOwner(w, r, id, false, local)
}

func (h *Handler) lock(ctx context.Context, text string) (*lockcluster.Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	lock, _, err := h.Manager.Store.Client.GetLock(ctx, h.Manager.Store.Namespace, text)
	return lock, err
}

// api sends /api/plan and /api/apply for a pull request to its owner.
func (h *Handler) api(w http.ResponseWriter, r *http.Request) {
	local := h.proxy(h.local)
	if !h.hasAPISecret(r) {
		// With a secret that only Atlantis has, the call would bypass the owner and a freeze.
		r.Header.Del(apiSecretHeader)
		local.ServeHTTP(w, r) // Atlantis rejects it
		return
	}
	body, release, err := h.bodies.read(w, r)
	release()
	var request apiRequest
	err = cmp.Or(err, json.Unmarshal(body, &request))
	if err != nil {
		fail(w, r, "failed to parse request: "+err.Error(), http.StatusBadRequest)
		return
	}
	applies := r.URL.Path == "/api/apply"
	if applies && h.refuseFrozen(w, r, &request) {
		return
	}
	if r = withBody(r, body); request.PR <= 0 {
		h.withoutPull(w, r, applies)
		return
	}
	id := h.Manager.PullAt(r.Context(), apiForges[request.Type], request.Repository, request.PR)
	h.atOwner(w, r, id, applies, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !applies || !h.refuseFrozen(w, r, &request) { // again: it may have waited for its turn
			local.ServeHTTP(w, r)
		}
	}))
}

func (h *Handler) hasAPISecret(r *http.Request) bool {
	secret := h.Manager.Settings.APISecret
	return secret != "" && equal(r.Header.Get(apiSecretHeader), secret)
}

// withoutPull passes an API call that has no pull request to the local Atlantis. A stop waits for it.
func (h *Handler) withoutPull(w http.ResponseWriter, r *http.Request, applies bool) {
	local, answered := h.proxy(h.local), false
	local.ModifyResponse = func(*http.Response) error {
		answered = true
		return nil
	}
	if err := h.Manager.Call(applies, func() bool { serveToEnd(local, w, r); return answered }); err != nil {
		fail(w, r, err.Error(), http.StatusServiceUnavailable)
	}
}

// apiRequest is the body of /api/plan and /api/apply.
type apiRequest struct {
	Repository, Type string
	PR               int
	Projects         []string
	Paths            []struct {
		Project   string `json:"project_name"`
		Workspace string
	}
}

// workspaces returns those that the request names, or none if it names a project, whose workspace is in the repository.
func (a *apiRequest) workspaces() (workspaces []string) {
	if len(a.Projects) > 0 {
		return nil
	}
	for _, p := range a.Paths {
		if p.Project != "" {
			return nil
		}
		workspaces = append(workspaces, cmp.Or(p.Workspace, forge.DefaultWorkspace))
	}
	return workspaces
}

// refuseFrozen responds to an apply, and returns true, unless it is certain that no freeze covers it.
func (h *Handler) refuseFrozen(w http.ResponseWriter, r *http.Request, request *apiRequest) bool {
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	why, err := h.Manager.Frozen(ctx, request.Repository, request.workspaces())
	switch {
	case err != nil:
		fail(w, r, "apply was not run: cannot check for a freeze: "+err.Error(), http.StatusServiceUnavailable)
	case why != "":
		fail(w, r, owner.RefusedError(why).Error(), http.StatusConflict)
	default:
		return false
	}
	return true
}

// apiForges has the forges by their names in Atlantis's API.
var apiForges = map[string]forge.Kind{
	"Github": forge.GitHub, "Gitlab": forge.GitLab, "Gitea": forge.Gitea,
	"BitbucketCloud": forge.BitbucketCloud, "BitbucketServer": forge.BitbucketServer, "AzureDevops": forge.Azure,
}

// atOwner serves a request with local if this replica owns the pull request, and otherwise passes it to the owner.
func (h *Handler) atOwner(w http.ResponseWriter, r *http.Request, id ledger.PullID, applies bool, local http.Handler) {
	id, err := h.Manager.Identify(r.Context(), id)
	if err != nil {
		fail(w, r, err.Error(), http.StatusServiceUnavailable)
		return
	}
	if err := id.Validate(); err != nil {
		fail(w, r, err.Error(), http.StatusBadRequest)
		return
	}
	replica, err := h.Manager.Locate(r.Context(), id)
	switch {
	case err != nil:
	case replica.Boot == h.Manager.Self.Boot:
		err = h.Manager.Serve(r.Context(), id, applies, func() { serveToEnd(local, w, r) })
	case peer.IsPeer(r):
		err = owner.ErrUnavailable
	default:
		h.proxy(h.peerTarget(replica)).ServeHTTP(w, r)
	}
	if _, refused := errors.AsType[owner.RefusedError](err); refused || errors.Is(err, owner.ErrBusy) {
		fail(w, r, err.Error(), http.StatusConflict)
	} else if err != nil {
		fail(w, r, err.Error(), http.StatusServiceUnavailable)
	}
}

// serveToEnd waits for Atlantis's response even if the client has gone, because Atlantis goes on.
func serveToEnd(local http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), runTimeout)
	defer cancel()
	local.ServeHTTP(w, r.WithContext(ctx))
}
