package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// retryPauseMax bounds the pause between two attempts while the leader is
// known but does not answer; a change of leader ends the pause at once.
const retryPauseMax = 100 * time.Millisecond

// Do has req decided and returns its result, from any node. It tries again, under the
// same request id, when the leader changes, until ctx ends;
// a ctx without a deadline gets [Config.RequestTimeout]. If id is zero the node
// gives the request an id of its own.
//
// The errors: [lockcluster.ErrInvalid], [lockcluster.ErrOverloaded],
// [lockcluster.ErrNoSpace], [lockcluster.ErrNoLeader] and [lockcluster.ErrClosed] mean that nothing was
// proposed. [lockcluster.ErrOutcomeUnknown] means that it may or may not be
// applied. Ending ctx does not cancel a request that was proposed. The value of a lock
// that was granted is the one in req.
func (n *Node) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := n.enter(); err != nil {
		return lockcluster.Result{}, err
	}
	defer n.leave()
	req, err := n.supported(ctx, req)
	if err != nil {
		return lockcluster.Result{}, err
	}
	if err := command.Validate(req); err != nil {
		return lockcluster.Result{}, err
	}
	if id.IsZero() {
		id = n.ids.Begin()
		defer n.ids.End(id.Sequence, false) // it is not tried again after this
	}
	data, err := encodeCommand(id, req)
	if err != nil {
		return lockcluster.Result{}, err
	}
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	if o := lockcluster.OriginOf(ctx); o != nil {
		takes := command.LevelOf(req) >= command.LevelUsers // then it is proposed only when the leader knows that all are
		if !takes {
			if takes, err = n.TakesOrigins(ctx); err != nil {
				return lockcluster.Result{}, err
			}
		}
		if takes {
			data = command.WithOrigin(data, o)
		}
	}
	res, err := n.propose(ctx, data, req)
	if err != nil {
		return lockcluster.Result{}, err
	}
	return command.Answer(req, res)
}

// supported drops the options of req while a node of an earlier version is a member, so that
// releases and waits work during a rolling upgrade. A freeze is refused then, because it must not be weakened.
func (n *Node) supported(ctx context.Context, req lockcluster.Request) (lockcluster.Request, error) {
	plain, hasOptions := command.WithoutOptions(req)
	m, _ := req.(lockcluster.SetMaintenance)
	if !hasOptions && !m.Freeze || n.Level() >= command.LevelReplicas {
		return req, nil
	}
	if err := n.current(ctx); err != nil { // this node may not have heard of the others yet
		return nil, err
	}
	if n.Level() >= command.LevelReplicas {
		return req, nil
	}
	if m.Freeze {
		return nil, fmt.Errorf("%w: no freeze was begun: a node of the cluster runs an earlier version, or has not reported its version: upgrade all nodes", lockcluster.ErrRefused)
	}
	return plain, nil
}

func encodeCommand(id lockcluster.RequestID, req lockcluster.Request) ([]byte, error) {
	data, err := command.EncodeCommand(id, req)
	if err != nil {
		return nil, err
	}
	if len(data) > commandBytesMax {
		return nil, fmt.Errorf("%w: the request has %d bytes, at most %d are allowed: split it", lockcluster.ErrInvalid, len(data), commandBytesMax)
	}
	return data, nil
}

// deadline gives ctx the default deadline if it has none.
func (n *Node) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, n.cfg.RequestTimeout)
}

// propose tries until req, encoded as data, is decided or ctx ends.
func (n *Node) propose(ctx context.Context, data []byte, req lockcluster.Request) (lockcluster.Result, error) {
	unknown, postponed := false, false
	for attempt := 0; ; attempt++ {
		leader := n.lead.current()
		o := n.attempt(ctx, leader, data, req)
		switch o.status {
		case statusDecided:
			if postponed = state.Postponed(&o.result); !postponed {
				return o.result, nil
			}
			o.reason = o.result.Text
		case statusInvalid:
			return lockcluster.Result{}, fmt.Errorf("%w: %s", lockcluster.ErrInvalid, o.reason)
		case statusNoSpace:
			if !unknown {
				return lockcluster.Result{}, fmt.Errorf("%w: %s", lockcluster.ErrNoSpace, o.reason)
			}
		case statusOverloaded:
			if !unknown {
				return lockcluster.Result{}, fmt.Errorf("%w: %s", lockcluster.ErrOverloaded, o.reason)
			}
		case statusUnknown:
			unknown = true
		}
		if err := n.pause(ctx, leader, attempt); err != nil {
			cause := lockcluster.ErrNoLeader
			switch {
			case unknown:
				cause = lockcluster.ErrOutcomeUnknown
			case errors.Is(err, lockcluster.ErrClosed):
				return lockcluster.Result{}, lockcluster.ErrClosed
			case postponed:
				cause = lockcluster.ErrOverloaded
			}
			return lockcluster.Result{}, fmt.Errorf("%w: %s: %w", cause, o.reason, err)
		}
	}
}

