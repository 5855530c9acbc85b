package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
)

const (
	joinPause    = 500 * time.Millisecond // between rounds over the endpoints
	joinLogPause = 5 * time.Second        // between two lines about it in the log
	joinTimeout  = 3 * time.Second        // of one call
	joinHops     = 3                      // leader hints followed in one round
)

// join asks the members of a running cluster to add this node, until it is added. It
// returns an error when the request can never succeed.
func (n *Node) join(ctx context.Context) error {
	request, err := json.Marshal(joinRequest{NodeID: n.cfg.NodeID, RaftAddr: n.cfg.RaftAddr})
	if err != nil {
		return fmt.Errorf("encode join request: %w", err)
	}
	var logged time.Time
	for {
		var last error // a wrong key counts more than a node that is away
		for _, endpoint := range n.cfg.Join {
			reply, err := n.joinAt(ctx, endpoint, request)
			switch {
			case err != nil:
				if !errors.Is(last, lockcluster.ErrOtherKey) {
					last = err
				}
			case reply.Refused != "":
				return fmt.Errorf("join the cluster at %s: %s", endpoint, reply.Refused)
			case reply.ClusterID != "":
				return n.joined(reply.ClusterID)
			default:
				last = errors.New(reply.NotNow)
			}
		}
		if time.Since(logged) >= joinLogPause {
			logged = time.Now()
			advice := "see that --join has gRPC addresses of running nodes, as 'lockcluster cluster members' shows them"
			if errors.Is(last, lockcluster.ErrOtherKey) {
				advice = adviceKey
			}
			n.logger.Warn("not joined yet, still trying", "endpoints", n.cfg.Join, "err", last, "advice", advice)
		}
		select {
		case <-time.After(joinPause):
		case <-ctx.Done():
			return fmt.Errorf("join the cluster: %w: %w", last, ctx.Err())
		}
	}
}

// joinAt asks one endpoint and follows its hints to the leader.
func (n *Node) joinAt(ctx context.Context, addr string, request []byte) (reply joinReply, err error) {
	for range joinHops {
		callCtx, cancel := context.WithTimeout(ctx, joinTimeout)
		b, err := n.peers.Join(callCtx, addr, request)
		cancel()
		if err != nil {
			return joinReply{}, err
		}
		reply = joinReply{}
		if err := json.Unmarshal(b, &reply); err != nil {
			return joinReply{}, fmt.Errorf("read answer of %s: %w", addr, err)
		}
		if reply.Leader == "" || reply.Leader == addr {
			return reply, nil
		}
		addr = reply.Leader
	}
	return reply, nil
}

func (n *Node) joined(clusterID string) error {
	n.logger.Info("joined the cluster", "cluster", clusterID)
	return n.disk.SetClusterID(clusterID)
}

// checkJoined warns if this node belongs to another cluster than the one that it is configured to join.
func (n *Node) checkJoined() {
	for _, endpoint := range n.cfg.Join {
		status, err := n.askStatus(n.ctx, endpoint)
		if err == nil && status.ClusterID != "" && status.ClusterID != n.ClusterID() {
			n.logger.Warn("--join has no effect: this node belongs to another cluster already", "endpoint", endpoint,
				"cluster", n.ClusterID(), "cluster_there", status.ClusterID, "advice", "to join that one, give another --data-dir")
		}
	}
}

// ServeJoin answers [Peers.Join].
func (n *Node) ServeJoin(ctx context.Context, body []byte) ([]byte, error) {
	var request joinRequest
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, fmt.Errorf("%w: read join request: %v", lockcluster.ErrInvalid, err)
	}
	return json.Marshal(n.answerJoin(ctx, request))
}

func (n *Node) answerJoin(ctx context.Context, request joinRequest) joinReply {
	err := n.addNode(ctx, Member{ID: request.NodeID, RaftAddr: request.RaftAddr}, true)
	var notLeader *lockcluster.NotLeaderError
	switch {
	case err == nil:
		return joinReply{ClusterID: n.ClusterID()}
	case errors.As(err, &notLeader) && notLeader.LeaderAddr != "":
		return joinReply{Leader: notLeader.LeaderAddr, NotNow: err.Error()}
	case errors.Is(err, ErrMembership):
		return joinReply{Refused: err.Error()}
	}
	return joinReply{NotNow: err.Error()}
}
