package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/cluster/transport"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/leases"
	"github.com/lockcluster/lockcluster/internal/requestid"
	"github.com/lockcluster/lockcluster/internal/rounds"
	"github.com/lockcluster/lockcluster/internal/tickets"
)

// Node is one node of the cluster. Use [Open].
type Node struct {
	cfg      Config
	logger   *slog.Logger
	library  hclog.Logger // logger for raft and its parts
	logLines *logQueue
	started  time.Time
	gate
	halter *halt.Halter
	disk   *storage.Disk
	engine
	others

	peers         Peers
	lead          *leadership
	ids           *requestid.Sequence // for requests that come without an id
	batcher       *batcher
	forwarder     *forwarder
	leaderReads   *rounds.Group[uint64] // their answers are read indexes
	pings         chan ping             // to [Node.sendPings]
	keepAlives    *rounds.Group[uint64] // the same for keep-alives, which are in no hurry
	notFounding   atomic.Value          // a string: why this new node founds no cluster yet
	caughtUp      atomic.Bool           // see catchUp
	followerReads *rounds.Group[uint64]
	expiry        *leases.Expiry
	tickets       tickets.Watch
	checks        *checkpoints
	metrics       *metrics

	memberTurn chan struct{} // holds one token during a membership change, transfer or restore, see lockMembers
	restoredC  chan struct{} // the state was replaced by a snapshot

	ctx    context.Context // ends when the node closes
	cancel context.CancelFunc
	wg     sync.WaitGroup // all goroutines of the node
}

// engine is raft, its transport, log and state machine.
type engine struct {
	raft    *raft.Raft
	trans   *transport.Transport
	machine *machine
	logs    raft.LogStore // of disk

	raftStarted chan struct{} // closed when raft is set, for callbacks on raft's goroutines
}

// Open starts a node. It returns when the node takes part in the cluster, not
// when there is a leader: see [Node.Ready]. A node that joins is added first;
// if no endpoint answers within [Config.RequestTimeout] it goes on trying.
// On error nothing is left running; a data directory that is refused
// ([storage.DirError]) is not changed.
func Open(cfg Config, opts ...Option) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	var o options
	for _, opt := range opts {
		opt(&o)
	}
	if o.halt == nil {
		o.halt = halt.Exit(cfg.Logger.With("node_id", cfg.NodeID)) // at once, not by the queue
	}
	lines := newLogQueue()
	n := &Node{
		cfg: cfg, started: time.Now(), restoredC: make(chan struct{}, 1), memberTurn: make(chan struct{}, 1), peers: o.peers, logLines: lines,
		logger: slog.New(queuedHandler{cfg.Logger.Handler(), lines}).With("node_id", cfg.NodeID),
	}
	n.cfg.Logger = n.logger
	if n.peers == nil {
		n.peers = noPeers{}
	}
	n.peers.Identify(n.ClusterID)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.halter = halt.New(o.halt)
	n.lead = newLeadership(cfg.NodeID)
	if err := n.open(o); err != nil {
		n.abandon(o)
		return nil, err
	}
	return n, nil
}

// open builds the parts from the disk upwards and starts them.
func (n *Node) open(o options) error {
	var err error
	if n.metrics, err = newMetrics(n.cfg.Registerer, n.lead.leaderChanges, n.logLines.dropped.Load); err != nil {
		return err
	}
	n.library = transport.NewLogger(n.logger)
	founded := ""
	if len(n.cfg.InitialCluster) > 0 {
		founded = clusterID(n.cfg.InitialCluster)
	}
	if n.disk, err = storage.Open(storage.Options{
		Dir: n.cfg.DataDir, LogStore: n.cfg.LogStore, NodeID: n.cfg.NodeID, ClusterID: founded, Joins: len(n.cfg.Join) > 0, Stores: o.stores,
		Halter: n.halter, Stall: diskStallTimeout, Observe: n.metrics.observeStore, Logger: n.logger, Library: n.library,
	}); err != nil {
		return err
	}
	n.logs = n.disk.Log
	hasState, err := n.disk.HasState()
	if err != nil {
		return err
	}
	n.buildParts(o, hasState)
	if err := n.openTransport(o); err != nil {
		return err
	}
	if err := n.startRaft(hasState); err != nil {
		return err
	}
	n.startParts()
	return n.startJoin()
}

