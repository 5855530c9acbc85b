package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// leadership holds the current leader, and wakes all who wait for a change. Raft updates
// it on its main goroutine, so it never lags behind raft.
type leadership struct {
	self raft.ServerID

	mu      sync.Mutex // guards what follows
	leader  leaderInfo
	cancel  context.CancelFunc
	ready   uint64 // term in which this node may serve as leader, see leader.go
	changed chan struct{}
	changes uint64
	nodes   map[string]lockcluster.RegisterNode
}

// leaderInfo is the leader at a moment.
type leaderInfo struct {
	ID       string // empty: none is known
	RaftAddr string
	GRPCAddr string // empty: it has not registered yet
	Self     bool
	// Ctx ends when the leader changes, or when it registers another address.
	Ctx context.Context
	// Changed is closed when anything above may have changed.
	Changed <-chan struct{}
}

func newLeadership(self string) *leadership {
	l := &leadership{self: raft.ServerID(self), changed: make(chan struct{}), nodes: map[string]lockcluster.RegisterNode{}}
	l.leader.Ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// observer returns the raft observer that feeds l. Its filter runs on raft's
// main goroutine and lets nothing through. stopped is called when raft shuts
// itself down.
func (l *leadership) observer(stopped func()) *raft.Observer {
	return raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch d := o.Data.(type) {
		case raft.LeaderObservation:
			l.setLeader(d.LeaderID, d.LeaderAddr)
		case raft.RaftState:
			if d == raft.Shutdown {
				stopped()
			}
		}
		return false
	})
}

func (l *leadership) setLeader(id raft.ServerID, addr raft.ServerAddress) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if string(id) == l.leader.ID && string(addr) == l.leader.RaftAddr {
		return
	}
	if id != "" {
		l.changes++
	}
	l.ready = 0
	l.resetLocked(string(id), string(addr))
}

func (l *leadership) resetLocked(id, addr string) {
	l.cancel()
	l.leader = leaderInfo{ID: id, RaftAddr: addr, Self: raft.ServerID(id) == l.self, GRPCAddr: l.nodes[id].GRPCAddr}
	l.leader.Ctx, l.cancel = context.WithCancel(context.Background())
	l.broadcastLocked()
}

func (l *leadership) broadcastLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// current returns the present leader.
func (l *leadership) current() leaderInfo {
	l.mu.Lock()
	defer l.mu.Unlock()
	info := l.leader
	info.Changed = l.changed
	return info
}

// setNode notes the registration of a node.
func (l *leadership) setNode(n lockcluster.RegisterNode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.nodes[n.NodeID]
	l.nodes[n.NodeID] = n
	if n.NodeID == l.leader.ID && !l.leader.Self && old.GRPCAddr != n.GRPCAddr {
		l.resetLocked(l.leader.ID, l.leader.RaftAddr)
	}
}

// setNodes replaces all nodes, after a snapshot was restored.
func (l *leadership) setNodes(nodes map[string]lockcluster.RegisterNode) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes = nodes
	if id := l.leader.ID; id != "" && l.leader.GRPCAddr != nodes[id].GRPCAddr && !l.leader.Self {
		l.resetLocked(id, l.leader.RaftAddr)
	}
}

// node returns the registration of a node.
func (l *leadership) node(id string) (lockcluster.RegisterNode, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n, ok := l.nodes[id]
	return n, ok
}

// setReady allows this node to serve as the leader of term, if it still leads
// since info was taken.
func (l *leadership) setReady(info leaderInfo, term uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leader.Ctx == info.Ctx {
		l.ready = term
		l.broadcastLocked()
	}
}

// readyTerm returns the term this node may serve in, 0 if it may not.
func (l *leadership) readyTerm() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ready
}

// leaderChanges counts the leaders seen since the node started.
func (l *leadership) leaderChanges() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}

// notLeader returns the error that names the leader.
func (l *leadership) notLeader() error {
	info := l.current()
	if info.Self {
		return &lockcluster.NotLeaderError{}
	}
	return &lockcluster.NotLeaderError{LeaderID: info.ID, LeaderAddr: info.GRPCAddr}
}

func (l *leadership) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel()
}

// dutyPause is the pause before a duty that failed is tried again.
const dutyPause = 50 * time.Millisecond

// leadDuties does a leader's duties while this node leads.
func (n *Node) leadDuties() {
	for {
		leader := n.lead.current()
		n.expiry.Pause(leader.ID == "")
		if leader.Self {
			n.serveTerm(leader)
		}
		select {
		case <-leader.Changed:
		case <-leader.Ctx.Done():
		case <-n.ctx.Done():
			return
		}
	}
}

// serveTerm does a leader's duties until it no longer leads.
func (n *Node) serveTerm(leader leaderInfo) {
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	defer context.AfterFunc(leader.Ctx, cancel)()
	term := n.raft.CurrentTerm()
	if !n.openTerm(ctx, leader, term) {
		return
	}
	n.logger.Info("leading", "term", term)
	var wg sync.WaitGroup
	wg.Go(func() { n.expiry.Run(ctx, term) })
	wg.Go(func() { n.proposeCheckpoints(ctx) })
	wg.Go(func() { n.promoteNonVoters(ctx) })
	wg.Wait()
	n.logger.Info("no longer leading", "term", term)
}

// openTerm has the first entry of the term applied: this node's registration.
// It stands in for a barrier: raft's own no-op never reaches the state machine.
// Until it is applied, this node may lack committed entries.
func (n *Node) openTerm(ctx context.Context, leader leaderInfo, term uint64) bool {
	for ctx.Err() == nil {
		o := n.proposeHere(ctx, n.registration())
		if o.status == statusDecided && n.raft.CurrentTerm() == term {
			n.lead.setReady(leader, term)
			return true
		}
		select {
		case <-time.After(dutyPause):
		case <-ctx.Done():
		}
	}
	return false
}

