package web

import (
	"context"
	"encoding/json"
	"io"
	"net/http"

	"github.com/prometheus/common/expfmt"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// ready reports whether this replica can store webhooks and serve pages. Atlantis's own /readyz only pings the agent.
func (h *Handler) ready(w http.ResponseWriter) {
	answer := struct {
		Status string `json:"status"`
		Reason string `json:"reason,omitempty"`
		Error  string `json:"error,omitempty"` // Atlantis's name for the reason
	}{Status: "ok"}
	registered := false
	h.Manager.Mirror.Read(func(v *ledger.View) { registered = v.Replicas[h.Manager.Self.Name].Boot == h.Manager.Self.Boot })
	switch {
	case h.Manager.Stopping():
		answer.Reason = "the agent is stopping"
	case !h.Manager.Responsive():
		answer.Reason = "Atlantis does not respond"
	case !h.Manager.Mirror.Current() || !registered:
		answer.Reason = "the lock cluster is unreachable, has no quorum or disk space, or rejects the token: see the log"
	}
	w.Header().Set("Content-Type", "application/json")
	if answer.Reason != "" {
		answer.Status, answer.Error = "error", answer.Reason
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_ = json.NewEncoder(w).Encode(answer)
}

// metrics serves the agent's metrics, followed by Atlantis's if it has them at the same path. Atlantis's basic
// authentication applies to both.
func (h *Handler) metrics(w http.ResponseWriter, r *http.Request) {
	user, password, _ := r.BasicAuth()
	if s := h.Manager.Settings; s.WebUser != "" && (!equal(user, s.WebUser) || !equal(password, s.WebPassword)) {
		w.Header().Set("WWW-Authenticate", `Basic realm="restricted", charset="UTF-8"`)
		http.Error(w, "Unauthorized", http.StatusUnauthorized)
		return
	}
	families, _ := h.Registry.Gather() // it returns what it could gather
	w.Header().Set("Content-Type", string(expfmt.NewFormat(expfmt.TypeTextPlain)))
	for _, family := range families {
		_, _ = expfmt.MetricFamilyToText(w, family)
	}
	ctx, cancel := context.WithTimeout(r.Context(), readTimeout)
	defer cancel()
	theirs := r.Clone(ctx)
	theirs.RequestURI, theirs.Body, theirs.ContentLength, theirs.Header = "", nil, 0, http.Header{"Authorization": r.Header["Authorization"]}
	if resp, err := h.local.RoundTrip(theirs); err == nil {
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			_, _ = io.Copy(w, resp.Body)
		}
	}
}
