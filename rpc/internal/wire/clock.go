package wire

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/lockcluster/lockcluster"
)

// Late calls. When the link to a node is cut, the caller gives up on a call, and the
// network may still deliver it long after. What it asks for would then be done for
// nobody: a lock would be taken that its client has released elsewhere. Clocks of
// machines differ, so a call names the latest time at which it may arrive by the clock
// of the node that is called: the node's answers say what its clock shows, and time
// passes at the same pace everywhere.
const (
	// TransitMax is how long a call that changes something may be on its way, beside
	// what it takes to send it.
	TransitMax = 500 * time.Millisecond
	// ClockHeader carries a node's clock with its answers, latestHeader the latest
	// arrival with a call.
	ClockHeader  = "lockcluster-clock"
	latestHeader = "lockcluster-latest"
)

// ErrLate refuses a call that may have been on its way too long.
var ErrLate = fmt.Errorf("%w: the call may have been on its way too long", lockcluster.ErrNoLeader)

// Clock counts the time since a node's process started. Its id tells it from the
// clock of another start. For a caller, nil is a clock that is not known yet.
type Clock struct {
	id    string
	start time.Time
}

// NewClock returns the clock of this process.
func NewClock() *Clock { return &Clock{id: rand.Text(), start: time.Now()} }

// Header returns what c shows now, for an answer.
func (c *Clock) Header() metadata.MD { return metadata.Pairs(ClockHeader, c.text(time.Now())) }

func (c *Clock) text(t time.Time) string {
	return c.id + "/" + strconv.FormatInt(int64(t.Sub(c.start)), 10)
}

// parse is the reverse of text.
func parse(text string) (id string, shown time.Duration, ok bool) {
	id, number, _ := strings.Cut(text, "/")
	ns, err := strconv.ParseInt(number, 10, 64)
	return id, time.Duration(ns), err == nil
}

// Latest returns until when the node whose clock is c may carry out the call of ctx, zero
// if the call does not say, or by another clock.
func (c *Clock) Latest(ctx context.Context) time.Time {
	for _, text := range metadata.ValueFromIncomingContext(ctx, latestHeader) {
		if id, shown, ok := parse(text); ok && id == c.id {
			return c.start.Add(shown)
		}
	}
	return time.Time{}
}

// Limit names in a call to the node whose clock is c the latest time at which it may
// arrive.
func (c *Clock) Limit(ctx context.Context, latest time.Time) context.Context {
	if c == nil {
		return ctx
	}
	if time.Until(latest) > TransitMax/2 {
		latest = c.start.Add(latest.Sub(c.start).Truncate(latestStep))
	}
	return metadata.AppendToOutgoingContext(ctx, latestHeader, c.text(latest))
}

// latestStep is what a distant limit is rounded down to. Calls that follow each other then
// have the same header, which HTTP/2 sends as one byte (RFC 7541, section 6.1).
const latestStep = 20 * time.Millisecond

// Learn returns the clock that the answer to a call shows, nil if c is to be kept. start
// is when the call began. The clock has gone on while the answer was on its way, so after
// a slow answer it is known badly, and c is kept if it is the same clock, known better.
func (c *Clock) Learn(answer metadata.MD, start time.Time) *Clock {
	now := time.Now()
	for _, text := range answer.Get(ClockHeader) {
		id, shown, ok := parse(text)
		started := now.Add(-shown)
		if ok && (c == nil || c.id != id || now.Sub(start) < TransitMax/2 || started.Before(c.start)) {
			return &Clock{id: id, start: started}
		}
	}
	return nil
}
