package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

var errNotVouched = errors.New("its data directory is new, and too few other voters confirm this leader: start or reconnect them")

// vouch waits until this leader is confirmed by so many voters other than id that one of them, or
// the leader, is in every quorum that id has ever been part of. Then id has forgotten no later term.
func (n *Node) vouch(id raft.ServerID, term uint64) error {
	<-n.raftStarted
	others, _ := n.quorumBesideMe()
	need := len(others) / 2
	if need == 0 {
		return nil
	}
	others = slices.DeleteFunc(others, func(s raft.Server) bool { return s.ID == id })
	w := n.trans.Confirm(term, others, need)
	defer n.trans.Drop(w)
	defer n.askVoters(term, others, need)()
	select {
	case <-w.Done():
		return nil
	case <-time.After(n.cfg.ElectionTimeout):
	case <-n.ctx.Done():
	}
	return errNotVouched
}
