package command

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command/logpb"
)

// Type holds what lockcluster knows about one type of request. The table [types] is
// the only list of them: a new type is an entry there, a method of [Rules], and a
// message of the log and, if clients may send it, of the API.
type Type struct {
	Name       string           // in metrics, reports and the names of golden files
	Permission lockcluster.Role // what its sender must have
	// Method is that of the gRPC API's LockService; empty if clients cannot send it.
	Method string
	// InTransaction: it may be part of a [lockcluster.Txn].
	InTransaction bool
	// Legacy: a legacy system can decide it, too.
	Legacy bool
	// LeaderOnly: only the leader proposes it, no other node forwards it.
	LeaderOnly bool
	// Level is the lowest of the rules that know it; 0: all do. A cluster with a node
	// that does not know it refuses it.
	Level int
	// Quiet: it leaves no line in the audit log, because nodes or clients send it all the time.
	Quiet bool
	// Grows: it stores documents or many records, and is refused while a disk is full.
	Grows bool
	// Urgent: it frees locks or places, or keeps what somebody holds. A part of each queue is for such requests alone, so
	// that they are taken while a node has more requests than it can take.
	Urgent bool

	Zero lockcluster.Request // of this type, with nothing set

	decide    func(Rules, lockcluster.Request) lockcluster.Result
	validate  func(lockcluster.Request) error
	toPB      func(*logpb.Command, lockcluster.Request) error
	fromPB    func(proto.Message) (lockcluster.Request, error)
	namespace func(lockcluster.Request) string
	record    func(lockcluster.Request) lockcluster.RecordRef
	parts     func(lockcluster.Request) []lockcluster.Request
	ttl       func(lockcluster.Request) time.Duration
	value     func(lockcluster.Request) []byte
	features  func(lockcluster.Request) []lockcluster.Feature
	level     func(lockcluster.Request) int
}

// Rules decides requests that are valid. Package fsm/state has the rules.
type Rules interface {
	Acquire(lockcluster.Acquire) lockcluster.Result
	Release(lockcluster.Release) lockcluster.Result
	ReleaseByPull(lockcluster.ReleaseByPull) lockcluster.Result
	LockCommand(lockcluster.LockCommand) lockcluster.Result
	UnlockCommand(lockcluster.UnlockCommand) lockcluster.Result
	PutDocument(lockcluster.PutDocument) lockcluster.Result
	DeleteDocument(lockcluster.DeleteDocument) lockcluster.Result
	SetTTL(lockcluster.SetTTL) lockcluster.Result
	Txn(lockcluster.Txn) lockcluster.Result
	Import(lockcluster.Import) lockcluster.Result
	Expire(lockcluster.Expire) lockcluster.Result
	RegisterNode(lockcluster.RegisterNode) lockcluster.Result
	Checkpoint(lockcluster.Checkpoint) lockcluster.Result
	BumpEpoch(lockcluster.BumpEpoch) lockcluster.Result
	SetMigration(lockcluster.SetMigration) lockcluster.Result
	SetConfig(lockcluster.SetConfig) lockcluster.Result
	Mirror(lockcluster.Mirror) lockcluster.Result
	Shadow(lockcluster.Shadow) lockcluster.Result
	Routed(lockcluster.Routed) lockcluster.Result
	Resolve(lockcluster.Resolve) lockcluster.Result
	AcquireBatch(lockcluster.AcquireBatch) lockcluster.Result
	CancelWait(lockcluster.CancelWait) lockcluster.Result
	Extend(lockcluster.Extend) lockcluster.Result
	OpenSession(lockcluster.OpenSession) lockcluster.Result
	KeepAlive(lockcluster.KeepAlive) lockcluster.Result
	CloseSession(lockcluster.CloseSession) lockcluster.Result
	ForceRelease(lockcluster.ForceRelease) lockcluster.Result
	SetMaintenance(lockcluster.SetMaintenance) lockcluster.Result
	PutUser(lockcluster.PutUser) lockcluster.Result
	RemoveUser(lockcluster.RemoveUser) lockcluster.Result
	AdminAction(lockcluster.AdminAction) lockcluster.Result
}

