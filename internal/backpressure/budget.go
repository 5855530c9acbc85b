package backpressure

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// SizeDefault is the size of a budget where nothing else is known.
	SizeDefault = 512 << 20
	// Small is the size up to which an answer takes nothing from the budget.
	Small = 16 << 10
	// StallLimit is how long a client may make no progress while memory is held
	// for it. It is about progress, not about the whole time: a slow client may
	// take hours for a large answer.
	StallLimit = 15 * time.Second
	// crowdedLimit is the same while other clients wait for that memory.
	crowdedLimit = time.Second
	// checkGapMax is how much of the time between two checks counts as a stall.
	checkGapMax = crowdedLimit / 2
)

// Budget is the memory for large commands and answers of all clients. Requests
// for memory are served in order. It is safe for concurrent use.
type Budget struct {
	size    int64
	free    *semaphore.Weighted
	used    atomic.Int64
	waiting atomic.Int64
}

// NewBudget returns a budget of size bytes.
func NewBudget(size int64) *Budget {
	return &Budget{size: size, free: semaphore.NewWeighted(size)}
}

// Take waits until n bytes are free, or ctx ends. It returns how many were
// taken, to be given back by [Budget.Give], and whether there was room. More
// than the whole budget counts as the whole: the largest answer goes out alone.
func (b *Budget) Take(ctx context.Context, n int64) (taken int64, ok bool) {
	n = min(n, b.size)
	if !b.free.TryAcquire(n) {
		b.waiting.Add(1)
		defer b.waiting.Add(-1)
		if b.free.Acquire(ctx, n) != nil {
			return 0, false
		}
	}
	b.used.Add(n)
	return n, true
}

// TryTake is [Budget.Take] without waiting.
func (b *Budget) TryTake(n int64) (taken int64, ok bool) {
	n = min(n, b.size)
	if !b.free.TryAcquire(n) {
		return 0, false
	}
	b.used.Add(n)
	return n, true
}

// Give returns n bytes.
func (b *Budget) Give(n int64) {
	if n > 0 {
		b.used.Add(-n)
		b.free.Release(n)
	}
}

// Size returns how many bytes there are in all.
func (b *Budget) Size() int64 { return b.size }

// Used returns how many bytes are taken.
func (b *Budget) Used() int64 { return b.used.Load() }

// StallLimit returns how long a client may make no progress at present, limit
// or less.
func (b *Budget) StallLimit(limit time.Duration) time.Duration {
	if b.waiting.Load() > 0 {
		return min(limit, crowdedLimit)
	}
	return limit
}

// Stall measures for how long a count of steps has not changed. It is to be checked
// several times a second. A longer gap means that the server did not run (a paused
// process or machine), so that no client could go on; it counts as half a second.
// It is for one goroutine at a time.
type Stall struct {
	steps   uint64
	checked time.Time
	length  time.Duration
}

// Check notes the count at now, and returns the length of the stall.
func (s *Stall) Check(now time.Time, steps uint64) time.Duration {
	if steps != s.steps || s.checked.IsZero() {
		s.steps, s.length = steps, 0
	} else {
		s.length += min(now.Sub(s.checked), checkGapMax)
	}
	s.checked = now
	return s.length
}

// Progress shows whether a client goes on: the connection's goroutine calls
// Begin before it waits for the client and End after it, for each piece of an
// answer or a command. It asks no clock; whoever calls Stalled now and then has one.
type Progress struct {
	steps atomic.Uint64 // odd while the connection waits
	stall Stall         // for the caller of Stalled alone
}

// Begin notes that the connection waits for its client.
func (p *Progress) Begin() { p.steps.Add(1) }

// End notes that the client has gone on.
func (p *Progress) End() { p.steps.Add(1) }

// Stalled returns for how long the connection has waited for the same piece, as
// far as the calls of Stalled show. One goroutine at a time may call it.
func (p *Progress) Stalled(now time.Time) time.Duration {
	steps := p.steps.Load()
	if steps%2 == 0 {
		return 0
	}
	return p.stall.Check(now, steps)
}
