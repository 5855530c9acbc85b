package rpc

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster/rpc/internal/wire"
)

// Late calls are not carried out, see [wire.Clock].
const (
	// transitByte is how long a call that changes something may be on its way for each
	// of its bytes: 1 MB/s.
	transitByte = time.Microsecond
	// lateHeader marks the refusal of a call between nodes.
	lateHeader = "lockcluster-late"
)

// inTime refuses a call that was on its way for too long, or that does not say by
// this node's clock when it was sent.
func (n *nodeService) inTime(ctx context.Context) error {
	answer, err := n.clock.Header(), error(nil)
	if time.Now().After(n.clock.Latest(ctx)) {
		answer.Set(lateHeader, "1")
		err = wire.ErrLate
	}
	if herr := grpc.SetHeader(ctx, answer); herr != nil {
		return herr
	}
	return err
}

// A client's call may come late, too: a release that its client has given up would end the lock that the client has taken
// again since. So a node tells clients its clock, and a client that knows it says until when it waits.

// stillWaits refuses a call whose client does not wait any more, and bounds ctx by the time
// until which it does. The client of a call that does not say so, or by the clock of another node behind the same
// address, is told the clock with the answer. The caller ends the call by done.
func (l *lockService) stillWaits(ctx context.Context) (bounded context.Context, done func(), err error) {
	tell := func() { _ = grpc.SetTrailer(ctx, l.clock.Header()) } // without it the next call is not protected, or refused, too
	latest := l.clock.Latest(ctx)
	switch {
	case latest.IsZero():
		return ctx, tell, nil
	case time.Now().After(latest):
		tell()
		return nil, nil, wire.ErrLate
	}
	bounded, done = context.WithDeadline(ctx, latest)
	return bounded, done, nil
}

// Call calls a method that changes something, so that the call must not arrive late. A
// call that the other node refuses because it does not know its clock, or knows it badly,
// is sent again, but not after its time: whoever has asked for it may have given up. served reports
// whether the method was called: then err is its error.
//
// The call must also arrive before the deadline of ctx. gRPC does not ensure that: it sends
// the time that is left, which the other node counts from the arrival.
func (p *Peers) Call(ctx context.Context, addr, method string, in, out proto.Message) (served bool, err error) {
	return p.callBy(ctx, time.Time{}, addr, method, in, out)
}

// callBy is [Peers.Call] for a call that must also arrive by until, unless that is zero.
func (p *Peers) callBy(ctx context.Context, until time.Time, addr, method string, in, out proto.Message) (served bool, err error) {
	const tries = 3
	latest := time.Now().Add(wire.TransitMax + time.Duration(proto.Size(in))*transitByte)
	deadline, _ := ctx.Deadline()
	for _, limit := range []time.Time{until, deadline} {
		if !limit.IsZero() && limit.Before(latest) {
			latest = limit
		}
	}
	for try := 1; ; try++ {
		var header metadata.MD
		clock, start := p.clockOf(addr), time.Now()
		err := p.call(clock.Limit(ctx, latest), addr, method, in, out, grpc.Header(&header))
		if learnt := clock.Learn(header, start); learnt != nil {
			p.noteClock(addr, learnt)
		}
		late := len(header.Get(lateHeader)) > 0
		if err == nil || !late || try == tries || ctx.Err() != nil || time.Now().After(latest) {
			return !late && len(header.Get(wire.ClockHeader)) > 0, err
		}
	}
}

func (p *Peers) clockOf(addr string) *wire.Clock {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.clocks[addr]
}

func (p *Peers) noteClock(addr string, c *wire.Clock) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, connected := p.conns[addr]; connected {
		p.clocks[addr] = c
	}
}
