package wire

import (
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/lockcluster/lockcluster"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// This file translates sessions, and requests that wait.

func acquireBatchToPB(r lockcluster.AcquireBatch) *pb.AcquireBatchRequest {
	out := &pb.AcquireBatchRequest{Wait: r.Wait, Async: r.Async, Timeout: durationToPB(r.Timeout), Session: r.Session, Reason: validText(r.Reason), Heartbeat: durationToPB(r.Heartbeat)}
	for _, l := range r.Locks {
		out.Locks = append(out.Locks, acquireToPB(l))
	}
	return out
}

func acquireBatchFromPB(r *pb.AcquireBatchRequest, _ string) (lockcluster.AcquireBatch, error) {
	timeout, err := ttlFromPB(r.GetTimeout())
	out := lockcluster.AcquireBatch{Wait: r.GetWait(), Async: r.GetAsync(), Timeout: timeout, Session: r.GetSession(), Reason: r.GetReason()}
	if err == nil {
		out.Heartbeat, err = ttlFromPB(r.GetHeartbeat())
	}
	for _, l := range r.GetLocks() {
		lock, lockErr := acquireFromPB(l, "")
		if lockErr != nil {
			return out, lockErr
		}
		out.Locks = append(out.Locks, lock)
	}
	return out, err
}

func cancelWaitToPB(r lockcluster.CancelWait) *pb.CancelWaitRequest {
	out := &pb.CancelWaitRequest{Namespace: r.Namespace, Ticket: r.Ticket}
	if r.Owner != nil {
		out.Owner = ownerToPB(*r.Owner)
	}
	return out
}

func cancelWaitFromPB(r *pb.CancelWaitRequest, ns string) (lockcluster.CancelWait, error) {
	out := lockcluster.CancelWait{Namespace: NamespaceOf(ns, r.GetNamespace()), Ticket: r.GetTicket()}
	if r.GetOwner() != nil {
		owner := ownerFromPB(r.GetOwner())
		out.Owner = &owner
	}
	return out, nil
}

func extendToPB(r lockcluster.Extend) *pb.ExtendRequest {
	of := releaseToPB(lockcluster.Release{Namespace: r.Namespace, Text: r.Text, Guard: r.Guard})
	return &pb.ExtendRequest{Namespace: of.Namespace, Text: of.Text, Guard: of.Guard, Ttl: durationToPB(r.TTL)}
}

func extendFromPB(r *pb.ExtendRequest, ns string) (lockcluster.Extend, error) {
	of, err := releaseFromPB(&pb.ReleaseRequest{Namespace: r.GetNamespace(), Text: r.GetText(), Guard: r.GetGuard()}, ns)
	if err != nil {
		return lockcluster.Extend{}, err
	}
	ttl, err := ttlFromPB(r.GetTtl())
	return lockcluster.Extend{Namespace: of.Namespace, Text: of.Text, Guard: of.Guard, TTL: ttl}, err
}

func openSessionToPB(r lockcluster.OpenSession) *pb.OpenSessionRequest {
	return &pb.OpenSessionRequest{
		Namespace: r.Namespace, Session: r.Session, Name: validText(r.Name), Ttl: durationToPB(r.TTL), LockDelay: durationToPB(r.LockDelay),
	}
}

func openSessionFromPB(r *pb.OpenSessionRequest, ns string) (lockcluster.OpenSession, error) {
	ttl, err := ttlFromPB(r.GetTtl())
	if err != nil {
		return lockcluster.OpenSession{}, err
	}
	delay, err := ttlFromPB(r.GetLockDelay())
	return lockcluster.OpenSession{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Session: r.GetSession(), Name: r.GetName(), TTL: ttl, LockDelay: delay,
	}, err
}

func keepAliveToPB(r lockcluster.KeepAlive) *pb.KeepAliveRequest {
	return &pb.KeepAliveRequest{Namespace: r.Namespace, Session: r.Session, Ticket: r.Ticket}
}

func keepAliveFromPB(r *pb.KeepAliveRequest, ns string) (lockcluster.KeepAlive, error) {
	return lockcluster.KeepAlive{Namespace: NamespaceOf(ns, r.GetNamespace()), Session: r.GetSession(), Ticket: r.GetTicket()}, nil
}

func closeSessionToPB(r lockcluster.CloseSession) *pb.CloseSessionRequest {
	return &pb.CloseSessionRequest{Namespace: r.Namespace, Session: r.Session}
}

func closeSessionFromPB(r *pb.CloseSessionRequest, ns string) (lockcluster.CloseSession, error) {
	return lockcluster.CloseSession{Namespace: NamespaceOf(ns, r.GetNamespace()), Session: r.GetSession()}, nil
}

func forceReleaseToPB(r lockcluster.ForceRelease) *pb.ForceReleaseRequest {
	return &pb.ForceReleaseRequest{
		Namespace: r.Namespace, Text: r.Text, Token: TokenToPB(r.Token), Actor: validText(r.Actor), Reason: validText(r.Reason),
	}
}

func forceReleaseFromPB(r *pb.ForceReleaseRequest, ns string) (lockcluster.ForceRelease, error) {
	return lockcluster.ForceRelease{
		Namespace: NamespaceOf(ns, r.GetNamespace()), Text: r.GetText(), Token: TokenFromPB(r.GetToken()), Actor: r.GetActor(), Reason: r.GetReason(),
	}, nil
}

func setMaintenanceToPB(r lockcluster.SetMaintenance) *pb.SetMaintenanceRequest {
	if r.Freeze {
		return &pb.SetMaintenanceRequest{Freeze: MaintenanceToPB(&r.Maintenance), End: r.End}
	}
	return &pb.SetMaintenanceRequest{Maintenance: MaintenanceToPB(&r.Maintenance), End: r.End}
}

func setMaintenanceFromPB(r *pb.SetMaintenanceRequest, ns string) (lockcluster.SetMaintenance, error) {
	m := MaintenanceFromPB(r.GetMaintenance())
	if r.GetFreeze() != nil {
		if r.GetMaintenance() != nil {
			return lockcluster.SetMaintenance{}, fmt.Errorf("%w: set maintenance or freeze, not both", lockcluster.ErrInvalid)
		}
		m = MaintenanceFromPB(r.GetFreeze())
		m.Freeze = true
	}
	m.Namespace = NamespaceOf(ns, m.Namespace)
	return lockcluster.SetMaintenance{Maintenance: m, End: r.GetEnd()}, nil
}

// MaintenanceToPB returns m in the form of a message.
func MaintenanceToPB(m *lockcluster.Maintenance) *pb.Maintenance {
	return &pb.Maintenance{
		Namespace: m.Namespace, Repo: validText(m.Repo), Workspace: validText(m.Workspace), Actor: validText(m.Actor), Reason: validText(m.Reason),
		Since: timeToPB(m.Since), Freeze: m.Freeze,
	}
}

// MaintenanceFromPB is the reverse of [MaintenanceToPB].
func MaintenanceFromPB(m *pb.Maintenance) lockcluster.Maintenance {
	return lockcluster.Maintenance{
		Namespace: m.GetNamespace(), Repo: m.GetRepo(), Workspace: m.GetWorkspace(), Actor: m.GetActor(), Reason: m.GetReason(), Since: timeOfPB(m.GetSince(), 0),
		Freeze: m.GetFreeze(),
	}
}

// TicketToPB returns t, without its result, in the form of a message; nil stays nil.
func TicketToPB(t *lockcluster.Ticket) *pb.Ticket {
	if t == nil {
		return nil
	}
	out := &pb.Ticket{
		Number: t.Number, Namespace: t.Namespace, Owner: ownerToPB(t.Owner), User: validText(t.User), Priority: pb.Priority(t.Priority),
		Session: t.Session, Reason: validText(t.Reason), Since: timeToPB(t.Since), WaitsFor: validText(t.WaitsFor), Position: uint32(t.Position), // a queue is short
	}
	for _, k := range t.Keys {
		out.Keys = append(out.Keys, keyToPB(k))
	}
	return out
}

// TicketFromPB is the reverse of [TicketToPB].
func TicketFromPB(t *pb.Ticket) *lockcluster.Ticket {
	if t == nil {
		return nil
	}
	out := &lockcluster.Ticket{
		Number: t.GetNumber(), Namespace: t.GetNamespace(), Owner: ownerFromPB(t.GetOwner()), User: t.GetUser(),
		Priority: lockcluster.Priority(lowByte(int32(t.GetPriority()))), Session: t.GetSession(), Reason: t.GetReason(),
		Since: timeOfPB(t.GetSince(), 0), WaitsFor: t.GetWaitsFor(), Position: int(t.GetPosition()),
	}
	for _, k := range t.GetKeys() {
		out.Keys = append(out.Keys, keyFromPB(k))
	}
	return out
}

// EventToPB returns e in the form of a message.
func EventToPB(e *lockcluster.Event) *pb.Event {
	out := &pb.Event{
		Index: e.Index, Type: e.Type.String(), Time: timestamppb.New(e.Time), Namespace: e.Namespace, Text: validText(e.Text), User: validText(e.User),
		Token: TokenToPB(e.Token), Ticket: e.Ticket, Session: e.Session, Reason: validText(e.Reason),
	}
	if e.Owner != (lockcluster.Owner{}) {
		out.Owner = ownerToPB(e.Owner)
	}
	return out
}

// EventFromPB is the reverse of [EventToPB]. The type is 0 if this build does not know it.
func EventFromPB(e *pb.Event) lockcluster.Event {
	return lockcluster.Event{
		Index: e.GetIndex(), Type: lockcluster.ParseEventType(e.GetType()), Time: timeOfPB(e.GetTime(), 0), Namespace: e.GetNamespace(), Text: e.GetText(),
		Owner: ownerFromPB(e.GetOwner()), User: e.GetUser(), Token: TokenFromPB(e.GetToken()), Ticket: e.GetTicket(), Session: e.GetSession(), Reason: e.GetReason(),
	}
}
