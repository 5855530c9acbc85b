package child

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

func TestDeliverSendsOnce(t *testing.T) {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		switch body, _ := io.ReadAll(r.Body); string(body) {
		case "drop":
			panic(http.ErrAbortHandler)
		case "redirect":
			http.Redirect(w, r, "/events", http.StatusTemporaryRedirect)
		default:
			_, _ = io.WriteString(w, r.Header.Get("Reply")+"\n")
		}
	}))
	defer server.Close()
	c := NewClient(server.Listener.Addr().String())
	for i, tc := range []struct {
		body, reply string
		want        Answer
	}{
		{"", "Processing...", Answer{200, "Processing...", true}},
		{"", "Ignoring", Answer{200, "Ignoring", false}},
		{"drop", "", Answer{}},
		{"redirect", "", Answer{Code: 307}},
	} {
		got, err := c.Deliver(t.Context(), http.Header{"Reply": {tc.reply}, "Idempotency-Key": {"k"}}, []byte(tc.body))
		if got != tc.want || (err != nil) != (tc.body == "drop") || errors.Is(err, ErrNotSent) || int(requests.Load()) != i+1 {
			t.Errorf("%+v: got %+v, %v after %d requests", tc, got, err, requests.Load())
		}
	}
	if _, err := NewClient(testutil.FreeAddr(t)).Deliver(t.Context(), nil, nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("without a listener: %v", err)
	}
}

func TestStatusOfAnotherServer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") }))
	defer server.Close()
	if s, err := NewClient(server.Listener.Addr().String()).Status(t.Context()); err == nil {
		t.Fatalf("got %+v", s)
	}
}

func TestCheckVersion(t *testing.T) {
	for version, ok := range map[string]bool{
		"0.47.1 (commit: abc) (build date: x)": true, "v0.47.0": true, "0.100.0": true, "1.0.0-rc1": true,
		"dev (commit: none) (build date: unknown)": true, "0.46.9": false, "v0.5.0": false, "": false, "nightly": false,
	} {
		if err := (Status{Version: version}).CheckVersion(); (err == nil) != ok {
			t.Errorf("%q: %v", version, err)
		}
	}
}
