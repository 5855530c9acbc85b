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

// eventTimeout stays below the 10 s that GitHub waits.
const eventTimeout = 8 * time.Second

// event stores a webhook before it acknowledges it, and returns the result for the metric.
func (h *Handler) event(w http.ResponseWriter, r *http.Request) (result string) {
	reject := func(result string, status int, err error) string {
		h.log.Warn("rejected a webhook", "status", status, "error", err)
		http.Error(w, err.Error(), status)
		return result
	}
	body, release, err := h.bodies.read(w, r)
	defer release()
	if errors.Is(err, errTooLarge) {
		defer discardRest(w, r)
		return reject("invalid", http.StatusRequestEntityTooLarge, err)
	} else if err != nil {
		return reject("unavailable", http.StatusServiceUnavailable, fmt.Errorf("read the payload: %w", err))
	}
	// Atlantis runs a complete webhook even if the forge does not wait for the response.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), eventTimeout)
	defer cancel()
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
	if event.Number == 0 || event.Action == forge.Other && !relabels && !event.Reopened || !h.Manager.NeedsOwner(cmd) {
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
	unconfirmed := func(err error) string {
		h.Manager.ReportUnconfirmed(entry.Pull, event.Template, cmd, err)
		return reject("unavailable", http.StatusServiceUnavailable, fmt.Errorf("the lock cluster did not confirm the webhook: %w", err))
	}
	entry.Pull, err = h.Manager.Identify(ctx, entry.Pull)
	if err != nil {
		return unconfirmed(err)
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
		return unconfirmed(err)
	}
	_, _ = io.WriteString(w, "Processing...\n")
	return "stored"
}

func withBody(r *http.Request, body []byte) *http.Request {
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(body)), int64(len(body)), nil
	return r
}
