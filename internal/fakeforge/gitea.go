package fakeforge

import "net/http"

// gitea has GitHub's API and payloads, and sends GitHub's headers besides its own.
type gitea struct{ github }

func (g gitea) flags() []string { return g.selfHosted("gitea", "base-url=https://"+g.Host) }

const giteaComment = "pull_request_comment"

func (g gitea) sign(r *http.Request, e Event) {
	general := "pull_request"
	if e.Type == giteaComment {
		general = "issue_comment"
	}
	g.github.sign(r, Event{Type: general, ID: e.ID, Body: e.Body})
	r.Header.Set("X-Gitea-Event", general)
	r.Header.Set("X-Gitea-Event-Type", e.Type)
	r.Header.Set("X-Gitea-Delivery", e.ID)
	r.Header.Set("X-Gitea-Signature", g.signature(e))
}

func (g gitea) pullEvent(p *Pull, a action) Event {
	if a == pushed {
		return newEvent("pull_request_sync", p.payload("synchronized"))
	}
	return g.github.pullEvent(p, a)
}

func (g gitea) commentEvent(p *Pull, c Comment) Event {
	e := g.github.commentEvent(p, c)
	e.Type = giteaComment
	return e
}

func (g gitea) addRoutes(mux *http.ServeMux) {
	mux.Handle("GET /api/v1/version", static(object{"version": "1.22.0"}))
	g.addRoutesAt(mux, "/api/v1")
}
