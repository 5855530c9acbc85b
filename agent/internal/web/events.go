package web

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	// payloadMax is GitHub's limit.
	payloadMax = 25 << 20
	// Only largeBodiesMax bodies above smallBodyMax are in memory at a time.
	smallBodyMax   = 256 << 10
	largeBodiesMax = 2
	// eventTimeout stays below the 10 s that GitHub waits.
	eventTimeout = 8 * time.Second
)

// event stores a webhook before it acknowledges it, and returns the result for the metric.
func (h *Handler) event(w http.ResponseWriter, r *http.Request) (result string) {
	reject := func(result string, status int, err error) string {
		h.log.Warn("rejected a webhook", "status", status, "error", err)
		http.Error(w, err.Error(), status)
		return result
	}
	ctx, cancel := context.WithTimeout(r.Context(), eventTimeout)
	defer cancel()
	body, release, err := h.readBody(ctx, w, r)
	defer release()
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return reject("invalid", http.StatusRequestEntityTooLarge, fmt.Errorf("the payload exceeds %d MiB", payloadMax>>20))
	} else if err != nil {
		return reject("unavailable", http.StatusServiceUnavailable, fmt.Errorf("read the payload: %w", err))
	}
	settings := h.Manager.Settings
	webhook, err := settings.Forges.Verify(r.Header, body)
	if err != nil {
		return reject("unauthenticated", http.StatusBadRequest, err) // Atlantis's status
	}
	event, err := settings.Forges.Parse(webhook)
	if err != nil {
		return reject("invalid", http.StatusBadRequest, err)
	}
	cmd := h.Manager.CommandOf(webhook.Forge, event)
	relabels := event.Labels != nil && len(h.Manager.PriorityLabels) > 0
	if event.Number == 0 || event.Action == forge.Other && !relabels && !event.Reopened || cmd.Name == "" {
		// Atlantis ignores it or replies with its help. It gets exactly what was parsed.
		r.Header = settings.Forges.Header(webhook)
		h.proxy(h.local).ServeHTTP(w, withBody(r, webhook.Body))
		return "local"
	}
	entry := ledger.Entry{
		Pull: ledger.PullID{Host: event.Host, Repo: event.Repo, Number: event.Number}, Delivery: event.DeliveryID,
		Command: cmd.Label(), Urgent: cmd.Name == forge.Cancel,
	}
	if err := entry.Pull.Validate(); err != nil {
		return reject("invalid", http.StatusBadRequest, err)
	}
	h.Manager.Mirror.Read(func(v *ledger.View) { err = v.Admits(entry.Pull, len(body)) })
	if err != nil {
		h.Manager.ReportUnconfirmed(entry.Pull, event.Template, cmd, err)
		return reject("full", http.StatusServiceUnavailable, err)
	}
	switch err := h.Manager.Store.Enqueue(ctx, entry, webhook); {
	case errors.Is(err, ledger.ErrDuplicate):
		_, _ = io.WriteString(w, "Ignoring a duplicate of a pending or recent delivery\n")
		return "duplicate"
	case err != nil:
		h.Manager.ReportUnconfirmed(entry.Pull, event.Template, cmd, err)
		return reject("unavailable", http.StatusServiceUnavailable, fmt.Errorf("the lock cluster did not confirm the webhook: %w", err))
	}
	_, _ = io.WriteString(w, "Processing...\n")
	return "stored"
}

// readBody reads a payload within the memory limit. The caller calls release when it no longer needs it.
func (h *Handler) readBody(ctx context.Context, w http.ResponseWriter, r *http.Request) (body []byte, release func(), err error) {
	deadline, _ := ctx.Deadline()
	controller := http.NewResponseController(w)
	_ = controller.SetReadDeadline(deadline)
	var buffer bytes.Buffer
	release = func() {}
	limited := http.MaxBytesReader(w, r.Body, payloadMax)
	if _, err = buffer.ReadFrom(io.LimitReader(limited, smallBodyMax)); err == nil && buffer.Len() == smallBodyMax {
		select {
		case h.large <- struct{}{}:
			release = func() { <-h.large }
			_, err = buffer.ReadFrom(limited)
		case <-ctx.Done():
			err = errors.New("too many large payloads are in progress")
		}
	}
	if err == nil {
		_ = controller.SetReadDeadline(time.Time{})
	}
	return buffer.Bytes(), release, err
}

func withBody(r *http.Request, body []byte) *http.Request {
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(body)), int64(len(body)), nil
	return r
}
