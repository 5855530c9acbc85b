package cluster

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// removedChecks is the time without a leader before a node asks whether it is still a member.
const removedChecks = 5 * time.Second

// watchRemoval finds out that this node was removed while it was not reachable: a removed
// follower gets no more entries, and has no leader.
func (n *Node) watchRemoval() {
	tick := time.NewTicker(removedChecks)
	defer tick.Stop()
	logged := sync.OnceValue(n.logged) // the log may be long
	lost := 0
	var warned time.Time
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		if n.lead.current().ID != "" {
			lost = 0
			continue
		}
		if lost++; lost < 2 {
			continue
		}
		if n.isRemoved(logged) {
			n.halter.Fail(&halt.Error{
				Cause: halt.ErrRemoved, Op: "the other nodes do not know node " + n.cfg.NodeID,
				Advice: adviceReturn,
			})
			return
		}
		if time.Since(warned) < noLeaderPause {
			continue
		}
		switch {
		case len(n.servers()) > 0:
			warned = time.Now()
			n.warnNoLeader()
		case n.ClusterID() != "" && len(n.cfg.Join) == 0:
			warned = time.Now()
			n.logger.Warn("no leader: this node's log is empty, so it has neither the members nor the locks", "address", n.cfg.RaftAddr,
				"advice", "start the other nodes and see that they can connect to that address: their leader sends this node the data; do not recover the cluster from this node")
		case n.ClusterID() != "":
			warned = time.Now()
			n.logger.Warn("this node was added to the cluster, but no leader has reached it yet", "address", n.cfg.RaftAddr,
				"advice", "see that the other nodes can connect to that address; if it is wrong, start this node with another --raft-advertise, and tell the cluster: lockcluster cluster add "+n.cfg.NodeID+" ADDRESS")
		}
	}
}

// isRemoved reports whether the cluster does not have this node as a member any more: a node
// that has a leader says so, and none says the opposite. One whose log ends before this node's
// does not count: it may not know yet that this one was added.
func (n *Node) isRemoved(logged func() registry) (removed bool) {
	term, index := storage.LastEntry(n.raft)
	for _, addr := range n.addressesToAsk(logged) {
		status, err := n.askStatus(n.ctx, addr)
		switch {
		case err != nil, status.Leader == "", status.ClusterID != n.ClusterID(), len(status.Members) == 0:
		case slices.Contains(status.Members, n.cfg.NodeID):
			return false
		case status.LastTerm > term, status.LastTerm == term && status.LastIndex >= index:
			removed = true
		}
	}
	return removed
}

// addressesToAsk returns the gRPC addresses of the other members. A node that has joined and has not heard of a leader since
// knows only those that it has joined at.
func (n *Node) addressesToAsk(logged func() registry) (addrs []string) {
	servers := n.servers()
	if len(servers) == 0 && n.ClusterID() != "" {
		return n.cfg.Join
	}
	for _, s := range servers {
		if string(s.ID) == n.cfg.NodeID {
			continue
		}
		node, ok := n.lead.node(string(s.ID))
		if !ok {
			node, ok = logged()(string(s.ID))
		}
		if ok {
			addrs = append(addrs, node.GRPCAddr)
		}
	}
	return addrs
}

// registry returns the registration of a node.
type registry func(id string) (lockcluster.RegisterNode, bool)

// logged returns the registrations in the log. A node that starts from
// its log has applied nothing until a leader sends it the commit index, and a removed one
// gets none. Here entries that were never committed are good enough: they only name the
// nodes to ask.
func (n *Node) logged() registry {
	nodes := map[string]lockcluster.RegisterNode{}
	first, _ := n.logs.FirstIndex()
	last, _ := n.logs.LastIndex()
	for i := max(first, 1); i <= last; i++ {
		var l raft.Log
		if err := n.logs.GetLog(i, &l); err != nil || l.Type != raft.LogCommand {
			continue
		}
		entry, err := command.DecodeEntry(l.Data)
		if err != nil {
			continue
		}
		for _, c := range entry.Commands {
			if node, ok := c.Request.(lockcluster.RegisterNode); ok {
				nodes[node.NodeID] = node
			}
		}
	}
	return func(id string) (lockcluster.RegisterNode, bool) {
		node, ok := nodes[id]
		return node, ok
	}
}
