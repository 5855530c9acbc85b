package backpressure

import (
	"testing"
	"time"
)

// A client is not blamed for a time in which the server did not run: it could not
// have made progress then.
func TestPauseOfTheServerIsNoStall(t *testing.T) {
	var p Progress
	now := time.Unix(1_700_000_000, 0)
	after := func(d time.Duration) time.Duration {
		now = now.Add(d)
		return p.Stalled(now)
	}
	p.Begin()
	after(0)
	if got := after(time.Hour); got >= crowdedLimit {
		t.Errorf("after a pause the client has stalled for %v", got)
	}
	before := after(0)
	for range 99 {
		after(100 * time.Millisecond)
	}
	if got := after(100*time.Millisecond) - before; got != 10*time.Second {
		t.Errorf("10 s in which the server ran count as %v", got)
	}
	p.End()
	after(time.Second)
	if got := after(time.Second); got != 0 {
		t.Errorf("a connection that does not wait has stalled for %v", got)
	}
}
