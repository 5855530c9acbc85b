package rules

import (
	"cmp"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

const (
	noticesMax = 10
	// noticeAgeMax outlasts an hourly rate limit.
	noticeAgeMax = 2 * time.Hour
	backoffMin   = time.Second
	backoffMax   = 5 * time.Minute
	// callPatience is how long a handover waits for a forge call, which the successor would repeat.
	callPatience = time.Second
)

// Reply is the outcome of a forge call.
type Reply int

// The replies.
const (
	Accepted   Reply = iota
	Retriable        // it may have taken effect
	Impossible       // with this replica's settings
)

// caller makes one forge call at a time, in the background.
type caller struct {
	started time.Time // of the call in progress
	failing time.Time // since when all have failed
	retryAt time.Time
}

func (c *caller) busy() bool { return !c.started.IsZero() }

func (c *caller) ready(now time.Time) bool { return !c.busy() && !now.Before(c.retryAt) }

func (c *caller) worthWaiting(now time.Time) bool {
	return c.busy() && now.Sub(c.started) < callPatience
}

func (c *caller) end(now time.Time, r Reply) {
	if r != Retriable {
		*c = caller{}
		return
	}
	if c.failing.IsZero() {
		c.failing = now
	}
	c.started, c.retryAt = time.Time{}, now.Add(Backoff(now.Sub(c.failing)))
}

// Backoff returns the pause after forge calls have failed for so long.
func Backoff(failing time.Duration) time.Duration { return min(max(failing, backoffMin), backoffMax) }

// enqueue adds a notice unless the same text waits. The one that is being posted may have been read already.
func (p *Pull) enqueue(n ledger.Notice) {
	s, first := &p.State, 0
	if p.poster.busy() {
		first = min(1, len(s.Notices))
	}
	if slices.ContainsFunc(s.Notices[first:], func(old ledger.Notice) bool { return old.Text == n.Text }) {
		return
	}
	if len(s.Notices) >= noticesMax {
		p.giveUp(s.Notices[first].Text)
		s.Notices = slices.Delete(s.Notices, first, first+1)
	}
	n.At = p.now
	s.Notices = append(s.Notices, n)
}

func (p *Pull) giveUp(text string) { p.record(ledger.Command{}, notPosted, text) }

func (p *Pull) postNotice() {
	if len(p.State.Notices) > 0 && p.poster.ready(p.now) {
		p.poster.started = p.now
		p.do(Post{p.State.Notices[0]})
	}
}

// apply removes the notice only now, so it is posted at least once.
func (e Posted) apply(p *Pull) {
	p.poster.end(p.now, e.Reply)
	before := len(p.State.Notices)
	p.State.Notices = slices.DeleteFunc(p.State.Notices, func(n ledger.Notice) bool {
		over := n == e.Notice
		if e.Reply == Retriable {
			over = p.now.Sub(cmp.Or(n.At, p.poster.failing)) > noticeAgeMax
		}
		if over && e.Reply != Accepted {
			p.giveUp(n.Text)
		}
		return over
	})
	if len(p.State.Notices) == 0 {
		p.poster = caller{}
	}
	if len(p.State.Notices) < before {
		p.save()
	}
}
