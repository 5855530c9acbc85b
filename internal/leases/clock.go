package leases

import "time"

// clock is the monotonic clock without the time in which it was paused. The zero value runs.
type clock struct {
	pausedAt time.Time // zero while it runs
	behind   time.Duration
}

func (c *clock) now() time.Time {
	if c.pausedAt.IsZero() {
		return time.Now().Add(-c.behind)
	}
	return c.pausedAt.Add(-c.behind)
}

func (c *clock) pause(paused bool) {
	switch running := c.pausedAt.IsZero(); {
	case paused && running:
		c.pausedAt = time.Now()
	case !paused && !running:
		c.behind += time.Since(c.pausedAt)
		c.pausedAt = time.Time{}
	}
}