// form is the part of a table entry that depends on the request's Go type R and its
// message M in the log.
type form[R lockcluster.Request, M proto.Message] struct {
	decide   func(Rules, R) lockcluster.Result
	validate func(R) error
	toPB     func(R) (M, error)
	fromPB   func(M) (R, error)

	// What follows is left out where it makes no sense.
	namespace func(R) string
	record    func(R) lockcluster.RecordRef // the one record that the request is about
	parts     func(R) []lockcluster.Request // requests in it; [lockcluster.Result.Results] answers them
	ttl       func(R) time.Duration
	value     func(R) []byte                // stored bytes
	features  func(R) []lockcluster.Feature // that must be on
	level     func(R) int                   // where [Type.Level] is that of some requests only
}

// Types returns all types of request.
func Types() []*Type { return types }

var (
	typesByGo    = map[reflect.Type]*Type{}             // by the request's Go type
	typesByField = map[protoreflect.FieldNumber]*Type{} // by the field of logpb.Command that holds it
)

// entry completes t and puts it into the indexes.
func entry[R lockcluster.Request, M proto.Message](t Type, f form[R, M]) *Type {
	t.Zero = *new(R)
	field := commandField((*new(M)).ProtoReflect().Descriptor())
	t.decide = func(rules Rules, req lockcluster.Request) lockcluster.Result { return f.decide(rules, req.(R)) }
	t.validate = func(req lockcluster.Request) error { return f.validate(req.(R)) }
	t.toPB = func(pb *logpb.Command, req lockcluster.Request) error {
		m, err := f.toPB(req.(R))
		if err == nil {
			pb.ProtoReflect().Set(field, protoreflect.ValueOfMessage(m.ProtoReflect()))
		}
		return err
	}
	t.fromPB = func(m proto.Message) (lockcluster.Request, error) { return f.fromPB(m.(M)) }
	t.namespace, t.record, t.parts = anyRequest(f.namespace), anyRequest(f.record), anyRequest(f.parts)
	t.ttl, t.value, t.features, t.level = anyRequest(f.ttl), anyRequest(f.value), anyRequest(f.features), anyRequest(f.level)
	typesByGo[reflect.TypeFor[R]()], typesByField[field.Number()] = &t, &t
	return &t
}

// commandField returns the field of logpb.Command that holds messages of that type.
func commandField(m protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	fields := requestField.Fields()
	for i := range fields.Len() {
		if fields.Get(i).Message() == m {
			return fields.Get(i)
		}
	}
	panic(fmt.Sprintf("no field of a command in the log holds a %s", m.FullName()))
}

// requestField is the choice of requests in logpb.Command.
var requestField = (*logpb.Command)(nil).ProtoReflect().Descriptor().Oneofs().ByName("request")

// anyRequest returns f for any request, or what returns nothing if f is nil.
func anyRequest[R lockcluster.Request, V any](f func(R) V) func(lockcluster.Request) V {
	if f == nil {
		return func(lockcluster.Request) (none V) { return none }
	}
	return func(req lockcluster.Request) V { return f(req.(R)) }
}

// sure is the conversion f, which cannot fail.
func sure[From, To any](f func(From) To) func(From) (To, error) {
	return func(from From) (To, error) { return f(from), nil }
}

// unknown is the type of what is no request of this build.
var unknown = &Type{
	Name:      "other",
	namespace: anyRequest[lockcluster.Request, string](nil),
	record:    anyRequest[lockcluster.Request, lockcluster.RecordRef](nil),
	parts:     anyRequest[lockcluster.Request, []lockcluster.Request](nil),
	ttl:       anyRequest[lockcluster.Request, time.Duration](nil),
	value:     anyRequest[lockcluster.Request, []byte](nil),
	features:  anyRequest[lockcluster.Request, []lockcluster.Feature](nil),
	level:     anyRequest[lockcluster.Request, int](nil),
	validate: func(req lockcluster.Request) error {
		return fmt.Errorf("%w: unknown request type %T", lockcluster.ErrInvalid, req)
	},
}

// TypeOf returns the type of a request, named "other" if this build does not know it.
func TypeOf(req lockcluster.Request) *Type {
	if t, ok := typesByGo[reflect.TypeOf(req)]; ok {
		return t
	}
	return unknown
}

