package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

const (
	// awaitPoll is how long one call waits for the end of a ticket.
	awaitPoll = 20 * time.Second
	// waitPatience is how long a request keeps its place while its caller, whose context has no deadline, cannot reach
	// the cluster.
	waitPatience = 2 * time.Minute
	// afterwardsMax is how long a caller who gives up waits to know what has become of the request.
	afterwardsMax = 5 * time.Second
)

// Progress says how a request waits: the holder of the lock that it waits for, nil if nobody
// holds that, and its ticket with the position in the queue; no ticket while the cluster does not answer.
type Progress func(holder *lockcluster.Lock, ticket *lockcluster.Ticket)

// Acquire takes a lock if it is free, as [Client.Do] does. If ctx ends before the answer arrives, Acquire asks for
// up to five more seconds what the cluster has decided, and returns that: the caller may get the lock although ctx has
// ended. It releases nothing: a lock belongs to its owner, not to the call, and another process of the same
// owner may have been told meanwhile that it holds the lock. The result is [lockcluster.StatusExpired], without a lock, if
// the lock was granted and has ended before the answer arrived.
func (c *Client) Acquire(ctx context.Context, req lockcluster.Acquire) (lockcluster.Result, error) {
	return c.doAndFindOut(ctx, req)
}

// AcquireBatch is [Client.Acquire] for several locks. If they are not free and req waits, its result is a ticket.
func (c *Client) AcquireBatch(ctx context.Context, req lockcluster.AcquireBatch) (lockcluster.Result, error) {
	return c.doAndFindOut(ctx, req)
}

// Extend counts the time after which a lock expires anew. An answer that comes late may be the one that the cluster
// remembers, of a lease that is nearly over or has ended, so Extend asks again then. If that takes as long, it looks
// who has the lock: the result then says when it was extended.
func (c *Client) Extend(ctx context.Context, req lockcluster.Extend) (lockcluster.Result, error) {
	for last := range 2 {
		sent := time.Now()
		res, err := c.Do(ctx, lockcluster.RequestID{}, req)
		if err != nil && last > 0 && !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			return res, fmt.Errorf("%w: %w", errExtendedLate, laterError{err})
		}
		if err != nil || res.Status != lockcluster.StatusRenewed || time.Since(sent) < min(res.Lock.TTL, c.cfg.TryTimeout) {
			return res, err
		}
		if req.Guard.Revision != 0 {
			req.Guard.Revision = res.Lock.Revision // the extension has changed it
		}
		if last == 0 {
			continue
		}
		if held, err := c.holds(ctx, &res); held || err != nil {
			return res, err
		}
	}
	return lockcluster.Result{}, errExtendedLate
}

var errExtendedLate = fmt.Errorf("%w: the lock was extended, but may have ended since", lockcluster.ErrOutcomeUnknown)

func errTicketForgotten(ticket uint64) error {
	return fmt.Errorf("%w: the cluster does not know ticket %d any more: see who holds the lock", lockcluster.ErrOutcomeUnknown, ticket)
}

