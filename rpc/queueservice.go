package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/tickets"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// This file has the calls about sessions, requests that wait, and events.

func (l *lockService) AcquireBatch(ctx context.Context, r *pb.AcquireBatchRequest) (*pb.AcquireBatchResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.AcquireBatchResponse{Result: res}, err
}

func (l *lockService) CancelWait(ctx context.Context, r *pb.CancelWaitRequest) (*pb.CancelWaitResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.CancelWaitResponse{Result: res}, err
}

func (l *lockService) Extend(ctx context.Context, r *pb.ExtendRequest) (*pb.ExtendResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.ExtendResponse{Result: res}, err
}

func (l *lockService) OpenSession(ctx context.Context, r *pb.OpenSessionRequest) (*pb.OpenSessionResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.OpenSessionResponse{Result: res}, err
}

func (l *lockService) KeepAlive(ctx context.Context, r *pb.KeepAliveRequest) (*pb.KeepAliveResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.KeepAliveResponse{Result: res}, err
}

func (l *lockService) CloseSession(ctx context.Context, r *pb.CloseSessionRequest) (*pb.CloseSessionResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.CloseSessionResponse{Result: res}, err
}

func (l *lockService) ForceRelease(ctx context.Context, r *pb.ForceReleaseRequest) (*pb.ForceReleaseResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.ForceReleaseResponse{Result: res}, err
}

func (l *lockService) SetMaintenance(ctx context.Context, r *pb.SetMaintenanceRequest) (*pb.SetMaintenanceResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.SetMaintenanceResponse{Result: res}, err
}

func (l *lockService) PutUser(ctx context.Context, r *pb.PutUserRequest) (*pb.PutUserResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.PutUserResponse{Result: res}, err
}

func (l *lockService) RemoveUser(ctx context.Context, r *pb.RemoveUserRequest) (*pb.RemoveUserResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.RemoveUserResponse{Result: res}, err
}

func (l *lockService) Users(ctx context.Context, _ *pb.UsersRequest) (*pb.UsersResponse, error) {
	out := &pb.UsersResponse{}
	err := l.node.Read(ctx, func(r state.Reader, index uint64) {
		out.Read = presentInfo(false, index)
		for _, u := range state.Users(r) {
			out.Users = append(out.Users, wire.UserToPB(&u))
		}
	})
	return out, err
}

// Await answers when the ticket has ended, or at three quarters of the call's time with what the cluster knows
// then. A node that cannot ask the others returns an error: the caller's request may have its lock already.
func (l *lockService) Await(ctx context.Context, r *pb.AwaitRequest) (*pb.AwaitResponse, error) {
	ns := wire.NamespaceOf(r.GetNamespace())
	if r.GetTicket() == 0 {
		return nil, fmt.Errorf("%w: a ticket's number is above 0", lockcluster.ErrInvalid)
	}
	ctx, cancel := l.server.untilStop(ctx)
	defer cancel()
	if !r.GetNow() {
		at, _ := ctx.Deadline() // every call has one
		limited, cancel := context.WithTimeout(ctx, time.Until(at)*3/4)
		defer cancel()
		res, err := l.node.Await(limited, ns, r.GetTicket(), r.GetIndex())
		switch {
		case err == nil && res.Status != lockcluster.StatusGranted:
			return &pb.AwaitResponse{Result: wire.ResultToPB(&res, nil)}, nil
		case err == nil: // a node that was behind may learn of a grant when another has the lock
		case limited.Err() == nil:
			return nil, err
		}
	}
	if err := l.node.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	out := &pb.AwaitResponse{}
	l.node.StaleRead(func(s state.Reader, _ uint64) {
		res, t := tickets.Look(s, ns, r.GetTicket())
		if t != nil && r.GetWithPosition() {
			t.Position = state.Position(s, ns, t.Number)
		}
		out.Result, out.Ticket = wire.ResultToPB(&res, nil), wire.TicketToPB(t)
	})
	return out, nil
}

