package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// View returns a picture of the state that contains every request answered
// before the call, on any node. A ctx without a deadline gets
// [Config.RequestTimeout]. The error wraps [lockcluster.ErrNoLeader] or
// [lockcluster.ErrClosed].
func (n *Node) View(ctx context.Context) (*state.View, error) {
	if err := n.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	return n.machine.fsm.Store().View(), nil
}

// Read is [Node.View] for short reads: f gets the present state and its log
// index. Writes wait while f runs, so it must not block. It saves the copies
// that a view causes.
func (n *Node) Read(ctx context.Context, f func(r state.Reader, index uint64)) error {
	if err := n.AwaitCurrent(ctx); err != nil {
		return err
	}
	n.machine.fsm.Store().Read(f)
	return nil
}

// StaleView returns this node's state as it is, without asking other nodes, and how
// long ago it had contact with a leader, or was one: later changes may be missing.
func (n *Node) StaleView() (*state.View, time.Duration) {
	view := n.machine.fsm.Store().View()
	if n.raft.State() == raft.Leader && n.lead.readyTerm() != 0 {
		return view, 0
	}
	last := n.raft.LastContact()
	if last.IsZero() {
		last = n.started
	}
	return view, max(0, time.Since(last))
}

// AwaitCurrent returns when this node's own state, see [Node.StaleRead], contains every request answered before the
// call. Its errors are those of [Node.View].
func (n *Node) AwaitCurrent(ctx context.Context) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	return n.current(ctx)
}

// current returns when this node has everything that was answered before the call. Each attempt takes a new read index.
func (n *Node) current(ctx context.Context) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	for attempt := 0; ; attempt++ {
		leader := n.lead.current()
		reads := n.followerReads
		if leader.Self {
			reads = n.leaderReads
		}
		index, err := reads.Join(ctx)
		if err == nil {
			err = n.machine.wait(ctx, index)
		}
		if err == nil {
			n.disk.CaughtUp()
			return nil
		}
		if perr := n.pause(ctx, leader, attempt); perr != nil {
			if errors.Is(perr, lockcluster.ErrClosed) {
				return perr
			}
			return fmt.Errorf("%w: read: %w", lockcluster.ErrNoLeader, errors.Join(err, perr))
		}
	}
}

// catchUp makes the node ready once it has everything that was answered before it started. It learns how far the log
// goes from the leader only.
func (n *Node) catchUp() {
	for n.ctx.Err() == nil {
		if n.current(n.ctx) == nil {
			n.caughtUp.Store(true)
			return
		}
	}
}

// ServeReadIndex answers [Peers.ReadIndex]: up to where node from must have
// applied the log to read linearizably. Only the leader can.
func (n *Node) ServeReadIndex(ctx context.Context, from string) (uint64, error) {
	if err := n.enter(); err != nil {
		return 0, err
	}
	defer n.leave()
	if !n.lead.current().Self {
		return 0, n.lead.notLeader()
	}
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	index, err := n.leaderReads.Join(ctx)
	if err != nil {
		return 0, err
	}
	n.propagateCommit(raft.ServerID(from), index)
	if n.trans.CatchesUp(raft.ServerID(from), n.lead.readyTerm()) {
		// It votes after this read, and raft still counts what it acknowledged before it lost its data.
		index = max(index, n.raft.LastIndex())
	}
	return index, nil
}

