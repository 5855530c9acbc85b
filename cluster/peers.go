package cluster

import (
	"context"
	"time"
)

// Peers sends requests to other nodes, beside Raft. Package rpc implements it over
// gRPC: each method calls, on the node whose gRPC address is addr, the method of [Node]
// named Serve*, and returns its result unchanged. Bodies are opaque to it. After an error
// it is unknown whether the other node has carried out the request.
//
// Implementations must respect ctx, be safe for concurrent use, and not retry
// or follow the leader by themselves: the node does.
type Peers interface {
	// Identify is called before anything else. What clusterID returns goes with
	// each later call, unless it is empty, and a node of another cluster must
	// refuse the call with an error that wraps [lockcluster.ErrNoLeader]: the
	// address of the leader may have a new owner. NodeStatus and Join are answered
	// for all.
	Identify(clusterID func() string)
	// Propose asks the leader at addr to propose encoded commands and returns
	// one encoded answer for each. The other end is [Node.ServePropose]. A call that
	// arrives after until, unless that is zero, must be refused with an error that
	// wraps [lockcluster.ErrNoLeader].
	Propose(ctx context.Context, addr string, batch [][]byte, until time.Time) ([][]byte, error)
	// ReadIndex asks the leader at addr up to which log index node from must
	// have applied to read linearizably. The other end is [Node.ServeReadIndex].
	ReadIndex(ctx context.Context, addr, from string) (uint64, error)
	// Checkpoint asks for the state hash the node at addr noted at a log index,
	// empty if it has noted none. The other end is [Node.ServeCheckpoint].
	Checkpoint(ctx context.Context, addr string, index uint64) (string, error)
	// NodeStatus returns the status of the node at addr, see [Node.ServeNodeStatus].
	NodeStatus(ctx context.Context, addr string) ([]byte, error)
	// Join asks the node at addr to add the sender, see [Node.ServeJoin].
	Join(ctx context.Context, addr string, request []byte) ([]byte, error)
}

// NodeStatus is the status of one node, as JSON on the wire.
type NodeStatus struct {
	ID           string        `json:"id"`
	ClusterID    string        `json:"cluster_id"`
	Term         uint64        `json:"term"`
	CommitIndex  uint64        `json:"commit_index"`
	AppliedIndex uint64        `json:"applied_index"`
	LastIndex    uint64        `json:"last_index"` // of the log, committed or not
	LastTerm     uint64        `json:"last_term"`
	StateHash    string        `json:"state_hash"`  // of AppliedIndex
	TokenEpoch   uint64        `json:"token_epoch"` // of the next fencing tokens
	Leader       string        `json:"leader"`      // id of the node it follows, or its own
	Members      []string      `json:"members"`     // ids of the members in its configuration
	Reaches      []string      `json:"reaches"`     // ids of the others that answer it; null: it does not say
	Version      string        `json:"version"`
	Uptime       time.Duration `json:"uptime_ns"`
	DiskFree     uint64        `json:"disk_free,omitempty"` // bytes; 0 if not known
	DiskFull     bool          `json:"disk_full,omitempty"` // too little for documents
	Insecure     bool          `json:"insecure,omitempty"`  // see [Config]
}

// joinRequest and joinReply are the JSON bodies of [Peers.Join].
type joinRequest struct {
	NodeID   string `json:"node_id"`
	RaftAddr string `json:"raft_addr"`
}

type joinReply struct {
	ClusterID string `json:"cluster_id,omitempty"` // set: the node was added
	Refused   string `json:"refused,omitempty"`    // the request can never succeed, and why
	Leader    string `json:"leader,omitempty"`     // ask this gRPC address instead
	NotNow    string `json:"not_now,omitempty"`    // try again later, and why
}
