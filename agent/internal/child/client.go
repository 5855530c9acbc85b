package child

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

const (
	statusTimeout  = 10 * time.Second
	deliverTimeout = 10 * time.Minute // Atlantis cleans up a closed pull request before it responds
	maxResponse    = 64 << 10         // bytes; the rest is dropped
)

// ErrNotSent matches an error of [Client.Deliver] if nothing reached Atlantis. After any other
// error Atlantis may have started the command.
var ErrNotSent = errors.New("not sent to Atlantis")

// Client calls Atlantis's HTTP API.
type Client struct {
	Addr string
	// Transport uses no proxy, and a new connection for each request: net/http may repeat a request
	// that fails on a reused one.
	Transport http.RoundTripper
}

// NewClient returns a client of the Atlantis at HOST:PORT.
func NewClient(addr string) *Client {
	dialer := &net.Dialer{Timeout: statusTimeout}
	return &Client{Addr: addr, Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true, DisableCompression: true}}
}

// Status is the response of /status.
type Status struct {
	InProgress   int    `json:"in_progress_operations"`
	ShuttingDown bool   `json:"shutting_down"`
	Version      string `json:"version"`
}

// Status reads /status.
func (c *Client) Status(ctx context.Context) (Status, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	code, body, err := c.call(ctx, http.MethodGet, "/status", nil, nil)
	if err != nil {
		return Status{}, fmt.Errorf("read Atlantis's status: %w", err)
	}
	s := Status{InProgress: -1} // another server's JSON must not pass for an idle Atlantis
	if code != http.StatusOK || json.Unmarshal(body, &s) != nil || s.InProgress < 0 {
		return Status{}, fmt.Errorf("read Atlantis's status: unexpected response from %s (HTTP %d)", c.Addr, code)
	}
	return s, nil
}

// Answer is Atlantis's response to an event.
type Answer struct {
	Code    int
	Text    string
	Started bool // a command now runs in the background; otherwise Atlantis is done with the event
}

// Forbidden reports whether the repository is not on the allowlist. The code does not tell: it is 200 for Gitea, and
// also 403 for a failed clean-up.
func (a Answer) Forbidden() bool {
	return a.Text == "repo not allowlisted" || strings.HasPrefix(a.Text, "pull request event from non-allowlisted repo")
}

// Deliver posts an event to /events once, and never retries.
func (c *Client) Deliver(ctx context.Context, header http.Header, body []byte) (Answer, error) {
	if err := ctx.Err(); err != nil {
		return Answer{}, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	ctx, cancel := context.WithTimeout(ctx, deliverTimeout)
	defer cancel()
	code, response, err := c.call(ctx, http.MethodPost, "/events", header, body)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		return Answer{}, fmt.Errorf("%w: %w", ErrNotSent, err)
	} else if err != nil {
		return Answer{}, fmt.Errorf("deliver an event to Atlantis: %w", err)
	}
	text := strings.TrimSpace(string(response))
	return Answer{Code: code, Text: text, Started: code == http.StatusOK && text == "Processing..."}, nil
}

func (c *Client) call(ctx context.Context, method, path string, header http.Header, body []byte) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.Addr+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.GetBody = nil // makes the request unrepeatable, even with GitLab's Idempotency-Key
	if header != nil {
		req.Header = header.Clone()
	}
	resp, err := c.Transport.RoundTrip(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	return resp.StatusCode, response, err
}