// askLeader is a round on a follower.
func (n *Node) askLeader(ctx context.Context) (uint64, error) {
	leader := n.lead.current()
	if leader.Self || leader.GRPCAddr == "" {
		return 0, n.lead.notLeader()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(leader.Ctx, cancel)()
	return n.peers.ReadIndex(ctx, leader.GRPCAddr, n.cfg.NodeID)
}

// confirmLeader is a round on the leader: the commit index, taken before a
// majority of the voters has confirmed that this node still led afterwards
// (Raft dissertation, section 6.4).
func (n *Node) confirmLeader(ctx context.Context) (uint64, error) {
	term := n.raft.CurrentTerm()
	leader, err := n.awaitReady(ctx, term)
	if err != nil {
		return 0, err
	}
	index := n.raft.CommitIndex()
	voters, need := n.quorumBesideMe()
	if need > 0 {
		w := n.trans.Confirm(term, voters, need)
		defer n.trans.Drop(w)
		defer n.askVoters(term, voters, need)()
		select {
		case <-w.Done():
		case <-leader.Ctx.Done():
			return 0, n.lead.notLeader()
		case <-ctx.Done():
			return 0, fmt.Errorf("%w: no majority confirmed this leader: %w", lockcluster.ErrNoLeader, ctx.Err())
		}
	}
	if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != term {
		return 0, n.lead.notLeader()
	}
	return index, nil
}

const (
	// hedgeAfter is how long a round waits for the fastest voters before it asks all.
	hedgeAfter = 2 * time.Millisecond
	// pingsMax is how many heartbeats of rounds may be under way beside raft's own.
	pingsMax = 4
)

// ping is a heartbeat that the leader of term is to send.
type ping struct {
	to   raft.Server
	term uint64
}

// askVoters has heartbeats sent for a round, until stop is called: to as many voters as the
// round needs, and to all if that takes long (a hedged request; Dean and Barroso, "The Tail at
// Scale", 2013). Which answers count does not depend on it, see transport/acks.go.
func (n *Node) askVoters(term uint64, voters []raft.Server, need int) (stop func()) {
	askAll := func() { n.raft.VerifyLeader() } // makes raft send heartbeats now; its result is not used
	for _, v := range n.trans.TakeFastest(term, voters, need, hedgeAfter) {
		select {
		case n.pings <- ping{v, term}:
			need--
		default:
		}
	}
	if need > 0 {
		askAll()
		return func() {}
	}
	hedge := time.AfterFunc(hedgeAfter, askAll)
	return func() { hedge.Stop() }
}

// sendPings sends one ping after the other until the node closes. A new goroutine for each would
// have to grow its stack for raft's encoder while the readers wait.
func (n *Node) sendPings() {
	for {
		select {
		case p := <-n.pings:
			_ = n.trans.Ping(p.to, p.term) // the transport notes the answer
		case <-n.ctx.Done():
			return
		}
	}
}

// awaitReady waits until this node, as the leader of term, has applied an entry
// of its own term: only then its commit index covers all that is committed.
func (n *Node) awaitReady(ctx context.Context, term uint64) (leaderInfo, error) {
	for {
		leader := n.lead.current()
		switch {
		case !leader.Self || n.raft.CurrentTerm() != term:
			return leader, n.lead.notLeader()
		case n.lead.readyTerm() == term:
			return leader, nil
		}
		select {
		case <-leader.Changed:
		case <-ctx.Done():
			return leader, ctx.Err()
		}
	}
}

// quorumBesideMe returns the other voters and how many of them make a majority
// together with this node.
func (n *Node) quorumBesideMe() (others []raft.Server, need int) {
	voters, me := 0, 0
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == raft.ServerID(n.cfg.NodeID) {
			me = 1
		} else {
			others = append(others, s)
		}
	}
	return others, voters/2 + 1 - me
}

// commitTries is how often a follower that lacks the entry is sent the commit index, with
// pauses of 1, 2, 4 ... ms; after that raft's commit timer is sooner.
const commitTries = 5

// propagateCommit sends the commit index to a follower that waits for it, when raft has
// not done so yet.
func (n *Node) propagateCommit(to raft.ServerID, index uint64) {
	if n.trans.SentCommitIndex(to) >= index {
		return
	}
	var entry raft.Log
	if err := n.logs.GetLog(index, &entry); err != nil {
		return // compacted: raft will send it
	}
	term := n.raft.CurrentTerm()
	for _, s := range n.servers() {
		if s.ID == to && n.lead.readyTerm() == term {
			n.wg.Go(func() { n.sendCommitIndex(s, term, &entry) })
		}
	}
}

// sendCommitIndex sends it until the follower has accepted it.
func (n *Node) sendCommitIndex(to raft.Server, term uint64, entry *raft.Log) {
	for try := range commitTries {
		accepted, err := n.trans.SendCommitIndex(to, term, entry)
		if accepted || err != nil {
			return
		}
		select {
		case <-time.After(time.Millisecond << try):
		case <-n.ctx.Done():
			return
		}
		if n.trans.SentCommitIndex(to.ID) >= entry.Index {
			return
		}
	}
}

// StaleRead is [Node.Read] of this node's state as it is, without asking
// other nodes: requests that they have answered may be missing. f must not block.
func (n *Node) StaleRead(f func(r state.Reader, index uint64)) {
	n.machine.fsm.Store().Read(f)
}