// Validate reports why req cannot be decided, as an error that wraps
// [lockcluster.ErrInvalid]. It depends on req alone: servers call it before they
// propose, the rules call it again.
func Validate(req lockcluster.Request) error { return TypeOf(req).validate(req) }

// ForClients reports whether clients may send requests of this type.
func (t *Type) ForClients() bool { return t.Method != "" }

// Decide has rules decide a valid request of this type.
func (t *Type) Decide(rules Rules, req lockcluster.Request) lockcluster.Result {
	return t.decide(rules, req)
}

// NamespaceOf returns the namespace that req is about, empty when it is about the
// cluster itself.
func NamespaceOf(req lockcluster.Request) string { return TypeOf(req).namespace(req) }

// RecordOf returns the one record that req reads or changes; its Kind is 0 if there
// may be several, or none.
func RecordOf(req lockcluster.Request) lockcluster.RecordRef { return TypeOf(req).record(req) }

// PartsOf returns the requests that req consists of, in the order in which
// [lockcluster.Result.Results] answers them.
func PartsOf(req lockcluster.Request) []lockcluster.Request { return TypeOf(req).parts(req) }

// Unrouted returns the request inside a [lockcluster.Routed], and any other as it is.
func Unrouted(req lockcluster.Request) lockcluster.Request {
	if r, ok := req.(lockcluster.Routed); ok {
		return r.Request
	}
	return req
}

// LevelOf returns the lowest level of the rules that know req and all that it consists of.
func LevelOf(req lockcluster.Request) int {
	req = Unrouted(req)
	level := max(TypeOf(req).Level, TypeOf(req).level(req))
	if namesAgentNamespace(req) {
		level = max(level, LevelReplicas)
	}
	for _, part := range PartsOf(req) {
		level = max(level, LevelOf(part))
	}
	return level
}

// namesAgentNamespace reports whether req has an agent namespace in a field where it is valid, and
// invalid for nodes below [LevelReplicas]. [NamespaceOf] and [PartsOf] do not show all such fields.
func namesAgentNamespace(req lockcluster.Request) bool {
	ns := NamespaceOf(req)
	switch r := req.(type) {
	case lockcluster.Expire:
		ns = r.Namespace
	case lockcluster.Resolve:
		ns = r.Namespace
	case lockcluster.Shadow:
		return lockcluster.IsAgentNamespace(r.Namespace) || slices.ContainsFunc(r.Requests, namesAgentNamespace)
	case lockcluster.Import:
		if slices.ContainsFunc(r.CommandLocks, func(c lockcluster.LockCommand) bool { return lockcluster.IsAgentNamespace(c.Namespace) }) ||
			slices.ContainsFunc(r.Documents, func(d lockcluster.PutDocument) bool { return lockcluster.IsAgentNamespace(d.Namespace) }) {
			return true
		}
	}
	return lockcluster.IsAgentNamespace(ns)
}

// IsBookkeeping reports whether req changes nothing but records of an agent namespace.
func IsBookkeeping(req lockcluster.Request) bool {
	base, isAgent := lockcluster.BaseNamespace(NamespaceOf(req))
	return isAgent && !Concerns(req, base)
}

// Grows reports whether req stores documents or many records.
func Grows(req lockcluster.Request) bool {
	req = Unrouted(req)
	return TypeOf(req).Grows || slices.ContainsFunc(PartsOf(req), Grows)
}

// TTLOf returns how long the record that req makes or changes will last, 0 if without end.
func TTLOf(req lockcluster.Request) time.Duration { return TypeOf(req).ttl(req) }

// ValueOf returns the bytes that req stores; they belong to the request.
func ValueOf(req lockcluster.Request) []byte { return TypeOf(req).value(req) }

// FeaturesOf returns the features without which req is refused.
func FeaturesOf(req lockcluster.Request) []lockcluster.Feature { return TypeOf(req).features(req) }

// Concerns reports whether a request of a client reads or changes namespace ns.
func Concerns(req lockcluster.Request, ns string) bool {
	t := TypeOf(req)
	return t.ForClients() && (t.namespace(req) == ns ||
		slices.ContainsFunc(t.parts(req), func(part lockcluster.Request) bool { return Concerns(part, ns) }))
}
