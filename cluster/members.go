package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const (
	promoteTick   = time.Second // between looks at non-voters
	promoteLagMax = 128         // log entries a caught-up node may be behind
	promoteStable = 3           // looks in a row that must find it so
	reachableAge  = 2 * time.Second
	answerPause   = 10 * time.Millisecond // between looks at the answers
	catchUpMax    = 3 * time.Second       // that a transfer of leadership waits for the next leader
	memberTimeout = 5 * time.Second       // to have a membership entry appended
)

// ErrMembership marks a refused change of the members or of their leader.
var ErrMembership = errors.New("refused")

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrMembership}, args...)...)
}

// lockMembers waits until no other change of the members, transfer of leadership or restore is under way; unlock must follow.
func (n *Node) lockMembers(ctx context.Context) (unlock func(), err error) {
	unlock = func() { <-n.memberTurn }
	select {
	case n.memberTurn <- struct{}{}: // whether or not the context has ended: no other change is to blame then
		return unlock, nil
	default:
	}
	select {
	case n.memberTurn <- struct{}{}:
		return unlock, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: another change of the members, or a restore, is under way: %w", lockcluster.ErrOverloaded, ctx.Err())
	}
}

// AddNode adds a node as a non-voter; it is promoted automatically when it has
// caught up. Only the leader can: others return a [lockcluster.NotLeaderError].
// A node id is used once for all time, and an address by one node at a time. The id of a
// member changes its address: the node has to run there already.
func (n *Node) AddNode(ctx context.Context, m Member) error { return n.addNode(ctx, m, false) }

// addNode is AddNode. A node that joins has no data, so it cannot be a member that moved.
func (n *Node) addNode(ctx context.Context, m Member, joins bool) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	if err := CheckNodeID(m.ID); err != nil {
		return refuse("%v", err)
	}
	if err := CheckAddress(m.RaftAddr); err != nil {
		return refuse("%v", err)
	}
	unlock, err := n.lockMembers(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if !n.IsLeader() { // one that has not applied the whole log yet does not know all nodes
		return n.lead.notLeader()
	}
	var known raft.Server
	for _, s := range n.servers() {
		switch {
		case joins && string(s.ID) == m.ID && string(s.Address) == m.RaftAddr:
			return nil // the answer to its join was lost, or its data directory
		case string(s.ID) == m.ID && (joins || string(s.Address) == m.RaftAddr):
			return refuse("node id %s is a member already, at %s; a node that lost its disk rejoins at that address, and needs a new id at any other", m.ID, s.Address)
		case string(s.ID) == m.ID:
			known = s
		case string(s.Address) == m.RaftAddr:
			return refuse("address %s belongs to node %s: remove that node first", m.RaftAddr, s.ID)
		}
	}
	action := fmt.Sprintf("%s at %s", m.ID, m.RaftAddr)
	if known.ID != "" {
		if err := n.NoteAction(ctx, "move-member", action); err != nil {
			return err
		}
		return n.changeAddress(ctx, known, m.RaftAddr)
	}
	if _, used := n.lead.node(m.ID); used {
		return refuse("node id %s was used before; take a new id and another data directory", m.ID)
	}
	if state.HasUser(n.machine.fsm.Store().View(), m.ID) {
		return refuse("%s is the name of a user, and the audit log tells them apart by name; take a new id", m.ID)
	}
	if err := n.NoteAction(ctx, "add-member", action); err != nil {
		return err
	}
	_, prev := n.machine.position()
	n.logger.Info("adding node", "node", m.ID, "address", m.RaftAddr)
	return n.memberError(n.raft.AddNonvoter(raft.ServerID(m.ID), raft.ServerAddress(m.RaftAddr), prev, memberTimeout))
}

