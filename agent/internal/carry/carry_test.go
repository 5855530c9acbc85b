package carry

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The archive routes answer replicas, and do not exist for users, whether these use HTTP or HTTPS.
func TestOnlyPeersReachArchives(t *testing.T) {
	store, err := archive.Open(t.TempDir(), "", archive.Limits{MaxArchive: 1 << 20, MaxTotal: 1 << 20})
	must(t, err)
	defer store.Close()
	digest, err := store.Pack(t.Context(), "acme/infra", 1)
	must(t, err)

	var self ledger.Replica
	peers, err := peer.New(func() []ledger.Replica { return []ledger.Replica{self} })
	must(t, err)
	plain := httptest.NewUnstartedServer(nil)
	self = ledger.Replica{Name: "a", Boot: "A", PublicKey: peers.PublicKey, Address: plain.Listener.Addr().String()}
	carrier := New(store, self, ledger.NewMirror(), peers)
	plain.Config.Handler, plain.Listener = carrier, peers.Listen(plain.Config, plain.Listener, nil)
	plain.Start()
	defer plain.Close()
	encrypted := httptest.NewTLSServer(carrier)
	defer encrypted.Close()

	for _, route := range []struct{ method, path, answer string }{
		{http.MethodGet, "/lockcluster/blobs", digest},
		{http.MethodGet, "/lockcluster/blob", "acme/infra"},
		{http.MethodPost, "/lockcluster/copy", "the sender is not running"},
	} {
		call := func(from http.RoundTripper, base string) (status int, answered bool) {
			resp, err := from.RoundTrip(httptest.NewRequestWithContext(t.Context(), route.method, base+route.path+"?digest="+digest, nil))
			must(t, err)
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			must(t, err)
			return resp.StatusCode, strings.Contains(string(body), route.answer)
		}
		if status, answered := call(peers.Transport, peer.URL(self).String()); !answered {
			t.Errorf("%s for a replica: status %d without %q", route.path, status, route.answer)
		}
		for _, server := range []*httptest.Server{plain, encrypted} {
			if status, answered := call(server.Client().Transport, server.URL); status != http.StatusNotFound || answered {
				t.Errorf("%s%s is served to a user: status %d", server.URL, route.path, status)
			}
		}
	}
}
