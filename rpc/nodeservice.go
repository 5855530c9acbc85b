package rpc

import (
	"context"
	"fmt"

	"google.golang.org/grpc/metadata"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// nodeService is what the other nodes ask; bodies pass through unread.
type nodeService struct {
	pb.UnsafeNodeServiceServer // a method that is missing does not compile
	peer                       Peer
	reservations               Reservations
	readings                   Readings
	clock                      *wire.Clock
}

// fromHere refuses a node of another cluster, which has the address of this node
// from when it was another's. A node that is about to join says nothing.
func (n *nodeService) fromHere(ctx context.Context) error {
	connOf(ctx).fromNode.Store(true) // its requests do not wait for the clients' budget
	if n.peer == nil {
		return nil
	}
	mine := n.peer.ClusterID()
	for _, theirs := range metadata.ValueFromIncomingContext(ctx, clusterHeader) {
		if mine != "" && theirs != mine {
			return fmt.Errorf("%w: node at this address belongs to another cluster, with the id %s", lockcluster.ErrNoLeader, mine)
		}
	}
	return nil
}

// admit refuses a call that changes something and comes from another cluster, or late.
func (n *nodeService) admit(ctx context.Context) error {
	if err := n.fromHere(ctx); err != nil {
		return err
	}
	return n.inTime(ctx)
}

func (n *nodeService) Propose(ctx context.Context, r *pb.ProposeRequest) (*pb.ProposeResponse, error) {
	if n.peer == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	if err := n.admit(ctx); err != nil {
		return nil, err
	}
	results, err := n.peer.ServePropose(ctx, r.GetCommands())
	return &pb.ProposeResponse{Results: results}, err
}

func (n *nodeService) ReadIndex(ctx context.Context, r *pb.ReadIndexRequest) (*pb.ReadIndexResponse, error) {
	if err := n.fromHere(ctx); err != nil {
		return nil, err
	}
	if n.peer == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	index, err := n.peer.ServeReadIndex(ctx, r.GetFrom())
	return &pb.ReadIndexResponse{Index: index}, err
}

func (n *nodeService) Checkpoint(ctx context.Context, r *pb.CheckpointRequest) (*pb.CheckpointResponse, error) {
	if err := n.fromHere(ctx); err != nil {
		return nil, err
	}
	if n.peer == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	hash, err := n.peer.ServeCheckpoint(ctx, r.GetIndex())
	return &pb.CheckpointResponse{Hash: hash}, err
}

func (n *nodeService) NodeStatus(ctx context.Context, _ *pb.NodeStatusRequest) (*pb.NodeStatusResponse, error) {
	if n.peer == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	status, err := n.peer.ServeNodeStatus(ctx)
	return &pb.NodeStatusResponse{Status: status}, err
}

func (n *nodeService) Join(ctx context.Context, r *pb.JoinRequest) (*pb.JoinResponse, error) {
	if n.peer == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	reply, err := n.peer.ServeJoin(ctx, r.GetRequest())
	return &pb.JoinResponse{Reply: reply}, err
}

func (n *nodeService) Reserve(ctx context.Context, r *pb.ReserveRequest) (*pb.ReserveResponse, error) {
	if err := n.fromHere(ctx); err != nil {
		return nil, err
	}
	if n.reservations == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	return &pb.ReserveResponse{Again: n.reservations.Reserve(ctx, r.GetNamespace(), string(r.GetKey()))}, nil
}

func (n *nodeService) Reading(ctx context.Context, r *pb.ReadingRequest) (*pb.ReadingResponse, error) {
	if err := n.fromHere(ctx); err != nil {
		return nil, err
	}
	if n.readings == nil {
		return nil, lockcluster.ErrUnimplemented
	}
	found, ok := n.readings.Ask(r.GetHost(), r.GetNamespace(), string(r.GetKey()))
	if !ok {
		return nil, fmt.Errorf("%w: the node has started again, and does not know yet what clients repeat", lockcluster.ErrNotReady)
	}
	return &pb.ReadingResponse{
		Read: wire.TokenToPB(found.Read), Deleted: wire.TokenToPB(found.Deleted), Unconfirmed: found.Unconfirmed, JustRead: found.JustRead,
	}, nil
}
