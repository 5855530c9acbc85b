package bridge

import (
	"context"
	"math/rand/v2"
	"time"
)

const (
	retryPauseFirst = time.Second
	retryPauseMax   = 30 * time.Second
	// retryMargin is left of a context's deadline for the last attempt, so that
	// the caller gets the holder and not a timeout.
	retryMargin = time.Second
)

// Retry repeats an acquire that was refused because the lock is held. It calls attempt
// while that reports the lock as held, at most AcquireRetries times, and starts no attempt
// later than AcquireTimeout from now. Pauses start at 1 s and double up to 30 s, less up to
// 10 % of jitter. Without RetryHeld it does nothing.
func (o *Options) Retry(ctx context.Context, attempt func() (held bool)) {
	if !o.RetryHeld {
		return
	}
	end := time.Now().Add(o.AcquireTimeout)
	if at, ok := ctx.Deadline(); ok && at.Add(-retryMargin).Before(end) {
		end = at.Add(-retryMargin)
	}
	pause := retryPauseFirst
	for range o.AcquireRetries {
		left := time.Until(end)
		if left <= 0 {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(min(left, pause-rand.N(pause/10))):
		}
		if !attempt() {
			return
		}
		pause = min(2*pause, retryPauseMax)
	}
}