// AcquireWait takes locks, all or none, and returns when it has them or never will: its result is
// that of [lockcluster.AcquireBatch], but never [lockcluster.StatusWaiting]. It waits through
// elections and restarts of nodes without losing its place. When ctx ends, the request is given up as far as the
// cluster can be reached; else its time limit or session ends it. The request must have one of these, so if it has
// none its time limit is that of ctx, or an hour. If it has got its locks in that moment they are the caller's, as
// with [Client.Acquire]; if one of them has ended when the client learns of that, its result is
// [lockcluster.StatusExpired], and Results tells which. After the deadline of ctx the result is else
// [lockcluster.StatusTimedOut]. Without a deadline the request is also given up when the client
// has not reached the cluster for two minutes. progress, if not nil, is called at once and then about every
// interval while it waits. With req.Heartbeat it sends the heartbeats, so the request leaves the queue if this process dies.
func (c *Client) AcquireWait(ctx context.Context, req lockcluster.AcquireBatch, interval time.Duration, progress Progress) (lockcluster.Result, error) {
	req.Wait = true
	if req.Timeout == 0 && req.Session == "" {
		req.Timeout = time.Hour
		if at, ok := ctx.Deadline(); ok {
			req.Timeout = max(time.Until(at), time.Millisecond)
		}
	}
	first, cancel := context.WithTimeout(ctx, c.cfg.Timeout) // that answer comes at once
	defer cancel()
	res, err := c.doAndFindOut(first, req)
	if err != nil || res.Status != lockcluster.StatusWaiting {
		return res, err
	}
	ns, ticket, index := req.Locks[0].Key.Namespace, res.Ticket, res.Index
	defer c.sendHeartbeats(ctx, ns, ticket, req.Heartbeat)()
	_, limited := ctx.Deadline()
	for heard := time.Now(); ; {
		turn, cancel := context.WithTimeout(ctx, min(cmp.Or(interval, awaitPoll), awaitPoll)+c.cfg.Timeout)
		got, at, err := c.await(turn, ns, ticket, index, interval, progress != nil)
		cancel()
		if err == nil {
			heard = time.Now()
		}
		switch {
		case err != nil && ctx.Err() == nil && !c.pool.isClosed() && classify(err) != classFinal && (limited || time.Since(heard) < waitPatience):
			if progress != nil {
				progress(nil, nil)
			}
		case err != nil:
			return c.giveUp(ctx, ns, ticket, &req.Locks[0].Owner, err)
		case got.Status == lockcluster.StatusNotFound:
			return got, errTicketForgotten(ticket)
		case got.Status != lockcluster.StatusWaiting:
			return got, nil
		case progress != nil:
			progress(got.Lock, at)
		}
	}
}

// doAndFindOut is [Client.Do], but asks again under the same id when the outcome is unknown, also after the end of ctx.
func (c *Client) doAndFindOut(ctx context.Context, req lockcluster.Request) (lockcluster.Result, error) {
	begun := time.Now()
	res, err := c.Do(ctx, lockcluster.RequestID{}, req)
	var unknown *OutcomeUnknownError
	if errors.As(err, &unknown) {
		ctx, cancel := afterwards(ctx)
		defer cancel()
		if later, lerr := c.Do(ctx, unknown.ID, req); lerr == nil && later.Status != lockcluster.StatusForgotten {
			res, err = later, nil
		}
	}
	if err != nil {
		return res, err
	}
	return c.asItIsNow(ctx, begun, res)
}

// asItIsNow returns the result of a request that was sent at a time. If the first answer was lost, a later one is what
// the cluster remembers: the lock may have ended since. A late answer is therefore compared with the lock.
func (c *Client) asItIsNow(ctx context.Context, sent time.Time, res lockcluster.Result) (lockcluster.Result, error) {
	ended := false
	for i := range res.Results {
		one, err := c.asItIsNow(ctx, sent, res.Results[i])
		if err != nil {
			return one, err
		}
		ended = ended || one.Status == lockcluster.StatusExpired
		res.Results[i].Status = one.Status
	}
	if l := res.Lock; l != nil && len(res.Results) == 0 && res.Status.Done() && time.Since(sent) >= min(cmp.Or(l.TTL, c.cfg.TryTimeout), c.cfg.TryTimeout) {
		held, err := c.holds(ctx, &res)
		if err != nil {
			return lockcluster.Result{}, err
		}
		ended = !held
	}
	if ended {
		res.Status, res.Lock, res.Text = lockcluster.StatusExpired, nil, "it was granted, but has ended before the answer arrived: its time was over, or somebody has released it"
	}
	return res, nil
}

// holds reports whether the lock of a result is still held as it was granted, also after the end of ctx.
func (c *Client) holds(ctx context.Context, res *lockcluster.Result) (bool, error) {
	ctx, cancel := afterwards(ctx)
	defer cancel()
	held, _, err := c.GetLock(ctx, res.Lock.Key.Namespace, res.Lock.Key.Text())
	if err != nil {
		return false, fmt.Errorf("%w: the lock was granted or extended, but may have ended since: %w", lockcluster.ErrOutcomeUnknown, laterError{err})
	}
	return held != nil && held.Token == res.Token && !held.Kind.Blocked(), nil
}