const (
	queueShown = 100   // tickets of a queue, unless the caller asks for another number
	queuesMax  = 1_000 // queues in one answer
)

func (l *lockService) Queues(ctx context.Context, r *pb.QueuesRequest) (*pb.QueuesResponse, error) {
	ns := wire.NamespaceOf(r.GetNamespace())
	if err := lockcluster.ValidateNamespace(ns); err != nil {
		return nil, err
	}
	limit := int(min(cmp.Or(r.GetLimit(), queueShown), lockcluster.QueueLengthMax))
	view, info, err := l.view(ctx, false)
	if err != nil {
		return nil, err
	}
	out := &pb.QueuesResponse{Read: info}
	out.Next = eachQueue(view, ns, r.GetText(), r.GetAfter(), limit, func(text string, holder *lockcluster.Lock, waiting int, tickets []lockcluster.Ticket) {
		q := &pb.Queue{Text: text, Holder: wire.LockToPB(holder, nil), Waiting: uint32(waiting)} // at most QueueLengthMax
		for i := range tickets {
			q.Tickets = append(q.Tickets, wire.TicketToPB(&tickets[i]))
		}
		out.Queues = append(out.Queues, q)
	})
	return out, nil
}

// eachQueue calls f with the queues of a namespace after that key text, or only with that of the lock with the key text
// only, whose last slash may be missing. tickets are the first limit of a queue. If there are more than queuesMax it returns the key text after which to go on.
func eachQueue(r state.Reader, ns, only, after string, limit int, f func(text string, holder *lockcluster.Lock, waiting int, tickets []lockcluster.Ticket)) (next string) {
	from := only
	if only == "" && after != "" {
		from = after + "\x00"
	}
	n, last := 0, ""
	state.Queues(r, ns, from, func(text string, waiting int) bool {
		if only != "" && text != only && text != only+"/" {
			return text < only+"/"
		}
		if n == queuesMax {
			next = last
			return false
		}
		f(text, cmp.Or(state.GetLock(r, ns, text), state.GetKept(r, ns, text)), waiting, state.Queue(r, ns, text, limit))
		n, last = n+1, text
		return true
	})
	return next
}

func (l *lockService) Maintenances(ctx context.Context, r *pb.MaintenancesRequest) (*pb.MaintenancesResponse, error) {
	ns := wire.NamespaceOf(r.GetNamespace())
	if err := lockcluster.ValidateNamespace(ns); err != nil {
		return nil, err
	}
	out := &pb.MaintenancesResponse{}
	err := l.node.Read(ctx, func(r state.Reader, _ uint64) {
		state.Maintenances(r, ns, func(m *lockcluster.Maintenance) bool {
			out.Maintenances = append(out.Maintenances, wire.MaintenanceToPB(m))
			return true
		})
	})
	return out, err
}

var errNoEvents = fmt.Errorf("%w: feature disabled: %s: turn it on with \"lockcluster cluster feature enable %[2]s\"",
	lockcluster.ErrRefused, lockcluster.FeatureEvents)

// noEventsOf returns an error if a legacy system decides about all locks of a namespace: it reports nothing.
func noEventsOf(r state.Reader, ns string) error {
	if m := state.GetMigration(r); ns == "" || m.Decides(ns) != lockcluster.SystemLegacy {
		return nil
	}
	return fmt.Errorf("%w: the legacy system decides about namespace %s, and there are no events of what it does: go on when the enhanced system decides again", lockcluster.ErrRefused, ns)
}

// eventsTogether is how many events a node looks at for one message: writes wait meanwhile.
const eventsTogether = 500

