package peer

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

func TestOnlyListedReplicasArePeers(t *testing.T) {
	var listed []ledger.Replica
	join := func() *Network {
		n, err := New(func() []ledger.Replica { return listed })
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	a, b, unlisted := join(), join(), join()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = fmt.Fprint(w, IsPeer(r)) }))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	addr := server.Listener.Addr().String()
	listed = []ledger.Replica{{Boot: "A", PublicKey: a.PublicKey, Address: addr}, {Boot: "B", PublicKey: b.PublicKey, Address: addr}}
	server.Listener = a.Listen(server.Config, server.Listener, nil)
	server.Start()
	defer server.Close()

	for name, c := range map[string]struct {
		from      http.RoundTripper
		url, want string // want is empty if the request fails
	}{
		"a user":                         {server.Client().Transport, server.URL, "false"},
		"a replica":                      {b.Transport, URL(listed[0]).String(), "true"},
		"an unlisted agent":              {unlisted.Transport, URL(listed[0]).String(), ""},
		"another replica at the address": {b.Transport, URL(listed[1]).String(), ""},
		"a replica that has gone":        {b.Transport, URL(ledger.Replica{Boot: "C"}).String(), ""},
	} {
		var got []byte
		resp, err := c.from.RoundTrip(httptest.NewRequestWithContext(t.Context(), http.MethodGet, c.url, nil))
		if err == nil {
			got, _ = io.ReadAll(resp.Body)
			_ = resp.Body.Close()
		}
		if string(got) != c.want {
			t.Errorf("%s: got %q (error: %v), want %q", name, got, err, c.want)
		}
	}
}
