package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

const (
	peerTimeout    = 5 * time.Second // of a call whose context has no deadline
	peersMax       = 64              // connections kept; a cluster has fewer nodes
	peerAnswerSize = 128 << 20       // a batch of refusals may carry a large value each
	// clusterHeader carries the id of the caller's cluster.
	clusterHeader = "lockcluster-cluster-id"
)

// Peers is how a node calls the other nodes' NodeService. Each call is one try:
// it follows no leader and repeats nothing, since the node does. Errors are
// those that the other node's method returned, as far as errors.Is and
// errors.As go; any other error means that no answer came. One that wraps
// [lockcluster.ErrNoLeader] means that nothing was sent, or that it was refused.
//
// It is safe for concurrent use, and keeps one connection to each address.
type Peers struct {
	dial      func(ctx context.Context, addr string) (net.Conn, error) // nil: without encryption
	clusterID atomic.Pointer[func() string]

	mu     sync.Mutex // guards what follows
	conns  map[string]*grpc.ClientConn
	clocks map[string]*wire.Clock // of the nodes at the addresses of conns
	closed bool
}

// NewPeers returns a Peers without connections. dial connects to a node, encrypted; with nil nothing is.
func NewPeers(dial func(ctx context.Context, addr string) (net.Conn, error)) *Peers {
	return &Peers{dial: dial, conns: map[string]*grpc.ClientConn{}, clocks: map[string]*wire.Clock{}}
}

// Identify sets what tells the cluster that this node belongs to. Each later call
// carries it, so that a node of another cluster refuses to answer.
func (p *Peers) Identify(clusterID func() string) { p.clusterID.Store(&clusterID) }

// Close closes the connections; calls in flight fail.
func (p *Peers) Close() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	var errs []error
	for _, cc := range p.conns {
		errs = append(errs, cc.Close())
	}
	clear(p.conns)
	return errors.Join(errs...)
}

// Propose has the node at addr propose a batch of encoded commands. That node refuses them if they
// arrive after until, unless it is zero.
func (p *Peers) Propose(ctx context.Context, addr string, batch [][]byte, until time.Time) ([][]byte, error) {
	out := &pb.ProposeResponse{}
	if _, err := p.callBy(ctx, until, addr, pb.NodeService_Propose_FullMethodName, &pb.ProposeRequest{Commands: batch}, out); err != nil {
		return nil, err
	}
	if len(out.GetResults()) != len(batch) {
		return nil, fmt.Errorf("node at %s gave %d answers to %d commands", addr, len(out.GetResults()), len(batch))
	}
	return out.GetResults(), nil
}

// ReadIndex asks the leader at addr how far node from must have applied.
func (p *Peers) ReadIndex(ctx context.Context, addr, from string) (uint64, error) {
	out := &pb.ReadIndexResponse{}
	err := p.call(ctx, addr, pb.NodeService_ReadIndex_FullMethodName, &pb.ReadIndexRequest{From: from}, out)
	return out.GetIndex(), err
}

// Checkpoint asks for the state hash that the node noted at index.
func (p *Peers) Checkpoint(ctx context.Context, addr string, index uint64) (string, error) {
	out := &pb.CheckpointResponse{}
	err := p.call(ctx, addr, pb.NodeService_Checkpoint_FullMethodName, &pb.CheckpointRequest{Index: index}, out)
	return out.GetHash(), err
}

// NodeStatus asks the node at addr how it is.
func (p *Peers) NodeStatus(ctx context.Context, addr string) ([]byte, error) {
	out := &pb.NodeStatusResponse{}
	err := p.call(ctx, addr, pb.NodeService_NodeStatus_FullMethodName, &pb.NodeStatusRequest{}, out)
	return out.GetStatus(), err
}

// Join asks the node at addr to add the sender.
func (p *Peers) Join(ctx context.Context, addr string, request []byte) ([]byte, error) {
	out := &pb.JoinResponse{}
	err := p.call(ctx, addr, pb.NodeService_Join_FullMethodName, &pb.JoinRequest{Request: request}, out)
	if err != nil && p.dial == nil && wire.Encrypts(ctx, addr) {
		err = fmt.Errorf("%w: %w", lockcluster.ErrOtherKey, err)
	}
	return out.GetReply(), err
}

// Reserve asks the table of reservations of the node at addr, see [Reservations].
func (p *Peers) Reserve(ctx context.Context, addr, namespace, key string) (again bool, err error) {
	out := &pb.ReserveResponse{}
	in := &pb.ReserveRequest{Namespace: namespace, Key: []byte(key)}
	err = p.call(ctx, addr, pb.NodeService_Reserve_FullMethodName, in, out)
	return out.GetAgain(), err
}

// Reading asks the node at addr for its [Readings].
func (p *Peers) Reading(ctx context.Context, addr, host, namespace, key string) (compat.Reading, error) {
	out := &pb.ReadingResponse{}
	in := &pb.ReadingRequest{Host: host, Namespace: namespace, Key: []byte(key)}
	err := p.call(ctx, addr, pb.NodeService_Reading_FullMethodName, in, out)
	return compat.Reading{
		Read: wire.TokenFromPB(out.GetRead()), Deleted: wire.TokenFromPB(out.GetDeleted()), Unconfirmed: out.GetUnconfirmed(), JustRead: out.GetJustRead(),
	}, err
}

func (p *Peers) call(ctx context.Context, addr, method string, in, out proto.Message, opts ...grpc.CallOption) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, peerTimeout)
		defer cancel()
	}
	cc, err := p.conn(addr)
	if err != nil {
		return err
	}
	if f := p.clusterID.Load(); f != nil {
		if id := (*f)(); id != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, clusterHeader, id)
		}
	}
	var reached peer.Peer // stays empty unless the call was given a connection
	err = wire.ErrorFromStatus(cc.Invoke(ctx, method, in, out, append(opts, grpc.Peer(&reached))...))
	if err != nil && strings.Contains(err.Error(), lockcluster.ErrOtherKey.Error()) { // grpc keeps only the text
		err = fmt.Errorf("%w: %w", lockcluster.ErrOtherKey, err)
	}
	if err != nil && reached.Addr == nil && !errors.Is(err, lockcluster.ErrInvalid) {
		return &wire.UnreachableError{Addr: addr, Err: err}
	}
	return err
}

// renewedClose is how long calls over old connections may last after [Peers.Renew].
const renewedClose = 2 * peerTimeout

// Renew has later calls made over new connections, because this node has another certificate. Calls in
// flight end over the old ones.
func (p *Peers) Renew() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, cc := range p.conns {
		delete(p.conns, addr)
		time.AfterFunc(renewedClose, func() { _ = cc.Close() })
	}
}

func (p *Peers) conn(addr string) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if cc := p.conns[addr]; cc != nil {
		return cc, nil
	}
	if p.closed {
		return nil, lockcluster.ErrClosed
	}
	if len(p.conns) >= peersMax {
		for other, cc := range p.conns { // addresses that nodes have left
			_ = cc.Close()
			delete(p.conns, other)
			delete(p.clocks, other)
			break
		}
	}
	opts := append(wire.DialOptions(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(peerAnswerSize), grpc.MaxCallSendMsgSize(requestSizeMax)),
		// A node that is back must be found within an election.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: 2 * time.Second,
		}))
	if p.dial != nil {
		opts = append(opts, grpc.WithContextDialer(p.dial))
	}
	cc, err := grpc.NewClient("passthrough:///"+addr, opts...)
	if err != nil {
		return nil, fmt.Errorf("connect to node at %q: %w", addr, err)
	}
	p.conns[addr] = cc
	return cc, nil
}
