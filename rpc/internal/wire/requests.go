package wire

import (
	"cmp"
	"fmt"
	"reflect"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// This file translates mutations, both ways.

func requestIDToPB(id lockcluster.RequestID) *pb.RequestMeta {
	return &pb.RequestMeta{ClientId: id.ClientID, Sequence: id.Sequence, AckedBelow: id.AckedBelow}
}

// RequestIDFromPB returns the id under which a request is to be decided.
func RequestIDFromPB(m *pb.RequestMeta) (lockcluster.RequestID, error) {
	id := lockcluster.RequestID{ClientID: m.GetClientId(), Sequence: m.GetSequence(), AckedBelow: m.GetAckedBelow()}
	if id.ClientID == "" && id.Sequence != 0 {
		return id, fmt.Errorf("%w: a request id needs a client id", lockcluster.ErrInvalid)
	}
	return id, nil
}

// Message is a request of the API that changes something.
type Message interface {
	proto.Message
	GetMeta() *pb.RequestMeta
}

// form says how a request type stands in the API.
type form struct {
	toPB func(lockcluster.Request) (Message, error)
	// fromPB gets the namespace of the request that m is a part of, empty if it
	// stands alone.
	fromPB func(m Message, ns string) (lockcluster.Request, error)

	method             string // that takes the message
	response           protoreflect.MessageType
	meta, includeValue protoreflect.FieldDescriptor // the latter is nil where no values are answered
	operation          protoreflect.FieldDescriptor // of pb.Operation; nil if it cannot be part of a transaction
}

// forms has the form of each request type that clients may send, by the Go type of the
// request and by that of its message.
var forms = map[reflect.Type]*form{}

func init() {
	addForm(sure(acquireToPB), acquireFromPB)
	addForm(sure(releaseToPB), releaseFromPB)
	addForm(sure(releaseByPullToPB), releaseByPullFromPB)
	addForm(sure(lockCommandToPB), lockCommandFromPB)
	addForm(sure(unlockCommandToPB), unlockCommandFromPB)
	addForm(sure(putToPB), putFromPB)
	addForm(sure(deleteToPB), deleteFromPB)
	addForm(sure(setTTLToPB), setTTLFromPB)
	addForm(txnToPB, txnFromPB)
	addForm(sure(importToPB), importFromPB)
	addForm(sure(acquireBatchToPB), acquireBatchFromPB)
	addForm(sure(cancelWaitToPB), cancelWaitFromPB)
	addForm(sure(extendToPB), extendFromPB)
	addForm(sure(openSessionToPB), openSessionFromPB)
	addForm(sure(keepAliveToPB), keepAliveFromPB)
	addForm(sure(closeSessionToPB), closeSessionFromPB)
	addForm(sure(forceReleaseToPB), forceReleaseFromPB)
	addForm(sure(setMaintenanceToPB), setMaintenanceFromPB)
	addForm(sure(putUserToPB), putUserFromPB)
	addForm(sure(removeUserToPB), removeUserFromPB)
}

// sure is the conversion f, which cannot fail.
func sure[From, To any](f func(From) To) func(From) (To, error) {
	return func(from From) (To, error) { return f(from), nil }
}

// addForm adds the form of request type R, whose message is M. The table of request
// types names the method that takes it.
func addForm[R lockcluster.Request, M Message](toPB func(R) (M, error), fromPB func(M, string) (R, error)) {
	in := (*new(M)).ProtoReflect().Descriptor()
	service := pb.File_rpc_lockcluster_v1_lock_proto.Services().ByName("LockService")
	method := service.Methods().ByName(protoreflect.Name(command.TypeOf(*new(R)).Method))
	if method == nil || method.Input() != in {
		panic(fmt.Sprintf("no method for %T takes %s", *new(R), in.FullName()))
	}
	out, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err != nil {
		panic(err)
	}
	f := &form{
		toPB:   func(req lockcluster.Request) (Message, error) { return toPB(req.(R)) },
		fromPB: func(m Message, ns string) (lockcluster.Request, error) { return fromPB(m.(M), ns) },
		method: fmt.Sprintf("/%s/%s", service.FullName(), method.Name()), response: out,
		meta: in.Fields().ByName("meta"), includeValue: in.Fields().ByName("include_value"),
	}
	operations := (*pb.Operation)(nil).ProtoReflect().Descriptor().Fields()
	for i := range operations.Len() {
		if operations.Get(i).Message() == in {
			f.operation = operations.Get(i)
		}
	}
	forms[reflect.TypeFor[R]()], forms[reflect.TypeFor[M]()] = f, f
}

// Mutation is a request in the form of its call.
type Mutation struct {
	Method string
	In     Message
	Out    response
}

// response is the answer to a mutation.
type response interface {
	proto.Message
	GetResult() *pb.Result
}

// NewMutation returns the call that has req decided under id. values asks for the
// stored values in its answer.
func NewMutation(id lockcluster.RequestID, req lockcluster.Request, values bool) (m Mutation, err error) {
	f := forms[reflect.TypeOf(req)]
	if f == nil {
		return m, fmt.Errorf("%w: %T is not for clients", lockcluster.ErrInvalid, req)
	}
	in, err := f.toPB(req)
	if err != nil {
		return m, err
	}
	in.ProtoReflect().Set(f.meta, protoreflect.ValueOfMessage(requestIDToPB(id).ProtoReflect()))
	if values && f.includeValue != nil {
		in.ProtoReflect().Set(f.includeValue, protoreflect.ValueOfBool(true))
	}
	return Mutation{f.method, in, f.response.New().Interface().(response)}, nil
}

// RequestFromPB returns the request that a message stands for.
func RequestFromPB(m Message) (lockcluster.Request, error) {
	return forms[reflect.TypeOf(m)].fromPB(m, "")
}

func ttlFromPB(d *durationpb.Duration) (time.Duration, error) {
	if d == nil {
		return 0, nil
	}
	if d.CheckValid() != nil {
		return 0, fmt.Errorf("%w: a TTL is out of range", lockcluster.ErrInvalid)
	}
	return d.AsDuration(), nil
}

func acquireToPB(r lockcluster.Acquire) *pb.AcquireRequest {
	return &pb.AcquireRequest{
		Key: keyToPB(r.Key), Owner: ownerToPB(r.Owner), User: validText(r.User), Priority: pb.Priority(r.Priority),
		Ttl: durationToPB(r.TTL), AcquiredAt: timeToPB(r.AcquiredAt), AcquiredAtOffsetSeconds: offsetOf(r.AcquiredAt), Value: r.Value,
	}
}

func acquireFromPB(r *pb.AcquireRequest, ns string) (lockcluster.Acquire, error) {
	ttl, err := ttlFromPB(r.GetTtl())
	if err != nil {
		return lockcluster.Acquire{}, err
	}
	at, err := timeFromPB(r.GetAcquiredAt(), r.GetAcquiredAtOffsetSeconds())
	if err != nil {
		return lockcluster.Acquire{}, err
	}
	key := keyFromPB(r.GetKey())
	key.Namespace = cmp.Or(ns, key.Namespace)
	return lockcluster.Acquire{
		Key: key, Owner: ownerFromPB(r.GetOwner()), User: r.GetUser(),
		Priority: lockcluster.Priority(lowByte(int32(r.GetPriority()))), TTL: ttl, AcquiredAt: at, Value: r.GetValue(),
	}, nil
}

func releaseToPB(r lockcluster.Release) *pb.ReleaseRequest {
	out := &pb.ReleaseRequest{Namespace: r.Namespace, Text: r.Text, Keep: durationToPB(r.Keep)}
	if g := r.Guard; g != (lockcluster.Guard{}) {
		out.Guard = &pb.Guard{Pull: int64(g.Pull), Token: TokenToPB(g.Token), Revision: g.Revision}
		if g.Owner != nil {
			out.Guard.Owner = ownerToPB(*g.Owner)
		}
	}
	return out
}

func releaseFromPB(r *pb.ReleaseRequest, ns string) (lockcluster.Release, error) {
	g := r.GetGuard()
	keep, err := ttlFromPB(r.GetKeep())
	out := lockcluster.Release{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Text: r.GetText(), Keep: keep,
		Guard: lockcluster.Guard{Pull: int(g.GetPull()), Token: TokenFromPB(g.GetToken()), Revision: g.GetRevision()},
	}
	if g.GetOwner() != nil {
		owner := ownerFromPB(g.GetOwner())
		out.Guard.Owner = &owner
	}
	return out, err
}

func releaseByPullToPB(r lockcluster.ReleaseByPull) *pb.ReleaseByPullRequest {
	return &pb.ReleaseByPullRequest{Namespace: r.Namespace, Repo: r.Repo, Pull: int64(r.Pull), Host: r.Host, MaxToken: TokenToPB(r.MaxToken)}
}

func releaseByPullFromPB(r *pb.ReleaseByPullRequest, ns string) (lockcluster.ReleaseByPull, error) {
	return lockcluster.ReleaseByPull{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Repo: r.GetRepo(), Pull: int(r.GetPull()), Host: r.GetHost(), MaxToken: TokenFromPB(r.GetMaxToken()),
	}, nil
}

func lockCommandToPB(r lockcluster.LockCommand) *pb.LockCommandRequest {
	return &pb.LockCommandRequest{
		Namespace: r.Namespace, Name: r.Name, LockedAt: timeToPB(r.LockedAt), LockedAtOffsetSeconds: offsetOf(r.LockedAt), Value: r.Value,
	}
}

func lockCommandFromPB(r *pb.LockCommandRequest, ns string) (lockcluster.LockCommand, error) {
	at, err := timeFromPB(r.GetLockedAt(), r.GetLockedAtOffsetSeconds())
	return lockcluster.LockCommand{Namespace: NamespaceOf(ns, r.GetNamespace()), Name: r.GetName(), LockedAt: at, Value: r.GetValue()}, err
}

func unlockCommandToPB(r lockcluster.UnlockCommand) *pb.UnlockCommandRequest {
	return &pb.UnlockCommandRequest{Namespace: r.Namespace, Name: r.Name, Revision: r.Revision, Token: TokenToPB(r.Token)}
}

func unlockCommandFromPB(r *pb.UnlockCommandRequest, ns string) (lockcluster.UnlockCommand, error) {
	return lockcluster.UnlockCommand{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Name: r.GetName(), Revision: r.GetRevision(), Token: TokenFromPB(r.GetToken()),
	}, nil
}

func putToPB(r lockcluster.PutDocument) *pb.PutDocumentRequest {
	return &pb.PutDocumentRequest{
		Namespace: r.Namespace, Key: r.Key, Value: r.Value, Condition: pb.PutCondition(r.Condition),
		Ttl: durationToPB(r.TTL), KeepTtl: r.KeepTTL, Revision: r.Revision,
	}
}

func putFromPB(r *pb.PutDocumentRequest, ns string) (lockcluster.PutDocument, error) {
	ttl, err := ttlFromPB(r.GetTtl())
	return lockcluster.PutDocument{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Key: r.GetKey(), Value: r.GetValue(),
		Condition: lockcluster.PutCondition(lowByte(int32(r.GetCondition()))), TTL: ttl, KeepTTL: r.GetKeepTtl(), Revision: r.GetRevision(),
	}, err
}

func deleteToPB(r lockcluster.DeleteDocument) *pb.DeleteDocumentRequest {
	return &pb.DeleteDocumentRequest{Namespace: r.Namespace, Key: r.Key, Revision: r.Revision}
}

func deleteFromPB(r *pb.DeleteDocumentRequest, ns string) (lockcluster.DeleteDocument, error) {
	return lockcluster.DeleteDocument{Namespace: NamespaceOf(ns, r.GetNamespace()), Key: r.GetKey(), Revision: r.GetRevision()}, nil
}

func setTTLToPB(r lockcluster.SetTTL) *pb.SetTTLRequest {
	return &pb.SetTTLRequest{Namespace: r.Namespace, Key: r.Key, Ttl: durationToPB(r.TTL)}
}

func setTTLFromPB(r *pb.SetTTLRequest, ns string) (lockcluster.SetTTL, error) {
	ttl, err := ttlFromPB(r.GetTtl())
	return lockcluster.SetTTL{Namespace: NamespaceOf(ns, r.GetNamespace()), Key: r.GetKey(), TTL: ttl}, err
}

func txnToPB(r lockcluster.Txn) (*pb.TxnRequest, error) {
	out := &pb.TxnRequest{Namespace: r.Namespace}
	for _, c := range r.Conditions {
		out.Conditions = append(out.Conditions, &pb.Condition{Kind: pb.RecordKind(c.Kind), Key: c.Key, Revision: c.Revision})
	}
	for _, c := range r.Ranges {
		out.Ranges = append(out.Ranges, &pb.RangeCondition{Kind: pb.RecordKind(c.Kind), Prefix: c.Prefix, Digest: c.Digest})
	}
	base, _ := lockcluster.BaseNamespace(r.Namespace)
	for _, req := range r.Requests {
		if ns := command.NamespaceOf(req); ns != r.Namespace && ns != base && ns != "" {
			return nil, fmt.Errorf("%w: a transaction in namespace %s holds a request for %s", lockcluster.ErrInvalid, r.Namespace, ns)
		}
		f := forms[reflect.TypeOf(req)]
		if f == nil || f.operation == nil {
			return nil, fmt.Errorf("%w: a transaction cannot hold %T", lockcluster.ErrInvalid, req)
		}
		m, err := f.toPB(req)
		if err != nil {
			return nil, err
		}
		op := &pb.Operation{}
		op.ProtoReflect().Set(f.operation, protoreflect.ValueOfMessage(m.ProtoReflect()))
		out.Operations = append(out.Operations, op)
	}
	return out, nil
}

func txnFromPB(r *pb.TxnRequest, _ string) (lockcluster.Txn, error) {
	out := lockcluster.Txn{Namespace: NamespaceOf(r.GetNamespace())}
	for _, c := range r.GetConditions() {
		out.Conditions = append(out.Conditions, lockcluster.Condition{
			Kind: lockcluster.RecordKind(lowByte(int32(c.GetKind()))), Key: c.GetKey(), Revision: c.GetRevision(),
		})
	}
	for _, c := range r.GetRanges() {
		out.Ranges = append(out.Ranges, lockcluster.RangeCondition{
			Kind: lockcluster.RecordKind(lowByte(int32(c.GetKind()))), Prefix: c.GetPrefix(), Digest: c.GetDigest(),
		})
	}
	inherited := out.Namespace
	if lockcluster.IsAgentNamespace(inherited) {
		inherited = ""
	}
	for _, op := range r.GetOperations() {
		o := op.ProtoReflect()
		field := o.WhichOneof(o.Descriptor().Oneofs().Get(0))
		if field == nil {
			return out, fmt.Errorf("%w: an operation of the transaction is empty, or newer than this node", lockcluster.ErrInvalid)
		}
		m := o.Get(field).Message().Interface().(Message)
		req, err := forms[reflect.TypeOf(m)].fromPB(m, inherited)
		if err != nil {
			return out, err
		}
		out.Requests = append(out.Requests, req)
	}
	return out, nil
}

func importToPB(r lockcluster.Import) *pb.ImportRequest {
	out := &pb.ImportRequest{Namespace: r.Namespace}
	for _, l := range r.Locks {
		out.Locks = append(out.Locks, acquireToPB(l))
	}
	for _, c := range r.CommandLocks {
		out.CommandLocks = append(out.CommandLocks, lockCommandToPB(c))
	}
	for _, d := range r.Documents {
		out.Documents = append(out.Documents, putToPB(d))
	}
	return out
}

func importFromPB(r *pb.ImportRequest, _ string) (lockcluster.Import, error) {
	out := lockcluster.Import{Namespace: NamespaceOf(r.GetNamespace())}
	for _, l := range r.GetLocks() {
		req, err := acquireFromPB(l, out.Namespace)
		if err != nil {
			return out, err
		}
		out.Locks = append(out.Locks, req)
	}
	for _, c := range r.GetCommandLocks() {
		req, err := lockCommandFromPB(c, out.Namespace)
		if err != nil {
			return out, err
		}
		out.CommandLocks = append(out.CommandLocks, req)
	}
	for _, d := range r.GetDocuments() {
		req, err := putFromPB(d, out.Namespace)
		if err != nil {
			return out, err
		}
		out.Documents = append(out.Documents, req)
	}
	return out, nil
}
