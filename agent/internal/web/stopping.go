package web

import (
	"encoding/json"
	"net/http"

	"github.com/lockcluster/lockcluster/internal/httpjson"
)

// Closing makes a stopping agent end each connection with its next response. Closing an idle connection instead
// would lose a request that a load balancer is just sending.
func (h *Handler) Closing() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if h.Manager.Stopping() && r.Header.Get("Upgrade") == "" {
			w.Header().Set("Connection", "close") // GOAWAY in HTTP/2
		}
		h.ServeHTTP(w, r)
	})
}

// stoppingStatus serves /status with shutting_down set: Atlantis itself is signalled only after its commands have ended.
func (h *Handler) stoppingStatus(w http.ResponseWriter, r *http.Request) {
	status, err := h.Atlantis.Status(r.Context())
	if err != nil {
		fail(w, r, "Atlantis does not respond", http.StatusBadGateway)
		return
	}
	status.ShuttingDown = true
	body, _ := json.MarshalIndent(status, "", "  ")
	httpjson.Send(w, http.StatusOK, "application/json", body)
}
