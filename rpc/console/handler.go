package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/base64"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/httpjson"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	pagesAtOnce = 2        // further requests wait, up to pageTimeout
	formMax     = 16 << 10 // bytes
)

var errBusy = errors.New("too many concurrent requests: try again")

// Config connects the console to its node.
type Config struct {
	// Read returns the cluster's status, and the locks or waiters that the query selects.
	Read func(ctx context.Context, q Query) (Page, error)
	// Connect returns a client with a user's token, or with none. Actions and the other views use it, so
	// they are authorized and audited like the command line's. It must return exact values.
	// nil: the console is one read-only page.
	Connect func(token string) (*client.Client, error)
}

//go:embed live.js
var script string

var policy = func() string {
	hash := sha256.Sum256([]byte(script))
	return "default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-" + base64.StdEncoding.EncodeToString(hash[:]) +
		"'; connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
}()

type handler struct {
	Config
	busy chan struct{}
}

// New returns the console. The caller authenticates each request and puts its [auth.Identity] into the context.
// All links are relative queries, so it works under any host name and path prefix.
func New(cfg Config) http.Handler {
	return http.NewCrossOriginProtection().Handler(&handler{cfg, make(chan struct{}, pagesAtOnce)})
}

// ServeHTTP shows a view or a confirmation, or on POST executes an action.
func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v := &view{Full: h.Connect != nil, ReadOnly: mayAct(r)}
	if who := auth.FromContext(r.Context()); who != nil && who.IsUser() {
		v.User = who
	}
	r.Body = http.MaxBytesReader(w, r.Body, formMax)
	err := r.ParseForm()
	switch v.Form = r.Form; {
	case err != nil:
		err = invalid("read the form: %v", err)
	case v.Full && (r.Method == http.MethodPost || r.Form.Has("action")):
		err = h.act(w, r, v)
	default:
		err = h.show(r, v)
	}
	v.Error = err
	var body bytes.Buffer
	if err := page.Execute(&body, v); err != nil {
		http.Error(w, "render the page: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Security-Policy", policy)
	w.Header().Set("Referrer-Policy", "same-origin") // with no-referrer a form's Origin is "null"
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(statusOf(err))
	_, _ = w.Write(body.Bytes()) // the browser has gone if this fails
}

func statusOf(err error) int {
	switch {
	case err == nil:
		return http.StatusOK
	case errors.Is(err, lockcluster.ErrInvalid):
		return http.StatusBadRequest
	case errors.Is(err, lockcluster.ErrDenied):
		return http.StatusForbidden
	case errors.Is(err, lockcluster.ErrRefused):
		return http.StatusConflict
	}
	return http.StatusServiceUnavailable
}

func (h *handler) show(r *http.Request, v *view) (err error) {
	if !v.Full {
		v.Form = nil
	}
	if v.Query, err = parseQuery(v.Form); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
	defer cancel()
	select {
	case h.busy <- struct{}{}:
		defer func() { <-h.busy }()
	case <-ctx.Done():
		return errBusy
	}
	if v.Page, err = h.Read(ctx, v.Query); err != nil {
		return err
	}
	v.HasStatus, v.Problems = true, problems(&v.Cluster)
	if load := loaders[v.Query.View]; load != nil {
		return h.withClient(r, v, func(c *client.Client) error { return load(ctx, c, v) })
	}
	return nil
}

func (h *handler) withClient(r *http.Request, v *view, use func(*client.Client) error) error {
	token := ""
	if v.User != nil { // otherwise a password is an ingress's own
		token, _ = httpjson.Token(r)
	}
	c, err := h.Connect(token)
	if err != nil {
		return err
	}
	defer c.Close()
	return use(c)
}

var errAnonymous = fmt.Errorf("%w: without authentication, actions are available only at localhost: give the nodes a cluster key and sign in as an operator",
	lockcluster.ErrDenied)

// mayAct returns why the sender of r may not execute actions. Without authentication it accepts only a direct
// local request: the port is often open to monitoring, and a web page can point its own name at 127.0.0.1.
func mayAct(r *http.Request) error {
	if who := auth.FromContext(r.Context()); who != nil && who.IsUser() {
		return who.May(lockcluster.RoleOperator, auth.Everywhere)
	}
	remote, _ := netip.ParseAddrPort(r.RemoteAddr)
	proxied := slices.ContainsFunc([]string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip"}, func(name string) bool {
		return r.Header.Get(name) != ""
	})
	if local := "//" + r.Host; proxied || !remote.Addr().IsLoopback() || !isLocal(local) || !isLocal(cmp.Or(r.Header.Get("Origin"), local)) {
		return errAnonymous
	}
	return nil
}

func isLocal(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || ip.IsLoopback()
}

// Script returns the page's script, which the Content-Security-Policy names by its hash.
func (*view) Script() template.JS { return template.JS(script) } //nolint:gosec // an embedded file

// extendDeadline lets a response take longer than the server's write timeout.
func extendDeadline(w http.ResponseWriter, d time.Duration) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(d + pageTimeout)) // fails only without deadlines
}
