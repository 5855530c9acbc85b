package fakeforge

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"sync"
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
func (f *Forge) RefuseAgentComments(status int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.commentFailure = status
}

// HoldAgentComments leaves the agents' comments unanswered until the release. One whose client has given up is dropped.
func (f *Forge) HoldAgentComments() (release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	gate := make(chan struct{})
	f.commentGate = gate
	return sync.OnceFunc(func() { close(gate) })
}

// HeldComments returns the number of comments that are waiting for the release of [Forge.HoldAgentComments].
func (f *Forge) HeldComments() int { return int(f.heldComments.Load()) }

func (f *Forge) serveComment(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	failure, gate := f.commentFailure, f.commentGate
	f.mu.Unlock()
	if fromAgent(r) && failure != 0 {
		refuse(w, failure)
		return
	}
	if fromAgent(r) && gate != nil {
		// The server detects a closed connection only after the body has been read.
		body, _ := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
		r.Body = io.NopCloser(bytes.NewReader(body))
		f.heldComments.Add(1)
		defer f.heldComments.Add(-1)
		select {
		case <-gate:
		case <-r.Context().Done():
			return
		}
	}
	f.api(call.reply).ServeHTTP(w, r)
}

func refuse(w http.ResponseWriter, status int) {
	respond(w, status, object{"message": http.StatusText(status)})
}
