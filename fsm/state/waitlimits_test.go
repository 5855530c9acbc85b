package state_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// mustRefuse requires a refusal that says what to do, and that leaves nothing.
func (r *rules) mustRefuse(req lockcluster.Request) {
	r.t.Helper()
	before := len(r.tickets())
	if res := r.do(req); res.Status != lockcluster.StatusRefused || !strings.Contains(res.Text, "try again later") {
		r.t.Fatalf("%s %s, want a refusal", res.Status, res.Text)
	}
	if now := len(r.tickets()); now != before {
		r.t.Fatalf("%d requests wait, %d did before the refusal", now, before)
	}
}

// tickets returns the requests that wait, by lock.
func (r *rules) tickets() (all []string) {
	view := r.mem.View()
	state.Queues(view, "default", "", func(text string, waiting int) bool {
		for i := range waiting {
			all = append(all, fmt.Sprint(text, i))
		}
		return true
	})
	return all
}

// The queues are bounded: one lock's, all together, and what the search for a deadlock looks at.
func TestLimitsOfWaiting(t *testing.T) {
	testutil.Long(t)
	t.Run("one lock", func(t *testing.T) {
		r := newRules(t)
		r.do(switchOn(lockcluster.FeaturePriorities))
		r.do(lockOf("a", "x"))
		for i := range lockcluster.QueueLengthMax {
			if res := r.apply(waitOf(fmt.Sprint(i), "a")); res.Status != lockcluster.StatusWaiting {
				t.Fatalf("request %d: %s %s", i, res.Status, res.Text)
			}
		}
		r.mustRefuse(waitOf("last", "a"))
	})
	t.Run("all locks", func(t *testing.T) {
		r := newRules(t)
		r.do(switchOn(lockcluster.FeaturePriorities, lockcluster.FeatureBatches))
		r.do(lockOf("a", "x"))
		many := waitOf("y", "a")
		for i := range lockcluster.BatchSizeMax - 1 {
			many.Locks = append(many.Locks, lockOf(fmt.Sprint("b", i), "y"))
		}
		for i := range lockcluster.WaitersMax / lockcluster.BatchSizeMax {
			if res := r.apply(many); res.Status != lockcluster.StatusWaiting {
				t.Fatalf("request %d: %s %s", i, res.Status, res.Text)
			}
		}
		r.mustRefuse(waitOf("z", "a"))
	})
	t.Run("search", func(t *testing.T) {
		r := newRules(t)
		r.do(switchOn())
		r.do(lockOf("a", "y"))
		for i := range 10_000 { // as many as one search looks at, with the request itself
			r.apply(lockOf(fmt.Sprint("b", i), "x"))
			if res := r.apply(waitOf("y", fmt.Sprint("b", i))); res.Status != lockcluster.StatusWaiting {
				t.Fatalf("request %d: %s %s", i, res.Status, res.Text)
			}
		}
		r.mustRefuse(waitOf("z", "a"))
		r.do(releaseOf("b0"))
		r.want(lockcluster.StatusWaiting, waitOf("z", "a"))
	})
}

// Ended requests are kept for callers that ask later, the newest of them, within a bound in bytes.
func TestEndedRequestsAreBounded(t *testing.T) {
	testutil.Long(t)
	r := newRules(t)
	r.do(switchOn(lockcluster.FeaturePriorities, lockcluster.FeatureBatches))
	r.do(lockOf("a", "x"))
	many := waitOf("y", "a")
	for i := range lockcluster.BatchSizeMax - 1 {
		many.Locks = append(many.Locks, lockOf(fmt.Sprint(strings.Repeat("b", 4000), i), "y"))
	}
	last := uint64(0)
	for range 170 {
		last = r.apply(many).Ticket
		r.apply(lockcluster.CancelWait{Namespace: "default", Ticket: last})
	}
	r.mustEnd(last, lockcluster.StatusCancelled)
	if state.GetTicket(r.mem.View(), "default", 1) != nil {
		t.Error("68 MB of requests that have ended are kept")
	}
	r.do(releaseOf("a"))
}

// The entry that makes a request wait may grant it and then end so many others that its own end is
// not kept: its sender is answered nevertheless.
func TestRequestThatOthersPushOut(t *testing.T) {
	testutil.Long(t)
	r := newRules(t)
	r.do(switchOn())
	r.do(lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: lockcluster.DeadlockPolicySetting, Value: string(lockcluster.DeadlockOldest)}}})
	r.do(lockOf("z", "x"))
	victim := waitOf("y", "a", "z") // reserves all but z
	for i := range lockcluster.BatchSizeMax - 2 {
		victim.Locks = append(victim.Locks, lockOf(fmt.Sprintf("b%02d", i), "y"))
	}
	r.want(lockcluster.StatusWaiting, victim)
	for i := range lockcluster.BatchSizeMax - 2 {
		owner := fmt.Sprint("owner", i)
		many := waitOf(owner, fmt.Sprintf("b%02d", i))
		for k := range lockcluster.BatchSizeMax - 1 {
			many.Locks = append(many.Locks, lockOf(fmt.Sprint(strings.Repeat("c", 4000), owner, "-", k), owner))
		}
		if res := r.apply(many); res.Status != lockcluster.StatusWaiting {
			t.Fatalf("request %d: %s %s", i, res.Status, res.Text)
		}
	}
	res := r.apply(waitOf("x", "a"))
	if res.Status != lockcluster.StatusGranted || res.Lock == nil || res.Lock.Owner.ID != "x" {
		t.Errorf("%s %s, want the lock", res.Status, res.Text)
	}
	if state.GetTicket(r.mem.View(), "default", res.Ticket) != nil {
		t.Error("its end is kept: nothing was tested")
	}
	r.mustHold("a", "x")
}

// Of an entry with more events than may be kept there are none, and whoever follows them learns it.
func TestEntryWithTooManyEvents(t *testing.T) {
	r := newRules(t)
	r.do(switchOn(lockcluster.FeatureEvents))
	seen := r.index
	long := strings.Repeat("b", 4000)
	r.index++
	r.mem.Update(r.index, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: r.index, Term: 1})
		for range 9000 {
			a.Do(command.Command{Request: lockOf(long, "x")})
			a.Do(command.Command{Request: releaseOf(long)})
		}
		a.End()
	})
	r.do(lockOf("a", "x"))
	var gap *lockcluster.CompactedError
	if _, err := eventsOf(r.mem.View(), seen); !errors.As(err, &gap) || gap.Index != r.index-1 {
		t.Fatalf("got %v, want a gap up to entry %d", err, r.index-1)
	}
	if all, err := eventsOf(r.mem.View(), gap.Index); err != nil || len(all) != 1 {
		t.Errorf("%d events, %v, want the last one", len(all), err)
	}
}