// attempt has the command proposed once, here or by the leader.
func (n *Node) attempt(ctx context.Context, leader leaderInfo, data []byte, req lockcluster.Request) outcome {
	p := newProposalFor(ctx, data, req)
	var err error
	switch {
	case leader.Self:
		if o, refused := n.refusal(req); refused {
			return o
		}
		if k, ok := req.(lockcluster.KeepAlive); ok && n.confirmedLeader(ctx) && n.keptAlive(k) {
			return n.applied()
		}
		err = n.batcher.submit(p)
	case leader.GRPCAddr != "":
		// A leader of an earlier version would propose a request for an agent namespace, which only upgraded nodes apply.
		if command.LevelOf(req) >= command.LevelReplicas && n.Level() < command.LevelReplicas {
			return outcome{status: statusNotProposed, reason: reasonEarlierVersion}
		}
		err = n.forwarder.submit(p)
	default:
		return outcome{status: statusNotProposed, reason: "no leader is known"}
	}
	switch {
	case errors.Is(err, lockcluster.ErrClosed):
		return outcome{status: statusNotProposed, reason: err.Error()}
	case err != nil:
		return outcome{status: statusOverloaded, reason: "the queue is full or frozen"}
	}
	return p.await(ctx)
}

// pause waits until another attempt makes sense. leader is the leader before the failed
// attempt.
func (n *Node) pause(ctx context.Context, leader leaderInfo, attempt int) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case n.ctx.Err() != nil:
		return lockcluster.ErrClosed
	case leader.Ctx.Err() != nil && n.lead.current().ID != "":
		return nil // it has changed already
	}
	timer := time.NewTimer(min(retryPauseMax, time.Millisecond<<min(attempt+2, 10)))
	defer timer.Stop()
	select {
	case <-leader.Changed:
	case <-timer.C:
	case <-ctx.Done():
	case <-n.ctx.Done():
		return lockcluster.ErrClosed
	}
	return ctx.Err() // it may have ended together with the pause
}

// ServePropose answers [Peers.Propose]: it proposes the commands if this node
// leads, and never forwards them again.
func (n *Node) ServePropose(ctx context.Context, batch [][]byte) ([][]byte, error) {
	if err := n.enter(); err != nil {
		return refuseAll(batch, err), nil
	}
	defer n.leave()
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	if !n.lead.current().Self {
		return refuseAll(batch, n.lead.notLeader()), nil
	}
	answers := make([][]byte, len(batch))
	confirmed := sync.OnceValue(func() bool { return n.confirmedLeader(ctx) })
	proposals := make([]*proposal, 0, len(batch))
	where := make([]int, 0, len(batch))
	queued := 0
	for i, data := range batch {
		req, err := checkForwarded(data)
		if err != nil {
			answers[i] = outcome{status: statusInvalid, reason: err.Error()}.encode()
			continue
		}
		if o, refused := n.refusal(req); refused {
			answers[i] = o.encode()
			continue
		}
		if k, ok := req.(lockcluster.KeepAlive); ok && confirmed() && n.keptAlive(k) {
			answers[i] = n.applied().encode()
			continue
		}
		proposals = append(proposals, newProposalFor(ctx, data, req))
		where = append(where, i)
	}
	for from, p := range proposals { // in the order in which they came
		if to := from + 1; to == len(proposals) || proposals[to].urgent != p.urgent {
			n.submitServed(proposals[queued:to])
			queued = to
		}
	}
	for i, p := range proposals {
		answers[where[i]] = p.await(ctx).encode()
	}
	return answers, nil
}

// submitServed queues proposals of another node, or has them fail.
func (n *Node) submitServed(proposals []*proposal) {
	err := n.batcher.submit(proposals...)
	if err == nil {
		return
	}
	o := outcome{status: statusOverloaded, reason: err.Error()}
	if errors.Is(err, lockcluster.ErrClosed) {
		o.status = statusNotProposed
	}
	for _, p := range proposals {
		p.finish(o)
	}
}

// keptAlive counts a session in full on this leader, without an entry of the log: there may be
// 100,000 sessions, each with a sign every few seconds. It reports false if the state must decide.
func (n *Node) keptAlive(k lockcluster.KeepAlive) bool {
	alone := false
	n.StaleRead(func(r state.Reader, _ uint64) { alone = state.DecidesAlone(r) })
	return alone && n.expiry.Extend(k.Namespace, lockcluster.RecordSession, k.Session)
}

// confirmedLeader reports whether a majority has confirmed, since it was called, that this node leads.
func (n *Node) confirmedLeader(ctx context.Context) bool {
	_, err := n.keepAlives.Join(ctx)
	return err == nil
}

// keepAlivePause is how long keep-alives wait for others to share a confirmation with: each
// confirmation is a message to other nodes.
const keepAlivePause = 20 * time.Millisecond

func (n *Node) confirmLeaderSoon(ctx context.Context) (uint64, error) {
	select {
	case <-time.After(keepAlivePause):
		return n.leaderReads.Join(ctx)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (n *Node) applied() outcome {
	index, _ := n.machine.position()
	return outcome{status: statusDecided, result: lockcluster.Result{Status: lockcluster.StatusApplied, Index: index}}
}

func refuseAll(batch [][]byte, err error) [][]byte {
	refusal := outcome{status: statusNotProposed, reason: err.Error()}.encode()
	answers := make([][]byte, len(batch))
	for i := range answers {
		answers[i] = refusal
	}
	return answers
}

// checkForwarded rejects an unreadable command, which would stop every node if it were in
// the log. It returns the request.
func checkForwarded(data []byte) (lockcluster.Request, error) {
	if len(data) > commandBytesMax {
		return nil, fmt.Errorf("the command has %d bytes, at most %d are allowed", len(data), commandBytesMax)
	}
	c, err := command.DecodeCommand(data)
	if err != nil {
		return nil, err
	}
	if command.TypeOf(c.Request).LeaderOnly {
		return nil, fmt.Errorf("%T is for the leader itself to propose", c.Request)
	}
	return c.Request, nil
}
