// Package tickets waits for the end of requests that wait for locks.
package tickets

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// awaitCheck is how often a caller that waits for a ticket makes sure that its node still
// learns what is decided.
const awaitCheck = 10 * time.Second

// Node is what [Watch.Await] reads tickets from.
type Node interface {
	// StaleRead calls f with the node's state as it is.
	StaleRead(f func(r state.Reader, index uint64))
	// Read calls f with a state that contains everything answered before the call.
	Read(ctx context.Context, f func(r state.Reader, index uint64)) error
}

// Look returns what a state says of a waiting request: the result of [Watch.Await] if it has ended. While
// it waits that is [lockcluster.StatusWaiting], with the holder of the lock that the ticket waits for. It is
// [lockcluster.StatusExpired] if it was granted and one of its locks has ended since; Results has the others.
func Look(r state.Reader, namespace string, number uint64) (lockcluster.Result, *lockcluster.Ticket) {
	t := state.GetTicket(r, namespace, number)
	switch {
	case t == nil:
		return lockcluster.Result{Status: lockcluster.StatusNotFound, Text: "the cluster does not know this ticket, or not any more"}, nil
	case t.Result.Status == lockcluster.StatusGranted:
		return sinceGranted(r, namespace, t.Result), nil
	case t.Result.Status != 0:
		return t.Result, nil
	}
	return lockcluster.Result{Status: lockcluster.StatusWaiting, Ticket: number, Lock: cmp.Or(state.GetLock(r, namespace, t.WaitsFor), state.GetKept(r, namespace, t.WaitsFor))}, t
}

// sinceGranted returns the result of a request that was granted, with what has become of its locks.
func sinceGranted(r state.Reader, namespace string, res lockcluster.Result) lockcluster.Result {
	var held, ended []string
	for i := range res.Results {
		one := &res.Results[i]
		text := one.Lock.Key.Text()
		if now := state.GetLock(r, namespace, text); now != nil && now.Token == one.Token && !now.Kind.Blocked() {
			held = append(held, text)
			continue
		}
		ended = append(ended, text)
		one.Status = lockcluster.StatusExpired
	}
	if len(ended) == 0 {
		return res
	}
	text := "it was granted, but " + strings.Join(ended, ", ") + " has ended since: its time was over, or somebody has released it"
	if len(held) > 0 {
		text += "; its owner still holds " + strings.Join(held, ", ")
	}
	return lockcluster.Result{Status: lockcluster.StatusExpired, Index: res.Index, Ticket: res.Ticket, Text: text, Results: res.Results}
}

// Await waits until a waiting request has ended, and returns how: its Status is
// [lockcluster.StatusGranted], or says why it got nothing, or is [lockcluster.StatusNotFound] if
// the cluster does not know the ticket, or not any more. It returns [lockcluster.ErrClosed] when closing ends.
func (w *Watch) Await(ctx, closing context.Context, n Node, namespace string, ticket uint64) (lockcluster.Result, error) {
	ended, stop := w.watch(namespace, ticket)
	defer stop()
	var now lockcluster.Result
	look := func(r state.Reader, _ uint64) { now, _ = Look(r, namespace, ticket) }
	n.StaleRead(look)
	for known := now.Status != lockcluster.StatusNotFound; ; known = false {
		if !known { // this node may be behind
			if err := n.Read(ctx, look); err != nil {
				return lockcluster.Result{}, err
			}
		}
		if now.Status != lockcluster.StatusWaiting {
			return now, nil
		}
		timer := time.NewTimer(awaitCheck)
		select {
		case res := <-ended:
			if res.Status != 0 {
				timer.Stop()
				return res, nil
			}
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return lockcluster.Result{}, ctx.Err()
		case <-closing.Done():
			timer.Stop()
			return lockcluster.Result{}, lockcluster.ErrClosed
		}
		timer.Stop()
	}
}

// Watch tells callers how the tickets have ended that they wait for. The zero value is ready
// to use, from many goroutines.
type Watch struct {
	mu      sync.Mutex // guards callers
	callers map[ticketID][]chan lockcluster.Result
}

type ticketID struct {
	namespace string
	number    uint64
}

// watch returns a channel that gets the end of a ticket, or a zero result when its state must
// be looked at again. stop must be called.
func (w *Watch) watch(namespace string, number uint64) (ended <-chan lockcluster.Result, stop func()) {
	id, c := ticketID{namespace, number}, make(chan lockcluster.Result, 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.callers == nil {
		w.callers = map[ticketID][]chan lockcluster.Result{}
	}
	w.callers[id] = append(w.callers[id], c)
	return c, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		left := w.callers[id][:0]
		for _, other := range w.callers[id] {
			if other != c {
				left = append(left, other)
			}
		}
		if w.callers[id] = left; len(left) == 0 {
			delete(w.callers, id)
		}
	}
}

// Waited reports whether anybody waits for a ticket.
func (w *Watch) Waited() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.callers) > 0
}

// Ended notes the tickets that an applied entry has ended. It never blocks.
func (w *Watch) Ended(tickets []state.EndedTicket) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.callers) == 0 {
		return
	}
	for i := range tickets {
		for _, c := range w.callers[ticketID{tickets[i].Namespace, tickets[i].Number}] {
			tell(c, tickets[i].Result)
		}
	}
}

// LookAgain has every caller look at the state, after a part of it was replaced.
func (w *Watch) LookAgain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, callers := range w.callers {
		for _, c := range callers {
			tell(c, lockcluster.Result{})
		}
	}
}

// tell never blocks: a caller that has not read the last word yet looks at the state after it.
func tell(c chan lockcluster.Result, res lockcluster.Result) {
	select {
	case c <- res:
	default:
	}
}
