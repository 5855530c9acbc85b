package ledger

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

// ownWithEvent claims a pull request without an owner and saves one event.
func ownWithEvent(t *testing.T, s *Store, number int, reason string) (Fence, *State) {
	t.Helper()
	f, err := s.Claim(t.Context(), pullNumber(number), Owner{}, Replica{Name: "a", Boot: "A"})
	must(t, err)
	state := &State{}
	must(t, saveEvents(t, s, f, state, reason))
	return f, state
}

func saveEvents(t *testing.T, s *Store, f Fence, state *State, reasons ...string) error {
	t.Helper()
	for _, reason := range reasons {
		state.Record(Event{Reason: reason})
	}
	_, err := s.Save(t.Context(), f, state)
	return err
}

func expectEvents(t *testing.T, s *Store, want ...string) {
	t.Helper()
	events, err := s.History(t.Context(), pullNumber(1))
	must(t, err)
	var got []string
	for _, e := range events {
		got = append(got, e.Reason)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("events %q, want %q", got, want)
	}
}

func TestHistoryIsSavedWithTheState(t *testing.T) {
	t.Parallel()
	s, key := startStore(t), historyPrefix+historyName(pullNumber(1))
	putRaw(t, s, map[string]string{key: `[{"Reason":"damaged"},7]`})
	f, state := ownWithEvent(t, s, 1, "first")
	expectEvents(t, s, "first")

	index, err := s.Save(t.Context(), f, state)
	must(t, err)
	doc, err := s.get(t.Context(), key)
	if err != nil || doc.Revision == index {
		t.Errorf("a save without new events wrote the history (error: %v)", err)
	}

	state.Record(Event{Reason: "retried"})
	unanswered := *state // an attempt whose response is lost
	must(t, saveEvents(t, s, f, &unanswered))
	must(t, saveEvents(t, s, f, state))
	expectEvents(t, s, "first", "retried")

	must(t, s.Forget(t.Context(), f))
	if err := saveEvents(t, s, f, state, "late"); !errors.Is(err, ErrFenced) {
		t.Errorf("a former owner's save: %v", err)
	}
	f, state = ownWithEvent(t, s, 1, "reopened")
	expectEvents(t, s, "first", "retried", "reopened")

	want := []string{"reopened"}
	for n := range EventsMax - 1 {
		want = append(want, strconv.Itoa(n))
	}
	must(t, saveEvents(t, s, f, state, want[1:]...))
	expectEvents(t, s, want...)
}

func TestRecordCutsLongFields(t *testing.T) {
	t.Parallel()
	var s State
	long := strings.Repeat("é", 1000)
	s.Record(Event{Replica: long, User: long, Command: long, Reason: long})
	e := s.Events()[0]
	for _, text := range []string{e.Replica, e.User, e.Command, e.Reason} {
		if len(text) > eventTextMax || !utf8.ValidString(text) || !strings.HasSuffix(text, "é...") {
			t.Errorf("stored %q", text)
		}
	}
}

func TestSweepHistories(t *testing.T) {
	t.Parallel()
	s, ctx, now := startStore(t), t.Context(), time.Now()
	size := len(encode([]Event{{Reason: "x"}}))
	limit := Retention{Age: time.Hour, Bytes: 6 * size, Count: 6}
	sweep := func(after time.Duration, kept ...int) {
		t.Helper()
		now = now.Add(after)
		must(t, s.SweepHistories(ctx, now, limit))
		var got, want []string
		for _, n := range kept {
			want = append(want, historyPrefix+historyName(pullNumber(n)), summaryPrefix+historyName(pullNumber(n)))
		}
		docs, err := s.Client.ListDocuments(ctx, s.books(), "history")
		must(t, err)
		for _, doc := range docs {
			got = append(got, doc.Key)
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("kept %q, want %v", got, kept)
		}
	}
	forget := func(n int) { // as agents of every version do
		t.Helper()
		_, err := s.commit(ctx, nil, s.remove(ownerPrefix+pullNumber(n).Key()), s.remove(statePrefix+pullNumber(n).Key()))
		must(t, err)
	}
	for n := 1; n <= 6; n++ {
		ownWithEvent(t, s, n, "x")
	}
	forget(5)
	forget(6)
	sweep(100*time.Hour, 1, 2, 3, 4, 5, 6) // the age counts from the close, not from the last event
	sweep(time.Hour, 1, 2, 3, 4, 5, 6)
	_, err := s.Claim(ctx, pullNumber(5), Owner{}, Replica{Name: "old"}) // reopened by an agent that records nothing
	must(t, err)
	sweep(time.Second, 1, 2, 3, 4, 5)

	forget(5)
	sweep(time.Second, 1, 2, 3, 4, 5)
	forget(4)
	limit.Bytes = 4 * size
	sweep(time.Second, 1, 2, 3, 4)
	limit.Count = 2
	sweep(time.Second, 2, 3)

	forget(2)
	listed, err := s.histories(ctx, now)
	must(t, err)
	ownWithEvent(t, s, 2, "reopened during a sweep")
	must(t, s.sweep(ctx, listed, now, Retention{}))
	sweep(0, 2)
}