// afterwards returns a context for what a caller who gives up still has to do.
func afterwards(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), afterwardsMax)
}

// giveUp cancels a waiting request whose caller goes, and returns the caller's error. If the request has got locks
// already it returns them: its owner's other processes may rely on the locks.
func (c *Client) giveUp(ctx context.Context, ns string, ticket uint64, owner *lockcluster.Owner, cause error) (lockcluster.Result, error) {
	late := errors.Is(ctx.Err(), context.DeadlineExceeded)
	ctx, cancel := afterwards(ctx)
	defer cancel()
	now, _, err := c.Ticket(ctx, ns, ticket)
	if err == nil && now.Status == lockcluster.StatusWaiting {
		var res lockcluster.Result
		res, err = c.Do(ctx, lockcluster.RequestID{}, lockcluster.CancelWait{Namespace: ns, Ticket: ticket, Owner: owner})
		if err == nil && res.Status == lockcluster.StatusNotFound { // it has ended meanwhile
			now, _, err = c.Ticket(ctx, ns, ticket)
		}
	}
	switch {
	case err != nil:
		return lockcluster.Result{}, fmt.Errorf("%w: %w; ticket %d could not be given up: %w", lockcluster.ErrOutcomeUnknown, laterError{cause}, ticket, laterError{err})
	case now.Status == lockcluster.StatusNotFound:
		return lockcluster.Result{}, errTicketForgotten(ticket)
	case slices.ContainsFunc(now.Results, func(one lockcluster.Result) bool { return one.Status.Done() }):
		return now, nil
	case late && (now.Status == lockcluster.StatusWaiting || now.Status == lockcluster.StatusTimedOut):
		return lockcluster.Result{Status: lockcluster.StatusTimedOut, Ticket: ticket, Text: "it has waited as long as its caller allows"}, nil
	}
	return lockcluster.Result{}, cause
}

// Await returns what has become of a ticket: its result is [lockcluster.StatusWaiting], with the ticket,
// if it still waits after atMost (20 s if that is 0 or more). index is that of the answer that named it, 0 if
// it is not known.
func (c *Client) Await(ctx context.Context, ns string, ticket, index uint64, atMost time.Duration) (lockcluster.Result, *lockcluster.Ticket, error) {
	return c.await(ctx, ns, ticket, index, atMost, true)
}

func (c *Client) await(ctx context.Context, ns string, ticket, index uint64, atMost time.Duration, position bool) (lockcluster.Result, *lockcluster.Ticket, error) {
	if atMost <= 0 || atMost > awaitPoll {
		atMost = awaitPoll/2 + rand.N(awaitPoll/2) // thousands that wait do not ask again together
	}
	out := &pb.AwaitResponse{}
	in := &pb.AwaitRequest{Namespace: ns, Ticket: ticket, Index: index, WithPosition: position}
	l := limits{total: atMost + c.cfg.Timeout, try: atMost}
	if _, ok := ctx.Deadline(); ok {
		l.total = 0
	}
	err := c.retry(ctx, kindAnyNode, l, func(ctx context.Context, _ *endpoint, cc *grpc.ClientConn) error {
		return cc.Invoke(ctx, pb.LockService_Await_FullMethodName, in, out)
	})
	return wire.ResultFromPB(out.GetResult()), wire.TicketFromPB(out.GetTicket()), err
}

// Ticket returns what has become of a ticket until now, as [Client.Await] does, but does not wait for its end.
func (c *Client) Ticket(ctx context.Context, ns string, ticket uint64) (lockcluster.Result, *lockcluster.Ticket, error) {
	out := &pb.AwaitResponse{}
	in := &pb.AwaitRequest{Namespace: ns, Ticket: ticket, WithPosition: true, Now: true}
	err := c.call(ctx, kindAnyNode, pb.LockService_Await_FullMethodName, in, out)
	return wire.ResultFromPB(out.GetResult()), wire.TicketFromPB(out.GetTicket()), err
}

// Queue is who waits for a lock.
type Queue struct {
	Text    string // of the lock's key
	Holder  *lockcluster.Lock
	Waiting int                  // how many wait
	Tickets []lockcluster.Ticket // the first of them, in the order in which they would get it now
}