func (n *Node) buildParts(o options, hasState bool) {
	n.checks = newCheckpoints()
	n.ids = requestid.New(clientID(n.cfg.NodeID))
	hooks := fsm.Hooks{
		Term:       func(level int) { n.expiry.BeginTerm(level) },
		Leases:     func(c []state.LeaseChange) { n.expiry.Changed(c) },
		Checkpoint: n.checks.note,
		Restored: func() {
			n.restored()
			n.tickets.LookAgain()
			n.notifyRestored(o.restored)
			n.notifyMigration(o.migration)
			n.notifyUsers(o.users)
		},
		Node:    n.lead.setNode,
		Granted: o.grants, Released: o.releases,
		Changed: o.changes,
		Ended: func(ended []state.EndedTicket) {
			n.tickets.Ended(ended)
			if n.expiry.Leads() {
				n.metrics.observeWaits(ended)
			}
		},
		Migration: o.migration,
		Users:     func() { n.notifyUsers(o.users) },
	}
	var audit Audit
	if o.audit != nil {
		audit = o.audit(!hasState)
		hooks.Audit = audit.Add
	}
	n.machine = newMachine(fsm.New(hooks), audit, n.halter, n.metrics)
	n.machine.newer = n.disk.NoteNewer
	n.notifyMigration(o.migration)
	n.notifyUsers(o.users)
	if n.cfg.NoEarlySend {
		n.disk.OnAppend(nil, n.machine.stored)
	} else {
		n.disk.OnAppend(n.sendEarly, n.machine.stored)
	}
	n.expiry = leases.New(n.endLease, n.eachLease)
	n.batcher = newBatcher(func(data []byte) raft.ApplyFuture { return n.raft.Apply(data, 0) }, n.Level, n.machine, n.halter, n.metrics, n.cfg.ElectionTimeout)
	n.forwarder = newForwarder(n.peers, n.lead, n.metrics, n.cfg.RequestTimeout)
	readTimeout := 2 * n.cfg.ElectionTimeout
	n.pings = make(chan ping)
	n.leaderReads = rounds.New(n.ctx, readTimeout, n.confirmLeader)
	n.keepAlives = rounds.New(n.ctx, readTimeout, n.confirmLeaderSoon)
	n.followerReads = rounds.New(n.ctx, 2*readTimeout, n.askLeader)
}

func (n *Node) openTransport(o options) (err error) {
	inner := o.trans
	if inner == nil {
		if inner, err = transport.Listen(transport.Options{
			Bind: n.cfg.RaftBind, Advertise: n.cfg.RaftAddr, Layer: o.layer, Security: o.security,
			NodeID: n.cfg.NodeID, ClusterID: n.ClusterID, Address: n.disk.Address, Logger: n.logger, Library: n.library,
		}); err != nil {
			return err
		}
	}
	if n.trans, err = transport.New(inner, n.cfg.NodeID, n.disk.MayStand, n.logger); err != nil {
		return err
	}
	n.trans.GuardEmptyNodes(n.disk.MayHaveForgotten, n.vouch)
	return nil
}

