package rpc

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// leaderIDTrailer is the trailer by which a node that does not lead names the leader.
const leaderIDTrailer = "lockcluster-leader-id"

// lockService translates; the node decides.
type lockService struct {
	pb.UnsafeLockServiceServer // a method that is missing does not compile
	server                     *Server
	node                       Node
	nodeID                     string
	clock                      *wire.Clock
}

// do has the request decided that a message stands for.
func (l *lockService) do(ctx context.Context, m wire.Message) (*pb.Result, error) {
	req, err := wire.RequestFromPB(m)
	if err != nil {
		return nil, err
	}
	return l.decide(ctx, m, req)
}

// decide has req decided under the identity that the message carries.
func (l *lockService) decide(ctx context.Context, m wire.Message, req lockcluster.Request) (*pb.Result, error) {
	id, err := wire.RequestIDFromPB(m.GetMeta())
	if err == nil {
		err = checkStored(req)
	}
	if err != nil {
		return nil, err
	}
	bounded, done, err := l.stillWaits(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	res, err := l.node.Do(bounded, id, req)
	if err != nil {
		return nil, err
	}
	l.hint(ctx)
	l.nameFeatures(req, &res)
	values, ok := m.(interface{ GetIncludeValue() bool })
	return wire.ResultToPB(&res, shown(ok && values.GetIncludeValue())), nil
}

// hint names the leader to the caller if that is another node.
func (l *lockService) hint(ctx context.Context) {
	id, addr := l.node.Leader()
	if id == l.nodeID || addr == "" {
		return
	}
	_ = grpc.SetTrailer(ctx, metadata.Pairs(leaderIDTrailer, id, wire.LeaderAddrTrailer, addr)) // the answer is complete without it
}

func (l *lockService) Acquire(ctx context.Context, r *pb.AcquireRequest) (*pb.AcquireResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.AcquireResponse{Result: res}, err
}

func (l *lockService) Release(ctx context.Context, r *pb.ReleaseRequest) (*pb.ReleaseResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.ReleaseResponse{Result: res}, err
}

func (l *lockService) ReleaseByPull(ctx context.Context, r *pb.ReleaseByPullRequest) (*pb.ReleaseByPullResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.ReleaseByPullResponse{Result: res}, err
}

func (l *lockService) LockCommand(ctx context.Context, r *pb.LockCommandRequest) (*pb.LockCommandResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.LockCommandResponse{Result: res}, err
}

func (l *lockService) UnlockCommand(ctx context.Context, r *pb.UnlockCommandRequest) (*pb.UnlockCommandResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.UnlockCommandResponse{Result: res}, err
}

func (l *lockService) PutDocument(ctx context.Context, r *pb.PutDocumentRequest) (*pb.PutDocumentResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.PutDocumentResponse{Result: res}, err
}

func (l *lockService) DeleteDocument(ctx context.Context, r *pb.DeleteDocumentRequest) (*pb.DeleteDocumentResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.DeleteDocumentResponse{Result: res}, err
}

func (l *lockService) SetTTL(ctx context.Context, r *pb.SetTTLRequest) (*pb.SetTTLResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.SetTTLResponse{Result: res}, err
}

func (l *lockService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.TxnResponse{Result: res}, err
}

func (l *lockService) Import(ctx context.Context, r *pb.ImportRequest) (*pb.ImportResponse, error) {
	res, err := l.do(ctx, r)
	return &pb.ImportResponse{Result: res}, err
}

func (l *lockService) ReleaseIfOwnedByPull(ctx context.Context, r *pb.ReleaseIfOwnedByPullRequest) (*pb.ReleaseIfOwnedByPullResponse, error) {
	if r.GetPull() == 0 {
		return nil, fmt.Errorf("%w: a pull request number is needed", lockcluster.ErrInvalid)
	}
	res, err := l.decide(ctx, r, lockcluster.Release{
		Namespace: wire.NamespaceOf(r.GetNamespace()), Text: r.GetText(), Guard: lockcluster.Guard{Pull: int(r.GetPull())},
	})
	return &pb.ReleaseIfOwnedByPullResponse{Result: res}, err
}

// read calls f with the state that the caller wants to see.
func (l *lockService) read(ctx context.Context, ns string, stale bool, f func(r state.Reader)) (*pb.ReadInfo, error) {
	if view, info := l.staleView(stale); view != nil {
		f(view)
		return info, nil
	}
	info := presentInfo(stale, 0)
	err := readIn(ctx, l.node, ns, func(r state.Reader, index uint64) {
		info.Index = index
		f(r)
	})
	if err != nil {
		return nil, err
	}
	l.hint(ctx)
	return info, nil
}

// staleView returns the node's own state, nil if the caller does not want it or it says
// nothing about the locks.
func (l *lockService) staleView(wanted bool) (*state.View, *pb.ReadInfo) {
	if !wanted {
		return nil, nil
	}
	view, age := l.node.StaleView()
	if view == nil {
		return nil, nil
	}
	info := &pb.ReadInfo{Index: view.Index()}
	if age >= 0 {
		info.Age = durationpb.New(age)
	}
	return view, info
}

// presentInfo is that of an answer from the present state. A caller that would have taken
// an old one is told its age.
func presentInfo(stale bool, index uint64) *pb.ReadInfo {
	info := &pb.ReadInfo{Index: index}
	if stale {
		info.Age = durationpb.New(0)
	}
	return info
}

func (l *lockService) Get(ctx context.Context, r *pb.GetRequest) (*pb.GetResponse, error) {
	ns, text := wire.NamespaceOf(r.GetNamespace()), r.GetText()
	if err := validateKeyText(ns, text); err != nil {
		return nil, err
	}
	// The shortest lock key has two slashes in its old form; what has less
	// would make FindLock look at every lock of a repository.
	find := state.FindLock
	if strings.Count(text, "/") < 2 {
		find = state.GetLock
	}
	var lock *lockcluster.Lock
	info, err := l.read(ctx, ns, r.GetStale(), func(r state.Reader) { lock = find(r, ns, text) })
	if err != nil {
		return nil, err
	}
	return &pb.GetResponse{Lock: wire.LockToPB(lock, shownTo(r, r.GetIncludeValue())), Read: info}, nil
}

func (l *lockService) CheckCommand(ctx context.Context, r *pb.CheckCommandRequest) (*pb.CheckCommandResponse, error) {
	ns := wire.NamespaceOf(r.GetNamespace())
	if err := validateKeyText(ns, r.GetName()); err != nil {
		return nil, err
	}
	var lock *lockcluster.CommandLock
	info, err := l.read(ctx, ns, r.GetStale(), func(s state.Reader) { lock = state.GetCommandLock(s, ns, r.GetName()) })
	if err != nil {
		return nil, err
	}
	return &pb.CheckCommandResponse{CommandLock: wire.CommandLockToPB(lock, shownTo(r, r.GetIncludeValue())), Read: info}, nil
}

func (l *lockService) GetDocument(ctx context.Context, r *pb.GetDocumentRequest) (*pb.GetDocumentResponse, error) {
	ns := wire.NamespaceOf(r.GetNamespace())
	if err := validateKeyText(ns, r.GetKey()); err != nil {
		return nil, err
	}
	var doc *lockcluster.Document
	info, err := l.read(ctx, ns, r.GetStale(), func(s state.Reader) { doc = state.GetDocument(s, ns, r.GetKey()) })
	if err != nil {
		return nil, err
	}
	if doc != nil { // which is the store's memory so far; the answer takes up to twice as much
		if err := reserve(ctx, 2*len(doc.Value)); err != nil {
			return nil, err
		}
	}
	return &pb.GetDocumentResponse{Document: wire.DocumentToPB(doc, shownTo(r, true)), Read: info}, nil
}

func validateKeyText(ns, text string) error {
	if text == "" || len(text) > lockcluster.KeySizeMax {
		return fmt.Errorf("%w: a key has 1 to %d bytes", lockcluster.ErrInvalid, lockcluster.KeySizeMax)
	}
	return lockcluster.ValidateNamespace(ns)
}
