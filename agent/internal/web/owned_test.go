package web

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/owner"
)

// An API secret that a wrapper has given only to Atlantis runs nothing.
func TestUnknownAPISecretIsNotPassedOn(t *testing.T) {
	atlantis := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(apiSecretHeader) != "secret" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer atlantis.Close()
	h := &Handler{
		Config: Config{Manager: &owner.Manager{}}, log: slog.New(slog.DiscardHandler),
		local: target{&url.URL{Scheme: "http", Host: atlantis.Listener.Addr().String()}, atlantis.Client().Transport},
	}
	for _, path := range []string{"/api/plan", "/api/apply"} {
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil), httptest.NewRecorder()
		r.Header.Set(apiSecretHeader, "secret")
		h.ServeHTTP(w, r)
		if w.Code != http.StatusUnauthorized {
			t.Errorf("%s: status %d", path, w.Code)
		}
	}
}
