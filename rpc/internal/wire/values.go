package wire

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/lockcluster/lockcluster"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// This file translates values. "ToPB" functions make API messages of root
// types, "FromPB" functions the reverse.

// validText keeps a string fit for a protobuf string field. Keys are UTF-8
// where locks are made; this is for the rest of the world.
func validText(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}

func timeToPB(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

func offsetOf(t time.Time) int32 {
	_, offset := t.Zone()
	return int32(offset) // an offset is less than a day
}

// The wall times a record can keep: nanoseconds since 1970 in 64 bits.
var (
	timeMin = time.Unix(0, math.MinInt64)
	timeMax = time.Unix(0, math.MaxInt64)
)

func timeFromPB(ts *timestamppb.Timestamp, offsetSeconds int32) (time.Time, error) {
	if ts == nil {
		return time.Time{}, nil
	}
	t := ts.AsTime()
	const day = 24 * 60 * 60
	if ts.CheckValid() != nil || t.Before(timeMin) || t.After(timeMax) || offsetSeconds <= -day || offsetSeconds >= day {
		return time.Time{}, fmt.Errorf("%w: a time is out of range", lockcluster.ErrInvalid)
	}
	if offsetSeconds != 0 {
		t = t.In(time.FixedZone("", int(offsetSeconds)))
	}
	return t, nil
}

// timeOfPB is timeFromPB for a client, which has no use for an error.
func timeOfPB(ts *timestamppb.Timestamp, offsetSeconds int32) time.Time {
	t, _ := timeFromPB(ts, offsetSeconds)
	return t
}

func durationToPB(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

func keyToPB(k lockcluster.Key) *pb.Key {
	out := &pb.Key{}
	fillKey(out, &k)
	return out
}

func fillKey(out *pb.Key, k *lockcluster.Key) {
	out.Namespace, out.Repo, out.Path = k.Namespace, validText(k.Repo), validText(k.Path)
	out.Workspace, out.Project = validText(k.Workspace), validText(k.Project)
}

func keyFromPB(k *pb.Key) lockcluster.Key {
	return lockcluster.Key{
		Namespace: NamespaceOf(k.GetNamespace()), Repo: k.GetRepo(), Path: k.GetPath(),
		Workspace: k.GetWorkspace(), Project: k.GetProject(),
	}
}

// NamespaceOf returns the first namespace that is named, the default one if none is.
func NamespaceOf(names ...string) string {
	return cmp.Or(cmp.Or(names...), lockcluster.DefaultNamespace)
}

func ownerToPB(o lockcluster.Owner) *pb.Owner {
	out := &pb.Owner{}
	fillOwner(out, &o)
	return out
}

func fillOwner(out *pb.Owner, o *lockcluster.Owner) {
	out.Host, out.Repo, out.Pull, out.Id = validText(o.Host), validText(o.Repo), int64(o.Pull), validText(o.ID)
}

func ownerFromPB(o *pb.Owner) lockcluster.Owner {
	return lockcluster.Owner{Host: o.GetHost(), Repo: o.GetRepo(), Pull: int(o.GetPull()), ID: o.GetId()}
}

// TokenToPB returns t in the form of a message; the zero token is left out.
func TokenToPB(t lockcluster.Token) *pb.Token {
	if t.IsZero() {
		return nil
	}
	return &pb.Token{Epoch: t.Epoch, Counter: t.Counter}
}

// TokenFromPB is the reverse of [TokenToPB].
func TokenFromPB(t *pb.Token) lockcluster.Token {
	return lockcluster.Token{Epoch: t.GetEpoch(), Counter: t.GetCounter()}
}

// Shown returns what an answer may show of a stored value. nil shows nothing.
type Shown func(value []byte) []byte

func (s Shown) of(value []byte) []byte {
	if s == nil || len(value) == 0 {
		return nil
	}
	return s(value)
}

// lockParts is a lock and what hangs on it, in one piece: a listing makes many.
type lockParts struct {
	lock       pb.Lock
	key        pb.Key
	owner      pb.Owner
	token      pb.Token
	acquiredAt timestamppb.Timestamp
}

// LockToPB returns l in the form of an answer; nil stays nil.
func LockToPB(l *lockcluster.Lock, shown Shown) *pb.Lock {
	if l == nil {
		return nil
	}
	p := &lockParts{}
	out := &p.lock
	out.Key, out.Owner = &p.key, &p.owner
	fillKey(out.Key, &l.Key)
	fillOwner(out.Owner, &l.Owner)
	if !l.Token.IsZero() {
		out.Token = &p.token
		out.Token.Epoch, out.Token.Counter = l.Token.Epoch, l.Token.Counter
	}
	if !l.AcquiredAt.IsZero() {
		out.AcquiredAt = &p.acquiredAt
		out.AcquiredAt.Seconds, out.AcquiredAt.Nanos = l.AcquiredAt.Unix(), int32(l.AcquiredAt.Nanosecond()) // below 10^9
	}
	out.Text, out.User = validText(l.Key.Text()), validText(l.User)
	out.Kind, out.Priority = pb.Kind(l.Kind), pb.Priority(l.Priority)
	out.AcquiredAtOffsetSeconds = offsetOf(l.AcquiredAt)
	out.RenewedAt, out.Ttl, out.ExpiresAt = timeToPB(l.RenewedAt), durationToPB(l.TTL), timeToPB(l.ExpiresAt())
	out.LeaseEpoch, out.Revision = l.LeaseEpoch, l.Revision
	out.Value = shown.of(l.Value)
	out.AssignedSystem, out.AssignedEpoch = uint32(l.Assignment.System), l.Assignment.Epoch
	out.Session, out.Reason = l.Session, validText(l.Reason)
	return out
}

// LockFromPB is the reverse of [LockToPB].
func LockFromPB(l *pb.Lock) *lockcluster.Lock {
	if l == nil {
		return nil
	}
	return &lockcluster.Lock{
		Key: keyFromPB(l.GetKey()), Kind: lockcluster.Kind(lowByte(int32(l.GetKind()))), Owner: ownerFromPB(l.GetOwner()),
		User: l.GetUser(), Priority: lockcluster.Priority(lowByte(int32(l.GetPriority()))), Token: TokenFromPB(l.GetToken()),
		AcquiredAt: timeOfPB(l.GetAcquiredAt(), l.GetAcquiredAtOffsetSeconds()), RenewedAt: timeOfPB(l.GetRenewedAt(), 0),
		TTL: l.GetTtl().AsDuration(), LeaseEpoch: l.GetLeaseEpoch(), Revision: l.GetRevision(), Value: l.GetValue(),
		Assignment: lockcluster.Assignment{System: lockcluster.System(lowByte(int32(l.GetAssignedSystem()))), Epoch: l.GetAssignedEpoch()}, // cut off alike everywhere
		Session:    l.GetSession(), Reason: l.GetReason(),
	}
}

// CommandLockToPB returns c in the form of an answer; nil stays nil.
func CommandLockToPB(c *lockcluster.CommandLock, shown Shown) *pb.CommandLock {
	if c == nil {
		return nil
	}
	return &pb.CommandLock{
		Namespace: c.Namespace, Name: validText(c.Name), LockedAt: timeToPB(c.LockedAt),
		LockedAtOffsetSeconds: offsetOf(c.LockedAt), Token: TokenToPB(c.Token), Revision: c.Revision,
		Value: shown.of(c.Value),
	}
}

// CommandLockFromPB is the reverse of [CommandLockToPB].
func CommandLockFromPB(c *pb.CommandLock) *lockcluster.CommandLock {
	if c == nil {
		return nil
	}
	return &lockcluster.CommandLock{
		Namespace: c.GetNamespace(), Name: c.GetName(), LockedAt: timeOfPB(c.GetLockedAt(), c.GetLockedAtOffsetSeconds()),
		Token: TokenFromPB(c.GetToken()), Revision: c.GetRevision(), Value: c.GetValue(),
	}
}

// DocumentToPB returns d in the form of an answer; nil stays nil.
func DocumentToPB(d *lockcluster.Document, shown Shown) *pb.Document {
	if d == nil {
		return nil
	}
	return &pb.Document{
		Namespace: d.Namespace, Key: validText(d.Key), Value: shown.of(d.Value), Ttl: durationToPB(d.TTL),
		LeaseEpoch: d.LeaseEpoch, ArmedAt: timeToPB(d.ArmedAt), Revision: d.Revision,
	}
}

// DocumentFromPB is the reverse of [DocumentToPB].
func DocumentFromPB(d *pb.Document) *lockcluster.Document {
	if d == nil {
		return nil
	}
	return &lockcluster.Document{
		Namespace: d.GetNamespace(), Key: d.GetKey(), Value: d.GetValue(), TTL: d.GetTtl().AsDuration(),
		LeaseEpoch: d.GetLeaseEpoch(), ArmedAt: timeOfPB(d.GetArmedAt(), 0), Revision: d.GetRevision(),
	}
}

// ResultToPB returns r in the form of an answer.
func ResultToPB(r *lockcluster.Result, shown Shown) *pb.Result {
	out := &pb.Result{
		Status: pb.Status(r.Status), Index: r.Index, Lock: LockToPB(r.Lock, shown),
		CommandLock: CommandLockToPB(r.CommandLock, shown), Document: DocumentToPB(r.Document, shown),
		Token: TokenToPB(r.Token), Text: validText(r.Text), Ticket: r.Ticket, Code: validText(string(r.Code)),
	}
	for _, arg := range r.Args {
		out.Args = append(out.Args, validText(arg))
	}
	if len(r.Locks) > 0 {
		out.Locks = make([]*pb.Lock, len(r.Locks))
		for i := range r.Locks {
			out.Locks[i] = LockToPB(&r.Locks[i], shown)
		}
	}
	if len(r.Results) > 0 {
		out.Results = make([]*pb.Result, len(r.Results))
		for i := range r.Results {
			out.Results[i] = ResultToPB(&r.Results[i], shown)
		}
	}
	return out
}

// ResultFromPB is the reverse of [ResultToPB].
func ResultFromPB(r *pb.Result) lockcluster.Result {
	out := lockcluster.Result{
		Status: lockcluster.Status(lowByte(int32(r.GetStatus()))), Index: r.GetIndex(), Lock: LockFromPB(r.GetLock()),
		CommandLock: CommandLockFromPB(r.GetCommandLock()), Document: DocumentFromPB(r.GetDocument()),
		Token: TokenFromPB(r.GetToken()), Text: r.GetText(), Ticket: r.GetTicket(), Code: lockcluster.Code(r.GetCode()), Args: r.GetArgs(),
	}
	for _, l := range r.GetLocks() {
		out.Locks = append(out.Locks, *LockFromPB(l))
	}
	for _, x := range r.GetResults() {
		out.Results = append(out.Results, ResultFromPB(x))
	}
	return out
}

// ClusterStatusToPB returns s in the form of an answer.
func ClusterStatusToPB(s *lockcluster.ClusterStatus) *pb.StatusResponse {
	out := &pb.StatusResponse{
		NodeId: s.NodeID, ClusterId: s.ClusterID, Leader: s.Leader, LeaderGrpcAddress: s.LeaderGRPCAddr, Term: s.Term,
		CommitIndex: s.CommitIndex, Mode: s.Mode, ActiveSystem: s.ActiveSystem, Epoch: s.Epoch, Version: s.Version,
		Locks: s.Locks, CommandLocks: s.CommandLocks, Documents: s.Documents,
		LegacyNamespace: s.LegacyNamespace, GradualEpoch: s.GradualEpoch, GradualBase: s.GradualBase,
		Namespaces: s.Namespaces,
	}
	for _, note := range s.Notes {
		out.Notes = append(out.Notes, validText(note))
	}
	for _, m := range s.Members {
		out.Members = append(out.Members, &pb.Member{
			Id: m.ID, Address: m.Address, Role: m.Role, Suffrage: m.Suffrage, Reachable: m.Reachable,
			AppliedIndex: m.AppliedIndex, StateHash: m.StateHash, GrpcAddress: m.GRPCAddr, HttpAddress: m.HTTPAddr,
			RespAddress: m.RESPAddr, Version: m.Version, Uptime: durationToPB(m.Uptime), Problem: validText(m.Problem),
		})
	}
	return out
}

// ClusterStatusFromPB is the reverse of [ClusterStatusToPB].
func ClusterStatusFromPB(s *pb.StatusResponse) lockcluster.ClusterStatus {
	out := lockcluster.ClusterStatus{
		NodeID: s.GetNodeId(), ClusterID: s.GetClusterId(), Leader: s.GetLeader(), LeaderGRPCAddr: s.GetLeaderGrpcAddress(),
		Term: s.GetTerm(), CommitIndex: s.GetCommitIndex(), Mode: s.GetMode(), ActiveSystem: s.GetActiveSystem(),
		Epoch: s.GetEpoch(), Version: s.GetVersion(), Locks: s.GetLocks(), CommandLocks: s.GetCommandLocks(),
		Documents: s.GetDocuments(), Members: []lockcluster.MemberStatus{},
		LegacyNamespace: s.GetLegacyNamespace(), GradualEpoch: s.GetGradualEpoch(), GradualBase: s.GetGradualBase(),
		Namespaces: append([]string{}, s.GetNamespaces()...), Notes: s.GetNotes(),
	}
	for _, m := range s.GetMembers() {
		out.Members = append(out.Members, lockcluster.MemberStatus{
			ID: m.GetId(), Address: m.GetAddress(), Role: m.GetRole(), Suffrage: m.GetSuffrage(), Reachable: m.GetReachable(),
			AppliedIndex: m.GetAppliedIndex(), StateHash: m.GetStateHash(), GRPCAddr: m.GetGrpcAddress(), HTTPAddr: m.GetHttpAddress(),
			RESPAddr: m.GetRespAddress(), Version: m.GetVersion(), Uptime: m.GetUptime().AsDuration(), Problem: m.GetProblem(),
		})
	}
	return out
}

// lowByte keeps an enum value that one byte cannot hold from becoming another.
func lowByte(n int32) uint8 {
	if n < 0 || n > math.MaxUint8 {
		return math.MaxUint8
	}
	return uint8(n)
}
