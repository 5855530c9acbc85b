package cluster

import (
	"github.com/hashicorp/raft"
	promtest "github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Damage changes a node's state behind the log's back, as a bit flip would.
func (n *Node) Damage() {
	index, term := n.machine.fsm.Store().Position()
	n.machine.fsm.Store().Update(index, term, func(tx state.Tx) { tx.Put("dbad\x00key", []byte{1}) })
}

// ApplyRaw proposes bytes as a log entry.
func (n *Node) ApplyRaw(data []byte) error { return n.raft.Apply(data, 0).Error() }

// Snapshot makes raft take a snapshot now.
func (n *Node) Snapshot() error { return n.raft.Snapshot().Error() }

// LastIndex is raft's.
func (n *Node) LastIndex() uint64 { return n.raft.LastIndex() }

// FirstIndex is the first entry of the log.
func (n *Node) FirstIndex() uint64 {
	first, err := n.logs.FirstIndex()
	if err != nil {
		panic(err)
	}
	return first
}

// TermOf is the term of an entry of the log.
func (n *Node) TermOf(index uint64) uint64 {
	var l raft.Log
	if err := n.logs.GetLog(index, &l); err != nil {
		panic(err)
	}
	return l.Term
}

// Servers is raft's configuration.
func (n *Node) Servers() []raft.Server { return n.servers() }

// SnapshotHeader begins a raft snapshot.
var SnapshotHeader = encodeSnapshotHeader

// WaitsEnded returns how many waiting requests this node has counted that ended so.
func (n *Node) WaitsEnded(s lockcluster.Status) int {
	return int(promtest.ToFloat64(n.metrics.waits.WithLabelValues(s.String())))
}

// SessionsExpired returns how many sessions this node has counted that expired.
func (n *Node) SessionsExpired() int { return int(promtest.ToFloat64(n.metrics.sessionsExpired)) }

// PretendLevel makes this node's snapshots those of a build that has applied an entry of that level.
func (n *Node) PretendLevel(level int) { n.machine.fsm.Store().RaiseLevel(level) }
