package fakeforge

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
)

// fromAgent distinguishes the agent's requests from those of Atlantis, which uses the same token.
func fromAgent(r *http.Request) bool { return strings.HasPrefix(r.UserAgent(), "lockcluster") }

// FailNextRead makes the API answer Atlantis's next GET request for the pull request with 502.
func (p *Pull) FailNextRead() {
	defer p.lock()()
	p.failNextRead = true
}

// FailReads makes the API answer every GET request for the pull request with an HTTP status; 0 ends that.
func (p *Pull) FailReads(status int) {
	defer p.lock()()
	p.readFailure = status
}

// AgentReads returns the number of the agents' GET requests for the pull request, including failed ones.
func (p *Pull) AgentReads() int {
	defer p.lock()()
	return p.agentReads
}

// read accounts for a GET request, and returns the HTTP status that it fails with, or 0.
func (p *Pull) read(r *http.Request) (failure int) {
	switch {
	case fromAgent(r):
		p.agentReads++
	case p.failNextRead:
		p.failNextRead = false
		return http.StatusBadGateway
	}
	return p.readFailure
}

// RefuseAgentComments makes the API answer the agents' comments with an HTTP status; 0 ends that.
func (f *Forge) RefuseAgentComments(status int) { f.commentFailure.Store(int64(status)) }

// Hold leaves requests unanswered until its release. One whose client has given up has no effect.
type Hold struct {
	Release func()

	released <-chan struct{}
	reached  atomic.Bool
}

func newHold() *Hold {
	released := make(chan struct{})
	return &Hold{Release: sync.OnceFunc(func() { close(released) }), released: released}
}

// Reached reports whether a request has been held.
func (h *Hold) Reached() bool { return h.reached.Load() }

// serve passes a request on after the release. A nil Hold holds nothing.
func (h *Hold) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if h != nil {
		// The server detects a closed connection only after the body has been read.
		body, _ := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		r.Body = io.NopCloser(bytes.NewReader(body))
		h.reached.Store(true)
		select {
		case <-h.released:
		case <-r.Context().Done():
			return
		}
	}
	next.ServeHTTP(w, r)
}

// HoldAgentComments holds the agents' comments.
func (f *Forge) HoldAgentComments() *Hold {
	h := newHold()
	f.commentHold.Store(h)
	return h
}

// HoldStatuses holds all commit statuses.
func (f *Forge) HoldStatuses() *Hold {
	h := newHold()
	f.statusHold.Store(h)
	return h
}

func (f *Forge) serveComment(w http.ResponseWriter, r *http.Request) {
	add, failure := f.api(call.reply), int(f.commentFailure.Load())
	switch {
	case !fromAgent(r):
		add(w, r)
	case failure != 0:
		refuse(w, failure)
	default:
		f.commentHold.Load().serve(w, r, add)
	}
}

func refuse(w http.ResponseWriter, status int) {
	if status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", "1")
	}
	respond(w, status, object{"message": http.StatusText(status)})
}