// Events follows the events in this node's own state: they are decided, and come in order.
func (l *lockService) Events(r *pb.EventsRequest, stream grpc.ServerStreamingServer[pb.EventsResponse]) error {
	ctx, cancel := l.server.whileCurrent(stream.Context())
	defer cancel()
	after, err := l.eventsFrom(ctx, r)
	if err != nil {
		return err
	}
	if r.GetAfter() == 0 {
		if err := stream.Send(&pb.EventsResponse{Index: after}); err != nil {
			return err
		}
	}
	for r.After = after; ; {
		out, err := l.nextEvents(ctx, r)
		var compacted *lockcluster.CompactedError
		if errors.As(err, &compacted) {
			return stream.Send(&pb.EventsResponse{Index: compacted.Index, Compacted: true})
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		if err := stream.Send(out); err != nil {
			return err
		}
	}
}

// nextEvents waits for events that r asks for, and moves r behind them. It also returns, with none, when many
// others have passed: a caller that came back with an old index would be told that it has missed events.
func (l *lockService) nextEvents(ctx context.Context, r *pb.EventsRequest) (*pb.EventsResponse, error) {
	for passed := 0; ; {
		if err := l.awaitEvents(ctx, r.GetAfter(), r.GetNamespace()); err != nil {
			return nil, err
		}
		out, seen, err := l.eventsAfter(r)
		if err != nil {
			return nil, err
		}
		r.After = out.GetIndex()
		if passed += seen; len(out.GetEvents()) > 0 || passed >= eventsTogether {
			return out, nil
		}
	}
}

// awaitEvents returns when there is an entry after an index, or at once with the error of [noEventsOf] if there
// is none yet.
func (l *lockService) awaitEvents(ctx context.Context, after uint64, ns string) error {
	for next := after + 1; ; next++ { // entries that change the members are not in the state
		var refusal error
		there := false
		l.node.StaleRead(func(s state.Reader, index uint64) {
			if there = index > after; !there {
				refusal = noEventsOf(s, ns)
			}
		})
		if there || refusal != nil {
			return refusal
		}
		if err := l.node.AwaitIndex(ctx, next); err != nil {
			return err
		}
	}
}

// eventsFrom returns the index after which a caller begins: 0 in its request means from now on, so that what was
// answered before the call is not in it.
func (l *lockService) eventsFrom(ctx context.Context, in *pb.EventsRequest) (uint64, error) {
	on, now, after := false, uint64(0), in.GetAfter()
	var refusal error
	if err := l.server.awaitCurrent(ctx); err != nil {
		return 0, err
	}
	l.node.StaleRead(func(r state.Reader, index uint64) {
		on, now, refusal = state.FeatureOn(r, lockcluster.FeatureEvents), index, noEventsOf(r, in.GetNamespace())
	})
	switch {
	case refusal != nil && after == 0:
		return 0, refusal
	case !on:
		return 0, errNoEvents
	case after > now:
		return 0, errAhead(now, after)
	}
	return cmp.Or(after, now), nil
}

// errAhead is for a caller who goes on after an index that the log has not reached.
func errAhead(now, after uint64) error {
	return fmt.Errorf("%w: the cluster stands at index %d, so nothing has happened after %d: is that an index of another cluster?", lockcluster.ErrInvalid, now, after)
}

// eventsAfter returns those of the next events that r asks for, with the index up to which that is all, and the number
// of events that it has looked at.
func (l *lockService) eventsAfter(r *pb.EventsRequest) (out *pb.EventsResponse, seen int, err error) {
	out = &pb.EventsResponse{Index: r.GetAfter()}
	l.node.StaleRead(func(s state.Reader, index uint64) {
		all := true
		err = state.Events(s, r.GetAfter(), func(e lockcluster.Event) bool {
			if seen >= eventsTogether && e.Index != out.GetIndex() {
				all = false // between two entries: a caller goes on after an index
				return false
			}
			seen++
			out.Index = e.Index
			if (r.GetNamespace() == "" || e.Namespace == r.GetNamespace()) && (r.GetText() == "" || e.Text == r.GetText() || e.Text == r.GetText()+"/") {
				out.Events = append(out.Events, wire.EventToPB(&e))
			}
			return true
		})
		if all {
			out.Index = max(out.Index, index)
		}
		if err == nil && !state.FeatureOn(s, lockcluster.FeatureEvents) {
			err = errNoEvents
		}
	})
	return out, seen, err
}
