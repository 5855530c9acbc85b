package rpc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/httpjson"
)

// probeTimeout bounds the checks of one probe.
const probeTimeout = 2 * time.Second

// apiPrefix is where [Config.API] and [httpLocks] are mounted.
const apiPrefix = "/api/enhanced-locks/"

// newHTTP serves /metrics, /livez, /readyz, the API, the page for people and, while they are
// turned on, those for debugging, and nothing else.
func (s *Server) newHTTP() *http.Server {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", s.livez)
	mux.HandleFunc("GET /readyz", s.readyz)
	if s.cfg.Gatherer != nil {
		metrics := promhttp.HandlerFor(s.cfg.Gatherer, promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 10 * time.Second})
		if !s.cfg.OpenMetrics {
			metrics = s.guard(access{role: lockcluster.RoleViewer, namespace: auth.Everywhere}, metrics)
		}
		mux.Handle("GET /metrics", metrics)
	}
	locks := &httpLocks{
		lockService: &lockService{server: s, node: s.sys.Node, nodeID: s.sys.NodeID},
		followers:   make(chan struct{}, followersMax),
	}
	locks.register(mux, s.guard)
	s.registerDebug(mux)
	if s.cfg.API != nil {
		mux.Handle(apiPrefix, s.guard(access{role: lockcluster.RoleViewer, namespace: auth.Everywhere}, s.cfg.API))
	}
	if s.cfg.Console != nil {
		mux.Handle("GET /{$}", s.guard(access{role: lockcluster.RoleViewer, namespace: auth.Everywhere}, s.cfg.Console))
		mux.Handle("POST /{$}", s.guard(access{role: lockcluster.RoleOperator, namespace: auth.Everywhere}, s.cfg.Console))
	}
	return &http.Server{
		Handler: mux, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 5 * time.Second, WriteTimeout: 15 * time.Second,
		IdleTimeout: time.Minute, MaxHeaderBytes: headersSizeMax,
	}
}

// livez says that the process runs. A node without a leader is alive: to
// restart it would help nobody.
func (s *Server) livez(w http.ResponseWriter, _ *http.Request) {
	httpjson.Send(w, http.StatusOK, plainText, []byte("ok\n"))
}

// outcome is one check of a probe. The JSON names are a contract.
type outcome struct {
	Name     string `json:"name"`
	OK       bool   `json:"ok"`
	Advisory bool   `json:"advisory,omitempty"`
	Problem  string `json:"problem,omitempty"`
}

// readyz says whether the node can serve, and to those who may know it what is wrong; with ?verbose each
// check's outcome, with ?json the same for programs.
func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), probeTimeout)
	defer cancel()
	known := s.cfg.Users == nil
	if !known {
		_, err := s.identifyHTTP(r)
		known = err == nil
	}
	outcomes := []outcome{}
	ready := s.checks(ctx, func(c Check, err error) {
		o := outcome{Name: c.Name, OK: err == nil, Advisory: c.Advisory}
		if err != nil {
			if o.Problem = err.Error(); !known {
				o.Problem = "users of the cluster are told why"
			}
		}
		outcomes = append(outcomes, o)
	})
	code := http.StatusOK
	if !ready {
		code = http.StatusServiceUnavailable
	}
	if r.URL.Query().Has("json") {
		b, _ := json.Marshal(struct { // texts and truth values always have a form
			Ready  bool      `json:"ready"`
			Checks []outcome `json:"checks"`
		}{ready, outcomes})
		httpjson.Send(w, code, "application/json", append(b, '\n'))
		return
	}
	httpjson.Send(w, code, plainText, []byte(readyText(ready, outcomes, r.URL.Query().Has("verbose"))))
}

// readyText is the answer of readyz for a person.
func readyText(ready bool, outcomes []outcome, verbose bool) string {
	summary := "ok\n"
	if !ready {
		summary = "not ready\n"
	}
	var all, wrong strings.Builder
	for _, o := range outcomes {
		switch {
		case o.OK:
			fmt.Fprintf(&all, "[+] %s ok\n", o.Name)
		case o.Advisory:
			fmt.Fprintf(&all, "[!] %s: %s\n", o.Name, o.Problem)
			fmt.Fprintf(&wrong, "warning: %s: %s\n", o.Name, o.Problem)
		default:
			fmt.Fprintf(&all, "[-] %s: %s\n", o.Name, o.Problem)
			fmt.Fprintf(&wrong, "%s: %s\n", o.Name, o.Problem)
		}
	}
	if verbose {
		return all.String() + summary
	}
	return summary + wrong.String()
}

const plainText = "text/plain; charset=utf-8"
