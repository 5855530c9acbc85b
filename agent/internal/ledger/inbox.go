package ledger

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// Limits of the inbox. Count and size are checked against the mirror, so concurrent requests can exceed them slightly.
const (
	EntriesMax     = 10_000
	PullEntriesMax = 500
	InboxBytesMax  = 256 << 20
	EntryAgeMax    = time.Hour
	// duplicateWindow is how long a delivery id is remembered after its delivery. A person's later "Redeliver" passes.
	duplicateWindow = time.Minute
	chunkSize       = lockcluster.ValueSizeMax / 2
	// chunkAge ends the chunks of a large webhook whose entry was never stored.
	chunkAge = 2 * EntryAgeMax
)

// ErrDuplicate means that the same delivery is pending or was handled recently.
var ErrDuplicate = errors.New("duplicate delivery")

// Order is an instruction to a pull request's owner.
type Order string

// The orders.
const (
	OrderOwn    Order = "own"    // only makes sure that there is an owner
	OrderMove   Order = "move"   // to the replica in Argument
	OrderResume Order = "resume" // after an apply with an unknown outcome
	// OrderPriority sets the priority named in Argument, or without one returns to that of the labels.
	OrderPriority Order = "priority"
	// OrderInterrupt ends the plan that runs under the generation in Argument. It needs [LevelInterrupt].
	OrderInterrupt Order = "interrupt"
	// OrderVerify adds the checks in Argument, separated by commas, to [State.Suspect].
	OrderVerify Order = "verify"
	// OrderRelease reports that the forge has confirmed the close for the [Inquiry] in Argument. It needs [LevelClosed].
	OrderRelease Order = "release"
	// OrderForget cleans up as after a close, on an operator's word. It needs [LevelClosed].
	OrderForget Order = "forget"
)

// Entry is a webhook or an order in the inbox.
type Entry struct {
	Pull     PullID
	Received time.Time
	Urgent   bool   `json:",omitempty"` // for agents of level 0: does not wait for running commands
	Size     int    `json:",omitempty"` // of the stored webhook
	Delivery string `json:",omitempty"` // the forge's id
	Command  string `json:",omitempty"` // see [Command.Label]; agents of level 0 store none
	Order    Order  `json:",omitempty"`
	Argument string `json:",omitempty"`

	Name     string `json:"-"`
	Revision uint64 `json:"-"` // orders the entries
}

func (e Entry) chunkKeys() (keys []string) {
	for n := 0; n*chunkSize < e.Size; n++ {
		keys = append(keys, bodyPrefix+e.Name+"/"+strconv.Itoa(n))
	}
	return keys
}

// Enqueue stores a webhook, and voids the pull request's [Inquiry]. The entry needs Pull, and may have Urgent, Command and Delivery.
func (s *Store) Enqueue(ctx context.Context, e Entry, w forge.Webhook) error {
	body := w.Body
	w.Body = nil
	stored := slices.Concat(encode(w), []byte("\n"), body)
	e.Name, e.Received, e.Size = rand.Text(), time.Now(), len(stored)
	if e.Delivery != "" {
		sum := sha256.New()
		sum.Write([]byte(e.Delivery))
		sum.Write(body)
		e.Name, e.Delivery = hex.EncodeToString(sum.Sum(nil)[:16]), e.Delivery[:min(len(e.Delivery), 64)]
	}
	isNew := []lockcluster.Condition{unchanged(entryPrefix+e.Name, 0), unchanged(seenPrefix+e.Name, 0)}
	for n, key := range slices.Backward(e.chunkKeys()) { // a request holds one chunk; the first comes with the entry
		chunk := s.put(key, stored[n*chunkSize:min(len(stored), (n+1)*chunkSize)])
		requests := []lockcluster.Request{chunk, s.put(entryPrefix+e.Name, encode(e)), s.remove(inquiryKey(e.Pull))}
		if n > 0 {
			chunk.TTL = chunkAge
			requests = []lockcluster.Request{chunk}
		}
		if _, err := s.commit(ctx, isNew, requests...); errors.Is(err, errConflict) {
			return ErrDuplicate
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Order puts an order into the inbox. It is no transaction, so the audit log records it.
func (s *Store) Order(ctx context.Context, id PullID, order Order, argument string) error {
	e := Entry{Pull: id, Received: time.Now(), Urgent: true, Order: order, Argument: argument}
	_, err := s.do(ctx, s.put(fmt.Sprintf("%s%s/%s/%s", entryPrefix, order, id, rand.Text()), encode(e)))
	return err
}

// Webhook returns the webhook of an entry. An error that matches [lockcluster.ErrInvalid] is permanent.
func (s *Store) Webhook(ctx context.Context, e Entry) (forge.Webhook, error) {
	stored := make([]byte, 0, min(max(e.Size, 0), InboxBytesMax))
	for _, key := range e.chunkKeys() {
		doc, err := s.get(ctx, key)
		if err != nil {
			return forge.Webhook{}, err
		}
		if doc == nil {
			return forge.Webhook{}, fmt.Errorf("%w: the agents' record %q is missing", lockcluster.ErrInvalid, key)
		}
		stored = append(stored, doc.Value...)
	}
	head, body, _ := bytes.Cut(stored, []byte("\n"))
	w, err := decode[forge.Webhook](&lockcluster.Document{Key: bodyPrefix + e.Name, Value: head})
	w.Body = body
	return w, err
}

func (s *Store) dequeue(e Entry) []lockcluster.Request {
	requests := []lockcluster.Request{s.remove(entryPrefix + e.Name)}
	for _, key := range e.chunkKeys() {
		requests = append(requests, s.remove(key))
	}
	if e.Delivery != "" {
		seen := s.put(seenPrefix+e.Name, []byte("{}"))
		seen.TTL = duplicateWindow
		requests = append(requests, seen)
	}
	return requests
}