// Queues returns the queues of a namespace, or only that of the lock with that key text, with at most
// limit tickets each (100 if that is 0). More than 1,000 queues come in parts, each of a later moment.
func (c *Client) Queues(ctx context.Context, ns, text string, limit int) ([]Queue, error) {
	queues := []Queue{}
	in := &pb.QueuesRequest{Namespace: ns, Text: text, Limit: uint32(min(max(0, limit), lockcluster.QueueLengthMax))}
	for {
		out := &pb.QueuesResponse{}
		if err := c.call(ctx, kindRead, pb.LockService_Queues_FullMethodName, in, out); err != nil {
			return nil, err
		}
		for _, q := range out.GetQueues() {
			one := Queue{Text: q.GetText(), Holder: wire.LockFromPB(q.GetHolder()), Waiting: int(q.GetWaiting())}
			for _, t := range q.GetTickets() {
				one.Tickets = append(one.Tickets, *wire.TicketFromPB(t))
			}
			queues = append(queues, one)
		}
		if in.After = out.GetNext(); in.After == "" {
			return queues, nil
		}
	}
}

// Maintenances returns those of a namespace.
func (c *Client) Maintenances(ctx context.Context, ns string) ([]lockcluster.Maintenance, error) {
	out := &pb.MaintenancesResponse{}
	if err := c.call(ctx, kindRead, pb.LockService_Maintenances_FullMethodName, &pb.MaintenancesRequest{Namespace: ns}, out); err != nil {
		return nil, err
	}
	all := make([]lockcluster.Maintenance, 0, len(out.GetMaintenances()))
	for _, m := range out.GetMaintenances() {
		all = append(all, wire.MaintenanceFromPB(m))
	}
	return all, nil
}

// EventFilter selects events; the zero value selects all that happen from now on.
type EventFilter struct {
	After     uint64 // events of entries after this log index; 0: from now on
	Namespace string // empty: all
	Text      string // only about the lock with this key text; empty: all
}

// Events yields what happens, in order, each event once, until ctx ends or the caller stops. When
// a node is lost it goes on at another. The error, if any, is the last thing it yields; a
// [lockcluster.CompactedError] means that events were missed.
func (c *Client) Events(ctx context.Context, f EventFilter) iter.Seq2[lockcluster.Event, error] {
	return func(yield func(lockcluster.Event, error) bool) {
		in := &pb.EventsRequest{After: f.After, Namespace: f.Namespace, Text: f.Text}
		err := c.follow(ctx, in, func(e lockcluster.Event) bool { return yield(e, nil) })
		var final *finalError
		switch {
		case errors.Is(err, errStopped):
		case errors.As(err, &final):
			yield(lockcluster.Event{}, final.err)
		default:
			yield(lockcluster.Event{}, err)
		}
	}
}

// endless is the time limit of what its caller ends.
const endless = 100 * 365 * 24 * time.Hour

// follow follows the events from node to node. in stands after the last that was yielded.
func (c *Client) follow(ctx context.Context, in *pb.EventsRequest, yield func(lockcluster.Event) bool) error {
	l := limits{total: endless, idle: c.cfg.Timeout, silent: connectTimeout + pauseMax}
	return c.retry(ctx, kindAnyNode, l, func(ctx context.Context, _ *endpoint, cc *grpc.ClientConn) error {
		stream, err := pb.NewLockServiceClient(cc).Events(ctx, in)
		if err != nil {
			return err
		}
		for {
			out, err := stream.Recv()
			switch {
			case errors.Is(err, io.EOF):
				return errStreamEnded
			case err != nil:
				return err
			case out.GetCompacted():
				return &finalError{&lockcluster.CompactedError{Index: out.GetIndex()}}
			}
			for _, e := range out.GetEvents() {
				if !yield(wire.EventFromPB(e)) {
					return &finalError{errStopped}
				}
			}
			in.After = out.GetIndex()
		}
	})
}

var errStreamEnded error = &wire.RemoteError{Text: "the node has ended the stream"}
