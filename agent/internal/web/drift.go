package web

import (
	"net/http"
	"slices"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
)

const driftAPI = "/api/drift/"

// drift sends all drift requests to one replica, because Atlantis keeps their results in memory. That is the oldest,
// so the results last until it stops, as they do with Atlantis alone.
func (h *Handler) drift(w http.ResponseWriter, r *http.Request) {
	keeper := h.Manager.Self
	running := slices.DeleteFunc(h.Manager.Mirror.Replicas(), func(r ledger.Replica) bool { return r.Stopping })
	if len(running) > 0 && !peer.IsPeer(r) {
		keeper = slices.MinFunc(running, func(a, b ledger.Replica) int { return a.Started.Compare(b.Started) })
	}
	switch {
	case keeper.Boot != h.Manager.Self.Boot:
		h.proxy(h.peerTarget(keeper)).ServeHTTP(w, r)
	case r.Method == http.MethodPost && h.hasAPISecret(r): // it plans, and holds locks meanwhile
		h.withoutPull(w, r, false)
	default:
		h.proxy(h.local).ServeHTTP(w, r)
	}
}
