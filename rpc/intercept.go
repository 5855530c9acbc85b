package rpc

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// answerMarginMax is how much earlier than the caller the server gives up, so
// that its answer, which knows more than "the time is up", arrives in time.
const answerMarginMax = 50 * time.Millisecond

// answerMargin is that of a caller who waits for so long.
func answerMargin(wait time.Duration) time.Duration { return min(answerMarginMax, wait/10) }

// interceptUnary is all that surrounds a unary handler: a deadline, the mapping
// of errors, recovery and metrics. It is one function because every layer
// costs each call.
func (s *Server) interceptUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	start := time.Now()
	ctx, cancel := s.deadline(ctx, start)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			resp, err = nil, s.recovered(info.FullMethod, p)
		}
		if err != nil {
			resp, err = nil, wire.ErrorToStatus(err, identity(req))
		}
		s.metrics.observe(info.FullMethod, start, status.Code(err))
	}()
	changes := s.userChanges()
	if ctx, _, err = s.admit(ctx, info.FullMethod, req); err != nil {
		return nil, err
	}
	message, _ := req.(proto.Message)
	if err = reserveRequest(ctx, message); err != nil {
		return nil, err
	}
	if resp, err = handler(ctx, req); err == nil {
		err = reserveFor(ctx, req, resp)
	}
	if err == nil && s.userChanges() != changes && accessOf(info.FullMethod).role == lockcluster.RoleViewer {
		// A node that was behind may have heard only now that the caller was removed before.
		_, _, err = s.admit(ctx, info.FullMethod, req)
	}
	return resp, err
}

func (s *Server) interceptStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	start := time.Now()
	ctx, cancel := stream.Context(), context.CancelFunc(func() {})
	if _, ok := ctx.Deadline(); !ok && !endless[info.FullMethod] {
		ctx, cancel = context.WithTimeout(ctx, wire.StreamTimeout)
	}
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			err = s.recovered(info.FullMethod, p)
		}
		err = wire.ErrorToStatus(err, lockcluster.RequestID{})
		s.metrics.observe(info.FullMethod, start, status.Code(err))
	}()
	ctx, who, err := s.admit(ctx, info.FullMethod, nil)
	if err != nil {
		return err
	}
	var bounded grpc.ServerStream = &boundedStream{ServerStream: stream, ctx: ctx, conn: securedConn(ctx)}
	if who != nil && info.FullMethod != pb.LockService_Session_FullMethodName { // that one looks at each of its calls
		bounded = &securedStream{ServerStream: bounded, server: s, method: info.FullMethod, who: who}
	}
	return handler(srv, bounded)
}

// endless are the streams that live as long as their caller likes; they end
// when the server closes.
var endless = map[string]bool{
	pb.LockService_Events_FullMethodName:                             true,
	pb.LockService_Session_FullMethodName:                            true,
	pb.ClusterService_Audit_FullMethodName:                           true,
	"/grpc.health.v1.Health/Watch":                                   true,
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      true,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": true,
}

type boundedStream struct {
	grpc.ServerStream
	ctx  context.Context // grpc's own way to give a stream another context
	conn *auth.Conn      // nil: not encrypted
}

func (b *boundedStream) Context() context.Context { return b.ctx }

// RecvMsg implements [grpc.ServerStream].
func (b *boundedStream) RecvMsg(m any) error {
	err := b.ServerStream.RecvMsg(m)
	if b.conn != nil {
		b.conn.Arrived()
	}
	return err
}

// deadline returns ctx with the deadline that handlers keep.
func (s *Server) deadline(ctx context.Context, now time.Time) (context.Context, context.CancelFunc) {
	if _, ok := ctx.(*sessionCall); ok {
		return ctx, func() {} // it has that deadline
	}
	at, ok := ctx.Deadline()
	if !ok {
		return context.WithDeadline(ctx, now.Add(s.cfg.RequestTimeout))
	}
	return context.WithDeadline(ctx, at.Add(-answerMargin(at.Sub(now))))
}

// recovered makes an error of a panic. The panic's value may hold stored
// values, so only its type and the stack are logged.
func (s *Server) recovered(method string, p any) error {
	s.log.Error("handler panicked", "method", method, "type", fmt.Sprintf("%T", p), "stack", string(debug.Stack()))
	return errPanicked
}

var errPanicked = errors.New("the node failed while it served the call; its log says more")

// identity returns the request id that a message carries, if any.
func identity(req any) lockcluster.RequestID {
	m, ok := req.(interface{ GetMeta() *pb.RequestMeta })
	if !ok {
		return lockcluster.RequestID{}
	}
	id, _ := wire.RequestIDFromPB(m.GetMeta()) // bad ones are refused elsewhere
	return id
}
