// Package web is the agent's HTTP port. It stores webhooks, sends each request that concerns one pull request or job
// to the replica that has it, answers the probes, and passes everything else to the local Atlantis.
package web

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/lockcluster/lockcluster/agent/internal/carry"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/owner"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
)

// Config configures a [Handler].
type Config struct {
	Manager    *owner.Manager
	Atlantis   *child.Client
	Peers      *peer.Network
	ClusterTLS func() *tls.Config // nil if the cluster is not secured
	Registry   *prometheus.Registry
}

// Handler serves users and other agents.
type Handler struct {
	Config
	log      *slog.Logger
	local    target
	nodes    nodes
	bodies   bodies
	webhooks *prometheus.CounterVec
}

// New returns the handler and registers its metrics.
func New(cfg Config) *Handler {
	h := &Handler{
		Config: cfg, log: cfg.Manager.Log,
		local: target{&url.URL{Scheme: "http", Host: cfg.Atlantis.Addr}, cfg.Atlantis.Transport},
		nodes: newNodes(cfg.Manager.Store.Client, cfg.ClusterTLS),
		webhooks: promauto.With(cfg.Registry).NewCounterVec(prometheus.CounterOpts{
			Name: "lockcluster_agent_webhooks_total", Help: "Webhooks that this replica received, by result.",
		}, []string{"result"}),
	}
	// A series that first appears with the value 1 shows no increase, so an alert would miss it.
	for _, result := range []string{"stored", "duplicate", "local", "unauthenticated", "invalid", "full", "unavailable"} {
		h.webhooks.WithLabelValues(result)
	}
	return h
}

// ServeHTTP matches paths exactly. Atlantis answers any other spelling of them with a redirect.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch path := r.URL.Path; {
	case path == "/events" && r.Method == http.MethodPost:
		h.webhooks.WithLabelValues(h.event(w, r)).Inc()
	case path == "/readyz":
		h.ready(w)
	case path == "/metrics":
		h.metrics(w, r)
	case path == "/locks" && r.Method == http.MethodDelete:
		h.deleteLock(w, r)
	case (path == "/api/plan" || path == "/api/apply") && r.Method == http.MethodPost:
		h.api(w, r)
	case strings.HasPrefix(path, driftAPI):
		h.drift(w, r)
	case path == "/status" && r.Method == http.MethodGet && h.Manager.Stopping():
		h.stoppingStatus(w, r)
	case path == "/lock":
		defer h.Manager.Viewing()()
		h.proxy(h.local).ServeHTTP(w, r)
	case strings.HasPrefix(path, carry.Prefix):
		h.Manager.Carrier.ServeHTTP(w, r)
	case strings.HasPrefix(path, clusterAPI):
		h.cluster(w, r)
	case strings.HasPrefix(path, "/jobs/") && strings.HasSuffix(path, "/ws") && r.Method == http.MethodGet && !peer.IsPeer(r):
		h.jobLog(w, r)
	default:
		h.proxy(h.local).ServeHTTP(w, r)
	}
}

// target is a server that requests are passed to.
type target struct {
	base      *url.URL
	transport http.RoundTripper
}

func (h *Handler) peerTarget(r ledger.Replica) target { return target{peer.URL(r), h.Peers.Transport} }

// RoundTrip sends a request to the target, with its path and Host header unchanged.
func (t target) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host = t.base.Scheme, t.base.Host
	return t.transport.RoundTrip(r)
}

// firstOf tries a request without a body on each target until one response is accepted. Otherwise it returns the last outcome.
type firstOf struct {
	targets []target
	accept  func(status int) bool
}

// RoundTrip implements [http.RoundTripper].
func (f firstOf) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	for i, t := range f.targets {
		if resp, err = t.RoundTrip(r); err == nil && f.accept(resp.StatusCode) {
			break
		}
		if err == nil && i < len(f.targets)-1 {
			_ = resp.Body.Close()
		}
	}
	return resp, err
}

func (h *Handler) proxy(to http.RoundTripper) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Transport: to,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.RawQuery = r.In.URL.RawQuery
			for _, name := range forwardedHeaders {
				if values := r.In.Header[name]; values != nil {
					r.Out.Header[name] = values
				}
			}
		},
		ErrorLog: slog.NewLogLogger(h.log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil {
				h.log.Warn("could not pass on a request", "error", err)
			}
			fail(w, r, "The request was not answered, and its outcome is unknown. The agent's log has the reason.", http.StatusBadGateway)
		},
	}
}

var forwardedHeaders = []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"}

// jobLog connects a websocket to the replica that ran the job. The others refuse it.
func (h *Handler) jobLog(w http.ResponseWriter, r *http.Request) {
	targets := []target{h.local}
	for _, replica := range h.Manager.Mirror.Replicas() {
		if replica.Boot != h.Manager.Self.Boot {
			targets = append(targets, h.peerTarget(replica))
		}
	}
	h.proxy(firstOf{targets, func(status int) bool { return status < http.StatusInternalServerError }}).ServeHTTP(w, r)
}
