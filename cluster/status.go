package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// statusTimeout bounds a status request to another node.
const statusTimeout = time.Second

// readyLagMax is how many log entries a ready node may be behind its own
// commit index.
const readyLagMax = 10_000

// Status is the cluster as one node sees it.
type Status struct {
	NodeID      string         `json:"node_id"` // of the node that was asked
	ClusterID   string         `json:"cluster_id"`
	Leader      string         `json:"leader"` // id, empty if none is known
	Term        uint64         `json:"term"`
	CommitIndex uint64         `json:"commit_index"`
	Members     []MemberStatus `json:"members"`
}

// MemberStatus is one member of the cluster.
type MemberStatus struct {
	ID           string `json:"id"`
	Address      string `json:"address"` // of raft
	GRPCAddr     string `json:"grpc_addr"`
	HTTPAddr     string `json:"http_addr"`
	RESPAddr     string `json:"resp_addr"`
	Role         string `json:"role"`     // leader, follower, or unknown when it cannot be reached
	Suffrage     string `json:"suffrage"` // voter or non-voter
	Reachable    bool   `json:"reachable"`
	OtherCluster bool   `json:"other_cluster"` // it answers, but not as a member of this cluster
	OtherKey     bool   `json:"other_key"`     // it cannot be reached because it has another cluster key, or none
	AppliedIndex uint64 `json:"applied_index"`
	StateHash    string `json:"state_hash"` // of AppliedIndex
	Version      string `json:"version"`
	DiskFree     uint64 `json:"disk_free"` // bytes for its data directory; 0 if not known
	DiskFull     bool   `json:"disk_full"` // documents are refused unless a majority has space
	Insecure     bool   `json:"insecure"`  // see [Config]
}

// Status returns the status of every member, each within a second. It works
// without a leader.
func (n *Node) Status(ctx context.Context) (Status, error) {
	if err := n.enter(); err != nil {
		return Status{}, err
	}
	defer n.leave()
	leader := n.lead.current()
	if leader.Self && n.lead.readyTerm() == 0 {
		leader.ID = "" // it may lack committed entries: after a start of all nodes, every lock
	}
	s := Status{
		NodeID: n.cfg.NodeID, ClusterID: n.ClusterID(), Leader: leader.ID,
		Term: n.raft.CurrentTerm(), CommitIndex: n.raft.CommitIndex(),
	}
	servers := n.servers()
	s.Members = make([]MemberStatus, len(servers))
	var wg sync.WaitGroup
	for i, server := range servers {
		wg.Go(func() { s.Members[i] = n.memberStatus(ctx, server, leader.ID) })
	}
	wg.Wait()
	return s, nil
}

func (n *Node) memberStatus(ctx context.Context, s raft.Server, leader string) MemberStatus {
	node, _ := n.lead.node(string(s.ID))
	m := MemberStatus{
		ID: string(s.ID), Address: string(s.Address), GRPCAddr: node.GRPCAddr, HTTPAddr: node.HTTPAddr,
		RESPAddr: node.RESPAddr, Version: node.Version, Role: "unknown", Suffrage: "voter",
	}
	if s.Suffrage != raft.Voter {
		m.Suffrage = "non-voter"
	}
	status := n.ownStatus()
	if m.ID != n.cfg.NodeID {
		m.OtherKey = isOtherKey(n.trans.Unanswered(s.ID))
		if node.GRPCAddr == "" {
			return m
		}
		var err error
		if status, err = n.askStatus(ctx, node.GRPCAddr); err != nil || status.ID != m.ID {
			return m
		}
		if own := n.ClusterID(); status.ClusterID != "" && own != "" && status.ClusterID != own { // empty until a new node was told
			m.OtherCluster = true
			return m
		}
	}
	m.OtherKey = false
	m.Reachable, m.AppliedIndex, m.StateHash, m.Version = true, status.AppliedIndex, status.StateHash, status.Version
	m.DiskFree, m.DiskFull, m.Insecure = status.DiskFree, status.DiskFull, status.Insecure
	m.Role = "follower"
	if m.ID == leader {
		m.Role = "leader"
	}
	return m
}

func (n *Node) ownStatus() NodeStatus {
	hashes, index := n.machine.fsm.Store().Hashes()
	s := NodeStatus{
		ID: n.cfg.NodeID, ClusterID: n.ClusterID(), Term: n.raft.CurrentTerm(), CommitIndex: n.raft.CommitIndex(),
		AppliedIndex: index, StateHash: hashes.Data.String(), Leader: n.lead.current().ID, Version: n.cfg.Version,
		Uptime: time.Since(n.started), Reaches: n.reached(), Insecure: n.cfg.Insecure,
	}
	if applied, _ := n.machine.position(); applied > index {
		s.AppliedIndex = applied // membership entries change no state
	}
	n.StaleRead(func(r state.Reader, _ uint64) { s.TokenEpoch = state.GetStats(r).LastToken.Epoch })
	s.LastTerm, s.LastIndex = storage.LastEntry(n.raft)
	free, short := n.disk.Space()
	s.DiskFree, s.DiskFull = free, short == storage.SpaceFull
	for _, server := range n.servers() {
		s.Members = append(s.Members, string(server.ID))
	}
	return s
}

// ServeNodeStatus answers [Peers.NodeStatus].
func (n *Node) ServeNodeStatus(context.Context) ([]byte, error) {
	if err := n.enter(); err != nil {
		return nil, err
	}
	defer n.leave()
	return json.Marshal(n.ownStatus())
}

// Leader returns the id and the gRPC address of the leader, empty if it is not known.
func (n *Node) Leader() (id, grpcAddr string) {
	info := n.lead.current()
	if info.Self {
		return info.ID, n.cfg.GRPCAddr
	}
	return info.ID, info.GRPCAddr
}

// IsLeader reports whether this node leads and may serve as leader.
func (n *Node) IsLeader() bool { return n.lead.current().Self && n.lead.readyTerm() != 0 }

var errCatchesUp = errors.New("the node catches up with what was decided before it started")

// Ready returns why this node should not get traffic, nil if it should: it has
// a leader, it is not far behind, and it is not closing.
func (n *Node) Ready() error {
	if err := n.enter(); err != nil {
		return err
	}
	defer n.leave()
	if n.halter.Halted() {
		return n.halter.Cause()
	}
	info := n.lead.current()
	if info.ID == "" || info.Self && n.lead.readyTerm() == 0 {
		if why, _ := n.notFounding.Load().(string); why != "" && n.disk.Fresh() {
			return fmt.Errorf("%w: %s", lockcluster.ErrNoLeader, why)
		}
		return lockcluster.ErrNoLeader
	}
	if !n.caughtUp.Load() {
		return errCatchesUp
	}
	applied, _ := n.machine.position()
	if commit := n.raft.CommitIndex(); commit > applied+readyLagMax {
		return fmt.Errorf("the state is %d log entries behind", commit-applied)
	}
	return nil
}
