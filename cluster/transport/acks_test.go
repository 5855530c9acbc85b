package transport

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func isDone(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func servers(ids ...raft.ServerID) (out []raft.Server) {
	for _, id := range ids {
		out = append(out, raft.Server{ID: id})
	}
	return out
}

// Only voters that were asked after the question count, in the same term, and
// each once: an answer that was on its way says nothing, and neither does a
// non-voter's.
func TestAcksCountOnlyFreshVoters(t *testing.T) {
	a := &acks{last: map[raft.ServerID]ack{}}
	early := a.next()
	w := a.Confirm(5, servers("n2", "n3", "n4", "n5"), 2)
	a.confirm("n2", 5, early, time.Now())    // sent before the question
	a.confirm("n3", 4, a.next(), time.Now()) // of another term
	a.confirm("n9", 5, a.next(), time.Now()) // no voter
	a.confirm("n4", 5, a.next(), time.Now())
	a.confirm("n4", 5, a.next(), time.Now()) // again
	if isDone(w.done) {
		t.Fatal("confirmed by one fresh voter of two")
	}
	a.confirm("n2", 5, a.next(), time.Now())
	if !isDone(w.done) {
		t.Fatal("not confirmed by two fresh voters")
	}
	if len(a.waits) != 0 {
		t.Errorf("%d waits are left", len(a.waits))
	}
	dropped := a.Confirm(5, servers("n2"), 1)
	a.Drop(dropped)
	a.Drop(dropped)
	a.confirm("n2", 5, a.next(), time.Now())
	if isDone(dropped.done) {
		t.Error("a dropped wait was confirmed")
	}
}

// A round asks the voters that answered soonest, and none of them again before it has answered.
// If too few are fast, it asks none in particular.
func TestFastestVotersAreTakenOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &acks{last: map[raft.ServerID]ack{}}
		answer := func(id raft.ServerID, term uint64, ms time.Duration) {
			a.confirm(id, term, a.next(), time.Now().Add(-ms*time.Millisecond))
		}
		want := func(need int, ids ...raft.ServerID) {
			t.Helper()
			got := a.TakeFastest(5, servers("n2", "n3", "n4", "n5", "n6", "n7"), need, 10*time.Millisecond)
			if !slices.Equal(got, servers(ids...)) {
				t.Errorf("%d voters: %v, want %v", need, got, ids)
			}
		}
		answer("n2", 5, 3)
		answer("n3", 5, 1)
		answer("n4", 5, 2)
		answer("n5", 5, 10) // too slow
		answer("n6", 4, 0)  // in another term; n7 never
		answer("n9", 5, 0)  // no voter
		want(2, "n3", "n4")
		want(2)
		answer("n4", 5, 4)
		want(2, "n2", "n4")
		want(1)
	})
}

type heartbeatTransport struct {
	*raft.InmemTransport
	t *testing.T
}

func (h heartbeatTransport) SetHeartbeatHandler(func(raft.RPC)) {
	h.t.Error("the heartbeat fast path reached the transport")
}

type countingTransport struct {
	*raft.InmemTransport
	sent []int // entries of each message
}

func (c *countingTransport) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	c.sent = append(c.sent, len(args.Entries))
	return nil
}

// A follower that is behind gets large entries a few at a time, and each at last.
func TestLargeEntriesAreSentAFewAtATime(t *testing.T) {
	_, inner := raft.NewInmemTransport("n1:1")
	c := &countingTransport{InmemTransport: inner}
	trans, err := New(c, "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	var left []*raft.Log
	for _, size := range []int{10, 10, sentTogetherMax / 2, sentTogetherMax / 2, 8 * sentTogetherMax, 10} {
		left = append(left, &raft.Log{Data: make([]byte, size)})
	}
	for len(left) > 0 {
		args := raft.AppendEntriesRequest{Entries: left}
		if err := trans.AppendEntries("n2", "n2:1", &args, &raft.AppendEntriesResponse{}); err != nil {
			t.Fatal(err)
		}
		left = left[len(args.Entries):] // as raft does
	}
	if !slices.Equal(c.sent, []int{3, 1, 1, 1}) {
		t.Errorf("messages of %v entries", c.sent)
	}
}

// The heartbeat fast path, which lets nodes commit different entries
// (hashicorp/raft#695), is off.
func TestNoHeartbeatFastPath(t *testing.T) {
	_, inner := raft.NewInmemTransport("n1:1")
	trans, err := New(heartbeatTransport{inner, t}, "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	trans.SetHeartbeatHandler(func(raft.RPC) {})
}

// Raft stores a vote under the encoded address of the candidate, and gives it again to whoever
// asks from there in the same term: the next owner of an address must not be that one.
func TestVotesAreForANodeNotForAnAddress(t *testing.T) {
	_, inner := raft.NewInmemTransport("here:1")
	defer inner.Close()
	trans, err := New(inner, "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	n1, n2 := trans.EncodePeer("n1", "there:1"), trans.EncodePeer("n2", "there:1")
	if string(n1) == string(n2) {
		t.Errorf("two nodes have the name %q for a vote", n1)
	}
	if got := trans.DecodePeer(n1); got != "there:1" {
		t.Errorf("the address is %q", got)
	}
	if got := trans.DecodePeer([]byte("there:1")); got != "there:1" {
		t.Errorf("the address of an earlier version is %q", got)
	}
}