// startRaft founds the cluster if the stores have no state, and starts raft.
func (n *Node) startRaft(hasState bool) (err error) {
	defer func() {
		// Raft panics on a log that it cannot use.
		if r := recover(); r != nil {
			err = n.disk.Unusable(r)
		}
	}()
	rc := n.cfg.raftConfig(n.library)
	if !hasState && len(n.cfg.InitialCluster) > 0 {
		var c raft.Configuration
		for _, m := range n.cfg.InitialCluster {
			c.Servers = append(c.Servers, raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.RaftAddr)})
		}
		if err := raft.BootstrapCluster(rc, n.logs, n.disk.Stable, n.disk.Snapshots, n.trans, c); err != nil {
			return fmt.Errorf("found the cluster: %w", err)
		}
	}
	n.disk.Arm()
	n.raftStarted = make(chan struct{})
	defer close(n.raftStarted)
	if n.raft, err = raft.NewRaft(rc, n.machine, n.logs, n.disk.Stable, n.disk.Snapshots, n.trans); err != nil {
		if hasState {
			return n.disk.Unusable(err)
		}
		return fmt.Errorf("start raft: %w", err)
	}
	if err := errors.Join(n.checkOwnAddress(), n.disk.Started(n.raft, len(n.cfg.InitialCluster))); err != nil {
		return err
	}
	n.raft.RegisterObserver(n.lead.observer(n.raftStopped))
	for { // changes before the observer was registered
		addr, id := n.raft.LeaderWithID()
		n.lead.setLeader(id, addr)
		if again, _ := n.raft.LeaderWithID(); again == addr {
			return nil
		}
	}
}

// adviceReturn is for a node that the cluster has removed.
const adviceReturn = "to come back, start it with a new id and another --data-dir"

// raftStopped is called when raft shuts down: by Close, or because the cluster
// has removed this node.
func (n *Node) raftStopped() {
	if n.ctx.Err() == nil {
		go n.halter.Fail(&halt.Error{
			Cause: halt.ErrRemoved, Op: "raft stopped",
			Advice: adviceReturn,
		})
	}
}

func (n *Node) startParts() {
	for range pingsMax {
		n.wg.Go(n.sendPings)
	}
	n.wg.Go(func() { n.batcher.run(n.ctx) })
	n.wg.Go(func() { n.forwarder.run(n.ctx) })
	n.wg.Go(n.leadDuties)
	n.wg.Go(n.register)
	n.wg.Go(n.compareCheckpoints)
	n.wg.Go(n.watch)
	n.wg.Go(n.watchDisk)
	n.wg.Go(n.watchOthers)
	n.wg.Go(n.watchRemoval)
	n.wg.Go(n.catchUp)
	if n.disk.Fresh() && len(n.cfg.Join) == 0 {
		n.wg.Go(n.askFounders)
	}
	if n.disk.HasMoves() {
		n.wg.Go(n.adoptAddresses)
	}
	n.wg.Go(func() { n.disk.Run(n.ctx) })
	n.wg.Go(func() {
		<-n.ctx.Done()
		n.keepAlives.Close()
		n.leaderReads.Close()
		n.followerReads.Close()
	})
}

// startJoin asks to be added, if this node is configured to join a cluster and was not
// added yet.
func (n *Node) startJoin() error {
	if len(n.cfg.Join) == 0 || n.disk.Path() == "" && len(n.servers()) > 0 {
		return nil
	}
	if n.ClusterID() != "" {
		n.wg.Go(n.checkJoined)
		return nil
	}
	ctx, cancel := context.WithTimeout(n.ctx, n.cfg.RequestTimeout)
	defer cancel()
	if err := n.join(ctx); err == nil || ctx.Err() == nil {
		return err
	}
	n.wg.Go(func() {
		if err := n.join(n.ctx); err != nil && n.ctx.Err() == nil {
			n.halter.Fail(&halt.Error{Cause: halt.ErrRemoved, Op: "join", Err: err})
		}
	})
	return nil
}

// noPeers is the Peers of a cluster of one.
type noPeers struct{}

func (noPeers) Identify(func() string) {}

func (noPeers) Propose(context.Context, string, [][]byte, time.Time) ([][]byte, error) {
	return nil, lockcluster.ErrNoLeader
}

func (noPeers) ReadIndex(context.Context, string, string) (uint64, error) {
	return 0, lockcluster.ErrNoLeader
}

func (noPeers) Checkpoint(context.Context, string, uint64) (string, error) {
	return "", lockcluster.ErrNoLeader
}

func (noPeers) NodeStatus(context.Context, string) ([]byte, error) {
	return nil, lockcluster.ErrNoLeader
}

func (noPeers) Join(context.Context, string, []byte) ([]byte, error) {
	return nil, lockcluster.ErrNoLeader
}
