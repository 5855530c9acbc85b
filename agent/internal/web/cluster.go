package web

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	clusterAPI = "/api/enhanced-locks/"
	// nodesAge is how long the nodes' addresses are cached.
	nodesAge        = 10 * time.Second
	nodeDialTimeout = 2 * time.Second
	nodeTimeout     = 30 * time.Second
)

// nodes finds the HTTP ports of the cluster.
type nodes struct {
	client    *client.Client
	scheme    string
	transport http.RoundTripper

	mu      sync.Mutex // guards what follows
	targets []target
	asked   time.Time
}

func newNodes(c *client.Client, current func() *tls.Config) nodes {
	scheme, dialer := "http", &net.Dialer{Timeout: nodeDialTimeout}
	if current != nil {
		scheme = "https"
	}
	return nodes{client: c, scheme: scheme, transport: &http.Transport{
		DialContext: dialer.DialContext, ResponseHeaderTimeout: nodeTimeout, DisableKeepAlives: true,
		DialTLSContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			config := current().Clone()
			// The caller authenticates, never the agent.
			config.Certificates, config.GetClientCertificate, config.NextProtos = nil, nil, nil
			return (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext(ctx, network, addr)
		},
	}}
}

func (n *nodes) find(ctx context.Context) []target {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(n.asked) < nodesAge && len(n.targets) > 0 {
		return n.targets
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	status, err := n.client.Status(ctx, false)
	if n.asked = time.Now(); err == nil {
		n.targets = nil
	}
	for _, m := range status.Members {
		if m.HTTPAddr != "" && m.Reachable {
			n.targets = append(n.targets, target{&url.URL{Scheme: n.scheme, Host: m.HTTPAddr}, n.transport})
		}
	}
	return n.targets
}

// cluster passes a request to a node, which checks the caller's token. A cluster without authentication is not
// opened to whoever can reach Atlantis, which is often the internet.
func (h *Handler) cluster(w http.ResponseWriter, r *http.Request) {
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	forwarded := slices.ContainsFunc(forwardedHeaders, func(name string) bool { return r.Header.Get(name) != "" })
	if h.ClusterTLS == nil && (forwarded || !remote.Addr().Unmap().IsLoopback()) {
		fail(w, r, "The lock cluster has no authentication, so this route serves only local clients: give the nodes a cluster key.", http.StatusForbidden)
		return
	}
	if !strings.HasPrefix(path.Clean(r.URL.Path)+"/", clusterAPI) {
		http.NotFound(w, r)
		return
	}
	targets := h.nodes.find(r.Context())
	if len(targets) == 0 {
		fail(w, r, "No node of the lock cluster is reachable over HTTP.", http.StatusServiceUnavailable)
		return
	}
	if r.Method != http.MethodGet {
		targets = targets[:1]
	}
	r.Host = "" // the node's own name
	h.proxy(firstOf{targets, func(int) bool { return true }}).ServeHTTP(w, r)
}