// RemoveNode removes a node for good; its id cannot come back. The last voter
// cannot be removed, nor one without which the rest has no reachable majority, nor the
// one that has the legacy system while that decides about locks.
// A leader that is to remove itself transfers its leadership and returns a
// [lockcluster.NotLeaderError]: retry with the new leader.
func (n *Node) RemoveNode(ctx context.Context, id string) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	unlock, err := n.lockMembers(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if !n.IsLeader() {
		return n.lead.notLeader()
	}
	n.awaitAnswers(ctx, n.servers()...)
	target, voters, reachable := raft.Server{}, 0, 0
	for _, s := range n.servers() {
		if string(s.ID) == id {
			target = s
			continue
		}
		if s.Suffrage == raft.Voter {
			voters++
			if n.isReachable(s.ID) {
				reachable++
			}
		}
	}
	switch {
	case target.ID == "":
		return n.refuseUnknown(id)
	case voters == 0 && target.Suffrage == raft.Voter:
		return refuse("node %s is the last voter; add another node before it goes", id)
	case target.Suffrage == raft.Voter && reachable < voters/2+1:
		return refuse("without node %s only %d of %d voters can be reached, which is no majority; start the others again first", id, reachable, voters)
	case n.refuseHost(id) != nil:
		return n.refuseHost(id)
	case id == n.cfg.NodeID:
		if err := n.transfer(ctx, ""); err != nil {
			return fmt.Errorf("hand over before leaving: %w", err)
		}
		return n.lead.notLeader()
	}
	if err := n.NoteAction(ctx, "remove-member", id); err != nil {
		return err
	}
	n.warnIfEven(voters)
	if _, registered := n.lead.node(id); !registered {
		// It has never registered. Note the id, so that it is not used again.
		if o := n.proposeHere(ctx, lockcluster.RegisterNode{NodeID: id, RaftAddr: string(target.Address), FeatureLevel: command.LevelMax}); o.status != statusDecided {
			return fmt.Errorf("%w: note the id of the node: %s", lockcluster.ErrNoLeader, o.reason)
		}
	}
	if err := n.refuseHost(id); err != nil { // somebody has switched meanwhile
		return err
	}
	_, prev := n.machine.position()
	n.logger.Info("removing node", "node", id)
	return n.memberError(n.raft.RemoveServer(target.ID, prev, memberTimeout))
}

// TransferLeader transfers leadership to the voter with that id, or to the one with the
// most complete log if id is empty. Only the leader can.
func (n *Node) TransferLeader(ctx context.Context, id string) error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	unlock, err := n.lockMembers(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if !n.lead.current().Self {
		return n.lead.notLeader()
	}
	return n.transfer(ctx, id)
}

// transfer transfers leadership; the caller holds memberTurn.
func (n *Node) transfer(ctx context.Context, id string) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	target, others := raft.Server{}, 0
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter && string(s.ID) != n.cfg.NodeID {
			others++
		}
		if string(s.ID) == id {
			target = s
		}
	}
	switch {
	case id == n.cfg.NodeID:
		return nil // it leads
	case id != "" && target.ID == "":
		return n.refuseUnknown(id)
	case id != "" && target.Suffrage != raft.Voter:
		return refuse("node %s is not a voter yet; it becomes one when it has caught up", id)
	case others == 0:
		return refuse("there is no other voter; add a node first")
	case id != "":
		if n.awaitAnswers(ctx, target); !n.isReachable(target.ID) {
			return refuse("node %s cannot be reached; start it again, or name another one", id)
		}
	}
	if id != "" && !n.awaitCaughtUp(ctx, target) {
		return refuse("node %s has not caught up yet; try again in some seconds, or name another one", id)
	}
	if err := n.NoteAction(ctx, "transfer-leader", id); err != nil {
		return err
	}
	n.batcher.transferStarts()
	var future raft.Future
	if id == "" {
		future = n.raft.LeadershipTransfer()
	} else {
		future = n.raft.LeadershipTransferToServer(target.ID, target.Address)
	}
	done := make(chan error, 1)
	// Not one of the node's goroutines: when raft shuts down it drops a transfer
	// that it has not started, and its future never ends.
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("transfer leadership: %w", err)
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("transfer leadership: %w", ctx.Err())
	}
}

// NoteAction has the audit logs of all nodes record what the sender of ctx is about to do, if that is no log entry of its
// own. What a node does by itself has no sender, and no record. The action must not begin if it fails; the errors are
// those of [Node.Do].
func (n *Node) NoteAction(ctx context.Context, name, target string) error {
	if lockcluster.OriginOf(ctx) == nil {
		return nil
	}
	if takes, err := n.TakesOrigins(ctx); err != nil || !takes {
		return err
	}
	if _, err := n.Do(ctx, lockcluster.RequestID{}, lockcluster.AdminAction{Name: name, Target: target}); err != nil {
		return fmt.Errorf("record in the audit log: %w", err)
	}
	return nil
}

// refuseHost refuses to remove a node that has the legacy system while that decides about locks.
func (n *Node) refuseHost(id string) error {
	m := state.GetMigration(n.machine.fsm.Store().View())
	if m.LegacyHost != id || m.Decides(m.Namespace) == lockcluster.SystemEnhanced {
		return nil
	}
	return refuse("node %s has the legacy system, which decides about locks: without it nobody can take one; first let the other system decide: "+
		"lockcluster cluster switch enhanced; or, if the node is lost, put a copy of its file on another one, start that with --legacy-boltdb, "+
		"and accept the copy: lockcluster cluster mode, with the present mode and --authority legacy", id)
}

// refuseUnknown refuses a change of a node that is no member, and names the members: a
// mistyped id is seen at once.
func (n *Node) refuseUnknown(id string) error {
	var ids []string
	for _, s := range n.servers() {
		ids = append(ids, string(s.ID))
	}
	return refuse("there is no node %s; the members are %s", id, strings.Join(ids, ", "))
}

func (n *Node) servers() []raft.Server { return n.raft.GetConfiguration().Configuration().Servers }

