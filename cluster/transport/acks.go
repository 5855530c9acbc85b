package transport

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// acks records which nodes have confirmed this one as leader, and when they
// were asked. Each call of a follower carries a stamp taken before it was
// sent; an answer confirms the leader as of that stamp.
//
// Raft's own VerifyLeader cannot be used for that: it counts any answer that
// arrives after the question, also to a call that was sent before it (a leader
// that slept may find such an answer waiting), and it counts non-voters.
type acks struct {
	ackMu sync.Mutex // guards what follows
	stamp uint64
	last  map[raft.ServerID]ack
	waits []*Confirmation
}

type ack struct {
	term  uint64
	stamp uint64
	at    time.Time
	took  time.Duration // from the call to its answer
	taken bool          // by [acks.TakeFastest], since that answer
}

// Confirmation waits for voters that confirm a leader, asked after it was made.
type Confirmation struct {
	done   chan struct{}
	term   uint64
	stamp  uint64
	voters map[raft.ServerID]bool // false until confirmed
	need   int
}

// Done returns a channel that is closed when enough of them have.
func (c *Confirmation) Done() <-chan struct{} { return c.done }

// next returns a stamp greater than all before it.
func (a *acks) next() uint64 {
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	a.stamp++
	return a.stamp
}

// confirm notes that id accepted a call of the leader of term with that stamp, sent at that time.
func (a *acks) confirm(id raft.ServerID, term, stamp uint64, sent time.Time) {
	now := time.Now()
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	a.last[id] = ack{term: term, stamp: stamp, at: now, took: now.Sub(sent)}
	for i := 0; i < len(a.waits); i++ {
		w := a.waits[i]
		confirmed, isVoter := w.voters[id]
		if !isVoter || confirmed || w.term != term || stamp <= w.stamp {
			continue
		}
		w.voters[id] = true
		w.need--
		if w.need == 0 {
			close(w.done)
			a.removeLocked(i)
			i--
		}
	}
}

// Confirm begins to wait for need of the voters to confirm the leader of term.
// [Transport.Drop] must follow.
func (a *acks) Confirm(term uint64, voters []raft.Server, need int) *Confirmation {
	w := &Confirmation{term: term, voters: make(map[raft.ServerID]bool, len(voters)), need: need, done: make(chan struct{})}
	for _, v := range voters {
		w.voters[v.ID] = false
	}
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	a.stamp++
	w.stamp = a.stamp
	a.waits = append(a.waits, w)
	return w
}

// TakeFastest returns the need voters whose last confirmation of the leader of term came soonest,
// or none unless so many came within limit. The caller is to call them. One that was returned is
// not returned again before it has answered, so calls to a silent node do not pile up.
func (a *acks) TakeFastest(term uint64, voters []raft.Server, need int, limit time.Duration) []raft.Server {
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	fast := slices.DeleteFunc(slices.Clone(voters), func(v raft.Server) bool {
		last := a.last[v.ID]
		return last.term != term || last.taken || last.took >= limit
	})
	if len(fast) < need {
		return nil
	}
	slices.SortFunc(fast, func(v, w raft.Server) int { return cmp.Compare(a.last[v.ID].took, a.last[w.ID].took) })
	for _, v := range fast[:need] {
		last := a.last[v.ID]
		last.taken = true
		a.last[v.ID] = last
	}
	return fast[:need]
}

// Drop ends a confirmation, whether it has come or not.
func (a *acks) Drop(w *Confirmation) {
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	for i := range a.waits {
		if a.waits[i] == w {
			a.removeLocked(i)
			return
		}
	}
}

func (a *acks) removeLocked(i int) {
	last := len(a.waits) - 1
	a.waits[i] = a.waits[last]
	a.waits[last] = nil
	a.waits = a.waits[:last]
}

// LastAck returns when id last confirmed this node, zero if never.
func (a *acks) LastAck(id raft.ServerID) time.Time {
	a.ackMu.Lock()
	defer a.ackMu.Unlock()
	return a.last[id].at
}
