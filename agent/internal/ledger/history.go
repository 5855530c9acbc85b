package ledger

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
)

// A history is a record of its own, because agents erase the fields of a state that they do not know. Each has a
// small summary, so that finding and sweeping histories reads no events.
const (
	historyPrefix = "history/"
	summaryPrefix = "history-summary/"
)

// Limits of one history. Texts are measured in bytes.
const (
	EventsMax    = 50
	eventNameMax = 100
	eventTextMax = 400
)

// Event is an entry in a pull request's history. Viewers can read it, so it must hold no arguments after "--", no
// import ID and no output of a command.
type Event struct {
	Time    time.Time
	Replica string
	User    string `json:",omitempty"`
	Command string `json:",omitempty"`
	Outcome string
	Reason  string `json:",omitempty"`
}

// history is the owner's copy of a history. Each attempt to save writes it whole, so a retry repeats no event.
type history struct {
	events  []Event
	loaded  bool // events begins with those of earlier ownerships
	unsaved bool
}

// summary describes a stored history.
type summary struct {
	Pull      PullID
	Size      int
	Forgotten time.Time `json:",omitzero"` // when a sweep first found the pull request without an owner record
}

// historyName ends with the host, which people omit.
func historyName(id PullID) string { return id.String() + "@" + id.Host }

// Record adds an event to the history, with overlong fields cut. The next [Store.Save] stores it.
func (s *State) Record(e Event) {
	e.Replica, e.User, e.Outcome = cut(e.Replica, eventNameMax), cut(e.User, eventNameMax), cut(e.Outcome, eventNameMax)
	e.Command, e.Reason = cut(e.Command, eventTextMax), cut(e.Reason, eventTextMax)
	e.Time = e.Time.UTC().Truncate(time.Millisecond)
	s.history.events, s.history.unsaved = newest(s.history.events, e), true
}

// Events returns the newest recorded events, oldest first. A [Store.Save] adds those of earlier ownerships.
func (s *State) Events() []Event { return s.history.events }

func cut(text string, size int) string {
	const ellipsis = "..."
	if len(text) > size {
		text = text[:size-len(ellipsis)] + ellipsis
	}
	return strings.ToValidUTF8(text, "")
}

// newest returns the last [EventsMax] events in a new slice, so copies of a state stay independent.
func newest(older []Event, newer ...Event) []Event {
	all := slices.Concat(older, newer)
	return all[max(0, len(all)-EventsMax):]
}

// History returns the events of a pull request, oldest first. The error for an unreadable record matches
// [lockcluster.ErrInvalid].
func (s *Store) History(ctx context.Context, id PullID) ([]Event, error) {
	doc, err := s.get(ctx, historyPrefix+historyName(id))
	if doc == nil {
		return nil, err
	}
	events, err := decode[[]Event](doc)
	if err != nil {
		return nil, err
	}
	return events, nil
}

// historyWrites returns the requests that store new events. They replace an unreadable history.
func (s *Store) historyWrites(ctx context.Context, id PullID, h *history) ([]lockcluster.Request, error) {
	if !h.unsaved {
		return nil, nil
	}
	if !h.loaded {
		earlier, err := s.History(ctx, id)
		if err != nil && !errors.Is(err, lockcluster.ErrInvalid) {
			return nil, err
		}
		h.events, h.loaded = newest(earlier, h.events...), true
	}
	name, value := historyName(id), encode(h.events)
	return []lockcluster.Request{s.put(historyPrefix+name, value), s.put(summaryPrefix+name, encode(summary{Pull: id, Size: len(value)}))}, nil
}

// WithHistory returns the pull requests with that repository and number that have a history, one for each host.
func (s *Store) WithHistory(ctx context.Context, repo string, number int) (ids []PullID, err error) {
	docs, err := s.Client.ListDocuments(ctx, s.books(), summaryPrefix+historyName(PullID{Repo: repo, Number: number}))
	for i := range docs {
		if sum, err := decode[summary](&docs[i]); err == nil {
			ids = append(ids, sum.Pull)
		}
	}
	return ids, err
}