// awaitAnswers waits until the voters among servers have answered this leader, for an
// election timeout: it may have been elected just now.
func (n *Node) awaitAnswers(ctx context.Context, servers ...raft.Server) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	silent := func(s raft.Server) bool { return s.Suffrage == raft.Voter && !n.isReachable(s.ID) }
	for slices.ContainsFunc(servers, silent) {
		select {
		case <-time.After(answerPause):
		case <-ctx.Done():
			return
		}
	}
}

// awaitCaughtUp waits a little until a node has all that this leader has now. If raft transfers the leadership to one that
// raft leaves alone for a while, because it was away, the leader can stop for good (hashicorp/raft#696). A node that cannot
// be asked may be the only one that others can reach.
func (n *Node) awaitCaughtUp(ctx context.Context, server raft.Server) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpMax)
	defer cancel()
	begun := time.Now()
	for term, last := n.raft.CurrentTerm(), n.raft.LastIndex(); ; {
		node, _ := n.lead.node(string(server.ID))
		s, err := n.askStatus(ctx, node.GRPCAddr)
		if err == nil && s.LastTerm >= term && s.LastIndex >= last || err != nil && time.Since(begun) > n.cfg.ElectionTimeout {
			return true
		}
		select {
		case <-time.After(answerPause):
		case <-ctx.Done():
			return false
		}
	}
}

// isReachable reports whether a node has answered this leader lately.
func (n *Node) isReachable(id raft.ServerID) bool {
	return id == raft.ServerID(n.cfg.NodeID) || time.Since(n.trans.LastAck(id)) < reachableAge
}

func (n *Node) memberError(f raft.IndexFuture) error {
	err := f.Error()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return n.lead.notLeader()
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("%w: %w", lockcluster.ErrOutcomeUnknown, err)
	}
	return refuse("%v", err)
}

// promoteNonVoters promotes nodes that have caught up and keep up to voters, one at a
// time. It runs on the leader.
func (n *Node) promoteNonVoters(ctx context.Context) {
	tick := time.NewTicker(promoteTick)
	defer tick.Stop()
	good := map[raft.ServerID]int{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, s := range n.servers() {
			if s.Suffrage == raft.Voter {
				delete(good, s.ID)
				continue
			}
			if !n.keepsUp(ctx, s) {
				good[s.ID] = 0
				continue
			}
			if good[s.ID]++; good[s.ID] >= promoteStable {
				n.promote(ctx, s.ID)
				break
			}
		}
	}
}

func (n *Node) keepsUp(ctx context.Context, s raft.Server) bool {
	node, ok := n.lead.node(string(s.ID))
	if !ok {
		return false
	}
	commit := n.raft.CommitIndex()
	status, err := n.askStatus(ctx, node.GRPCAddr)
	return err == nil && status.ID == string(s.ID) && status.AppliedIndex+promoteLagMax >= commit
}

func (n *Node) promote(ctx context.Context, id raft.ServerID) {
	unlock, err := n.lockMembers(ctx)
	if err != nil {
		return
	}
	defer unlock()
	servers := n.servers()
	at := slices.IndexFunc(servers, func(s raft.Server) bool { return s.ID == id })
	if at < 0 || servers[at].Suffrage == raft.Voter {
		return // raft would add a node again that was removed meanwhile
	}
	s := servers[at]
	_, prev := n.machine.position()
	promotion := n.raft.AddVoter(s.ID, s.Address, prev, memberTimeout)
	// Raft ignores the node's answer to this entry if it arrives before raft counts the node as a voter. Where that answer
	// is needed for a majority, only a later entry commits the promotion. Not a barrier: reads would wait for it in vain.
	n.proposeHere(ctx, n.registration()) // if it fails, so does the promotion, or other entries are under way
	if err := promotion.Error(); err != nil {
		n.logger.Warn("node was not made a voter", "node", s.ID, "err", err)
		return
	}
	voters := 0
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	n.logger.Info("node is a voter now", "node", s.ID, "voters", voters)
	n.warnIfEven(voters)
}

func (n *Node) warnIfEven(voters int) {
	if voters%2 == 0 {
		n.logger.Warn("an even number of voters survives no more failures than one less", "voters", voters)
	}
}

// askStatus returns the status of another node.
func (n *Node) askStatus(ctx context.Context, addr string) (NodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	b, err := n.peers.NodeStatus(ctx, addr)
	if err != nil {
		return NodeStatus{}, err
	}
	var s NodeStatus
	if err := json.Unmarshal(b, &s); err != nil {
		return NodeStatus{}, fmt.Errorf("read node status: %w", err)
	}
	return s, nil
}

// ClusterID returns the identity of the cluster that this node belongs to,
// empty while a joining node was not added. It is safe for concurrent use.
func (n *Node) ClusterID() string { return n.disk.ClusterID() }