// proposeHere proposes a request of the leader's own. It carries no request id:
// such requests do no harm when they are applied twice.
func (n *Node) proposeHere(ctx context.Context, req lockcluster.Request) outcome {
	data, err := encodeCommand(lockcluster.RequestID{}, req)
	if err != nil {
		return outcome{status: statusInvalid, reason: err.Error()}
	}
	p := newProposal(data)
	if err := n.batcher.submit(p); err != nil {
		return outcome{status: statusOverloaded, reason: err.Error()}
	}
	return p.await(ctx)
}

func (n *Node) registration() lockcluster.RegisterNode {
	return lockcluster.RegisterNode{
		NodeID: n.cfg.NodeID, RaftAddr: n.cfg.RaftAddr, GRPCAddr: n.cfg.GRPCAddr, HTTPAddr: n.cfg.HTTPAddr,
		RESPAddr: n.cfg.RESPAddr, Version: n.cfg.Version, FeatureLevel: command.LevelMax,
	}
}

// Level returns the highest level of log entries that all members are known to understand. A node that was added and has
// not registered yet does not count: it has no vote, and before it registers it reads what is in the log already. With
// it, whoever adds a node that never starts would turn off users, queues and the names in the audit log.
func (n *Node) Level() int { return n.lowestLevel(command.LevelFirst) }

// TakesOrigins reports whether all nodes understand who has sent a request. Without that the rules ask for no permission,
// so a node that has just started, and may not have heard of the others yet, asks the leader before it says no.
// The error is then that of [Node.View].
func (n *Node) TakesOrigins(ctx context.Context) (bool, error) {
	if n.Level() >= command.LevelUsers {
		return true, nil
	}
	if err := n.current(ctx); err != nil {
		return false, err
	}
	return n.Level() >= command.LevelUsers, nil
}

// lowestLevel returns the lowest level of the members; unregistered is that of a voter that has not registered yet.
func (n *Node) lowestLevel(unregistered uint64) int {
	level := uint64(command.LevelMax)
	for _, s := range n.servers() {
		if node, registered := n.lead.node(string(s.ID)); registered {
			level = min(level, node.FeatureLevel)
		} else if s.Suffrage == raft.Voter {
			level = min(level, unregistered)
		}
	}
	return int(max(level, command.LevelFirst)) // at most LevelMax
}

// register publishes this node's addresses, at the start and whenever a
// restored state does not have them.
func (n *Node) register() {
	for {
		for !n.registerOnce() {
			select {
			case <-time.After(dutyPause):
			case <-n.ctx.Done():
				return
			}
		}
		select {
		case <-n.restoredC:
		case <-n.ctx.Done():
			return
		}
	}
}

func (n *Node) registerOnce() bool {
	ctx, cancel := context.WithTimeout(n.ctx, n.cfg.RequestTimeout)
	defer cancel()
	if n.current(ctx) != nil { // not by Read: Close waits for calls, and this may wait long for a leader
		return false
	}
	want := n.registration()
	var have lockcluster.RegisterNode
	n.StaleRead(func(r state.Reader, _ uint64) { have, _ = state.GetNode(r, want.NodeID) })
	if have == want {
		return true
	}
	_, err := n.Do(ctx, lockcluster.RequestID{}, want)
	return err == nil || errors.Is(err, lockcluster.ErrClosed)
}

// notifyMigration calls f, if there is one, with the state of the migration. No
// log entry is applied meanwhile, so that f never gets an older state later.
func (n *Node) notifyMigration(f func(lockcluster.Migration)) {
	if f == nil {
		return
	}
	var m lockcluster.Migration
	n.machine.fsm.Store().Read(func(r state.Reader, _ uint64) { m = state.GetMigration(r) })
	f(m)
}

// notifyUsers calls f, if there is one, with all users.
func (n *Node) notifyUsers(f func([]lockcluster.User)) {
	if f != nil {
		n.machine.fsm.Store().Read(func(r state.Reader, _ uint64) { f(state.Users(r)) })
	}
}

func (n *Node) notifyRestored(f func()) {
	if f != nil {
		f()
	}
}

// restored is called after a snapshot has replaced the state.
func (n *Node) restored() {
	nodes := map[string]lockcluster.RegisterNode{}
	n.machine.fsm.Store().Read(func(r state.Reader, _ uint64) {
		state.Nodes(r, func(node lockcluster.RegisterNode) bool {
			nodes[node.NodeID] = node
			return true
		})
	})
	n.lead.setNodes(nodes)
	n.expiry.Rescan()
	select {
	case n.restoredC <- struct{}{}:
	default:
	}
}

// Leading returns the term in which this node may serve as leader, 0 when it
// may not; a context that ends when the leader changes; and a channel that is
// closed when any of this may have changed.
func (n *Node) Leading() (term uint64, ended context.Context, changed <-chan struct{}) {
	info := n.lead.current()
	if info.Self {
		term = n.lead.readyTerm()
	}
	return term, info.Ctx, info.Changed
}

// Address returns the gRPC address that a node has registered, empty when it is
// not known.
func (n *Node) Address(id string) string {
	node, _ := n.lead.node(id)
	return node.GRPCAddr
}

// OtherAddresses returns the gRPC addresses of the other members, as far as they are
// known.
func (n *Node) OtherAddresses() (addrs []string) {
	for _, s := range n.servers() {
		if addr := n.Address(string(s.ID)); addr != "" && string(s.ID) != n.cfg.NodeID {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// Size returns how many nodes the cluster's configuration has.
func (n *Node) Size() int { return len(n.servers()) }
