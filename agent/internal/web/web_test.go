package web

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestFirstOfSkipsFailingTargets(t *testing.T) {
	answering := func(status int) target {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, r.Host+r.URL.Path)
		}))
		t.Cleanup(server.Close)
		return target{&url.URL{Scheme: "http", Host: server.Listener.Addr().String()}, server.Client().Transport}
	}
	failing, working := answering(http.StatusInternalServerError), answering(http.StatusOK)
	broken := target{&url.URL{Scheme: "unknown"}, working.transport}
	for want, targets := range map[int][]target{
		http.StatusOK:                  {failing, broken, working, failing},
		http.StatusInternalServerError: {broken, failing},
	} {
		first := firstOf{targets, func(status int) bool { return status == http.StatusOK }}
		resp, err := first.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://atlantis.example/jobs/1/ws", nil))
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		if _ = resp.Body.Close(); resp.StatusCode != want || string(body) != "atlantis.example/jobs/1/ws" {
			t.Errorf("got %d %q, want %d and the original host and path", resp.StatusCode, body, want)
		}
	}
}

func TestOpenClusterIsServedOnlyLocally(t *testing.T) {
	for remote, forwardedFor := range map[string]string{"192.0.2.1:1234": "", "127.0.0.1:1234": "192.0.2.1"} {
		r, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, clusterAPI+"locks", nil), httptest.NewRecorder()
		r.RemoteAddr = remote
		r.Header.Set("X-Forwarded-For", forwardedFor)
		if new(Handler).ServeHTTP(w, r); w.Code != http.StatusForbidden {
			t.Errorf("from %s for %q: status %d", remote, forwardedFor, w.Code)
		}
	}
}
