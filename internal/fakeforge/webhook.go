package fakeforge

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"
)

// sendTimeout limits one delivery. GitHub waits 10 s; a loaded test machine needs more.
const sendTimeout = time.Minute

// webhookClient uses a new connection for each delivery, as GitHub does, and no proxy.
var webhookClient = &http.Client{Timeout: sendTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// Event is a webhook that has not necessarily been sent. Sending it again is GitHub's "Redeliver".
type Event struct {
	Type string // X-GitHub-Event or its equivalent
	ID   string // X-GitHub-Delivery or its equivalent
	Body []byte
}

func newEvent(eventType string, payload object) Event {
	body, _ := json.Marshal(payload) // strings, numbers and objects cannot fail
	return Event{Type: eventType, ID: rand.Text(), Body: body}
}

// Delivery is the outcome of sending an event once.
type Delivery struct {
	Event    Event
	URL      string
	Status   int // 0 without a response
	Response string
	Err      error // nil only if the status is 2xx
}

// SetWebhook sets the URL that receives the events of merges through the API.
func (f *Forge) SetWebhook(url string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.webhook = url
}

// Webhook returns the URL set by [Forge.SetWebhook].
func (f *Forge) Webhook() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.webhook
}

// Send signs an event and posts it to url. Like GitHub, it does not retry.
func (f *Forge) Send(ctx context.Context, url string, event Event) Delivery {
	d := Delivery{Event: event, URL: url}
	d.Status, d.Response, d.Err = f.post(ctx, url, event)
	if d.Err == nil && d.Status/100 != 2 {
		d.Err = fmt.Errorf("deliver %s to %s: status %d: %s", event.Type, url, d.Status, d.Response)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deliveries = append(f.deliveries, d)
	return d
}

// Deliveries returns all completed deliveries, in the order of their completion.
func (f *Forge) Deliveries() []Delivery {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.deliveries)
}

func (f *Forge) signature(event Event) string {
	mac := hmac.New(sha256.New, []byte(f.Secret))
	mac.Write(event.Body)
	return hex.EncodeToString(mac.Sum(nil))
}

func (f *Forge) post(ctx context.Context, url string, event Event) (status int, response string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(event.Body))
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Content-Type", "application/json")
	f.dialect.sign(req, event)
	resp, err := webhookClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, bodyMax))
	return resp.StatusCode, string(body), err
}
