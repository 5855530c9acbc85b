package vcs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	requestTimeout = 10 * time.Second // includes the wait for a slot
	maxConcurrent  = 4                // for each forge
	maxResponse    = 4 << 20
	defaultPause   = time.Minute // after a rate limit that names no end
	maxPause       = time.Hour
)

// endpoint sends the requests to one forge.
type endpoint struct {
	Account
	base      string
	transport http.RoundTripper // not an http.Client, which follows redirects and puts URLs into errors
	requests  *prometheus.CounterVec
	slots     chan struct{}
	token     func() (string, error)
	appKey    func() (*rsa.PrivateKey, error)
	appToken  atomic.Pointer[appToken]

	mu          sync.Mutex
	pausedUntil time.Time
}

type request struct {
	op           operation
	method, path string
	header       http.Header // nil for the account's credentials
	body         []byte
	decode       func([]byte) error // nil to ignore the response
}

func get[T any](ctx context.Context, e *endpoint, path string, response *T) error {
	return e.do(ctx, request{op: opRead, method: http.MethodGet, path: path, decode: into(response)})
}

func post[T any](ctx context.Context, e *endpoint, op operation, path string, payload T) error {
	body, _ := json.Marshal(payload) // strings, numbers and structs cannot fail
	return e.do(ctx, request{op: op, method: http.MethodPost, path: path, body: body})
}

func into[T any](v *T) func([]byte) error {
	return func(body []byte) error { return json.Unmarshal(body, v) }
}

// do makes one attempt and counts it.
func (e *endpoint) do(ctx context.Context, r request) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	outcome, err := e.attempt(ctx, r)
	e.requests.WithLabelValues(string(r.op), string(outcome)).Inc()
	if err != nil {
		return fmt.Errorf("%s %s request: %w", e.Forge, r.op, err)
	}
	return nil
}

func (e *endpoint) attempt(ctx context.Context, r request) (result, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, e.base+r.path, bytes.NewReader(r.body))
	if err != nil {
		return resultNotSent, errors.New("the forge's address is invalid")
	}
	req.Header = r.header
	if req.Header == nil {
		req.Header, err = e.credentials(ctx)
		if err != nil {
			return resultNotSent, err
		}
	}
	req.Header.Set("User-Agent", "lockcluster")
	if r.method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
	}
	select {
	case e.slots <- struct{}{}:
		defer func() { <-e.slots }()
	case <-ctx.Done():
		return resultNotSent, fmt.Errorf("wait for earlier requests: %w", ctx.Err())
	}
	if left := e.pauseLeft(); left > 0 {
		return resultNotSent, fmt.Errorf("rate limited for another %s", left.Round(time.Second))
	}
	resp, err := e.transport.RoundTrip(req)
	if err != nil {
		return networkFailure(ctx, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	outcome := classify(resp, body)
	if outcome == resultRateLimited {
		e.pause(retryAfter(resp.Header, time.Now()))
	}
	if resp.StatusCode == http.StatusUnauthorized {
		e.appToken.Store(nil) // it may have been revoked
		return outcome, ErrUnauthorized
	}
	switch {
	case outcome != resultOK:
		return outcome, fmt.Errorf("HTTP %d (%s)", resp.StatusCode, outcome)
	case r.decode == nil:
	case err != nil:
		return networkFailure(ctx, err)
	case len(body) > maxResponse:
		return resultError, fmt.Errorf("the response exceeds %d MiB", maxResponse>>20)
	case r.decode(body) != nil:
		return resultError, errors.New("the response is not the expected JSON")
	}
	return resultOK, nil
}

func classify(resp *http.Response, body []byte) result {
	switch resp.StatusCode {
	case http.StatusOK, http.StatusCreated, http.StatusNoContent:
		return resultOK
	case http.StatusBadRequest:
		if resp.Request.Method == http.MethodPost && bytes.Contains(body, []byte(gitlabAlreadyFailed)) {
			return resultOK
		}
	case http.StatusTooManyRequests:
		return resultRateLimited
	case http.StatusForbidden: // GitHub's secondary limit may show only in the message
		if resp.Header.Get("Retry-After") != "" || exhausted(resp.Header) || bytes.Contains(body, []byte("rate limit")) {
			return resultRateLimited
		}
		return resultRefused
	case http.StatusUnauthorized, http.StatusNonAuthoritativeInfo: // 203 is Azure DevOps's sign-in page
		return resultRefused
	case http.StatusNotFound:
		return resultNotFound
	}
	return resultError
}

// networkFailure passes on only the errors that cannot quote a response or a proxy's URL.
func networkFailure(ctx context.Context, err error) (result, error) {
	var network *net.OpError
	var certificate *tls.CertificateVerificationError
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return resultCanceled, ctx.Err()
	case ctx.Err() != nil || os.IsTimeout(err):
		return resultTimeout, context.DeadlineExceeded
	case errors.As(err, &certificate):
		return resultError, certificate
	case errors.As(err, &network):
		return resultError, network
	}
	return resultError, errors.New("no valid HTTP response: check the forge's address, the token and the proxy")
}

func exhausted(h http.Header) bool {
	return cmp.Or(h.Get("X-Ratelimit-Remaining"), h.Get("Ratelimit-Remaining")) == "0"
}

// retryAfter returns how long a rate limit lasts.
func retryAfter(h http.Header, now time.Time) time.Duration {
	seconds, _ := strconv.ParseInt(h.Get("Retry-After"), 10, 32)
	date, _ := http.ParseTime(h.Get("Retry-After"))
	reset, _ := strconv.ParseInt(cmp.Or(h.Get("X-Ratelimit-Reset"), h.Get("Ratelimit-Reset")), 10, 64)
	wait := max(time.Duration(seconds)*time.Second, date.Sub(now), 0)
	if exhausted(h) { // GitHub sends the reset time with every response
		wait = max(wait, time.Unix(reset, 0).Sub(now))
	}
	return min(cmp.Or(wait, defaultPause), maxPause)
}

func (e *endpoint) pause(d time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if d > time.Until(e.pausedUntil) {
		e.pausedUntil = time.Now().Add(d)
	}
}

func (e *endpoint) pauseLeft() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Until(e.pausedUntil)
}

func newTransport(cfg Config) *http.Transport {
	proxy := cfg.Proxy.ProxyFunc()
	return &http.Transport{
		Proxy:           func(r *http.Request) (*url.URL, error) { return proxy(r.URL) },
		TLSClientConfig: &tls.Config{RootCAs: rootCAs(cfg)},
		// A connection attempt outlives the request that started it.
		DialContext:            (&net.Dialer{Timeout: requestTimeout}).DialContext,
		TLSHandshakeTimeout:    requestTimeout,
		IdleConnTimeout:        30 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
	}
}

func rootCAs(cfg Config) *x509.CertPool {
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	files := []string{cfg.CAFile}
	for _, dir := range filepath.SplitList(cfg.CADirs) {
		entries, _ := os.ReadDir(dir) // Atlantis also skips what it cannot read
		for _, entry := range entries {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	for _, file := range files {
		certificates, _ := os.ReadFile(file)
		pool.AppendCertsFromPEM(certificates)
	}
	return pool
}
