package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/cluster"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/buildinfo"
	"github.com/lockcluster/lockcluster/rpc"
)

// leaderPause is between two looks at who leads after a transfer.
const leaderPause = 10 * time.Millisecond

// system is what the gRPC server serves.
func (r *runner) system(reservations rpc.Reservations, readings rpc.Readings) rpc.System {
	s := rpc.System{
		NodeID: r.settings.NodeID, Node: planBinder{r.locks(), r.logger}, Cluster: membership{r}, Backup: backup{r}, Reservations: reservations, Readings: readings,
		Controller: r.migration.controller, Migration: migrationServer{r.migration, r.node, r.errOneSystem()},
		Checks: r.checks(),
	}
	if r.raft != nil {
		s.Peer = reportingPeer{r.raft, r}
	}
	if r.audit != nil {
		s.Audit = r.audit
	}
	return s
}

// membership is the node as the cluster service needs it.
type membership struct{ *runner }

// countTimeout bounds how long a status waits for the legacy system's records.
const countTimeout = time.Second

// Status implements [rpc.Cluster]. It leaves out what is about namespaces that the caller may not see.
func (m membership) Status(ctx context.Context, local bool) (lockcluster.ClusterStatus, error) {
	out, err := m.status(ctx, local)
	if err == nil {
		out.Notes = append(out.Notes, m.healthNotes(ctx, m.reports(ctx, &out, local))...)
		out.Notes = append(out.Notes, m.maintenances(ctx)...)
	}
	if err == nil && out.CommandLocks > 0 {
		out.Notes = append(out.Notes, m.lockedCommands(ctx)...)
	}
	return out, err
}

// lockedCommands says which commands nobody can run; nothing while that is not known.
func (m membership) lockedCommands(ctx context.Context) (texts []string) {
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	view, err := m.migration.controller.View(ctx)
	if err != nil {
		return nil
	}
	sees := maySee(ctx)
	eachCommandLock(view, func(c *lockcluster.CommandLock) {
		if sees(c.Namespace) {
			texts = append(texts, fmt.Sprintf("nobody can run %q in namespace %s: it is locked for all repositories since %sZ, on Atlantis's own page",
				c.Name, c.Namespace, c.LockedAt.UTC().Format(time.DateTime)))
		}
	})
	return texts
}

// maySee returns whether the sender of the request of ctx may see a namespace.
func maySee(ctx context.Context) func(namespace string) bool {
	who := auth.FromContext(ctx)
	return func(namespace string) bool { return who == nil || who.May(lockcluster.RoleViewer, namespace) == nil }
}

// maintenancesShown is how many maintenances a status names.
const maintenancesShown = 5

// maintenances says who keeps locks from being taken, where, since when and why.
func (m membership) maintenances(ctx context.Context) (texts []string) {
	view, _ := m.node.StaleView()
	sees, more := maySee(ctx), 0
	state.AllMaintenances(view, func(one *lockcluster.Maintenance) bool {
		switch {
		case !sees(one.Namespace):
		case len(texts) == maintenancesShown:
			more++
		default:
			scope := one.Scope()
			if one.Freeze {
				scope += ", and agents refuse applies there,"
			}
			texts = append(texts, fmt.Sprintf("nobody gets a lock of %s during the maintenance that %s began at %sZ: %s",
				scope, one.Actor, one.Since.UTC().Format(time.DateTime), one.Reason))
		}
		return true
	})
	if more > 0 {
		texts = append(texts, fmt.Sprintf("%d more under way: \"lockcluster locks maintenance list\" shows those of a namespace", more))
	}
	return texts
}

// status is Status without the health checks, and without the maintenances, which are no problem of the cluster.
func (m membership) status(ctx context.Context, local bool) (lockcluster.ClusterStatus, error) {
	sees := maySee(ctx)
	if local { // no question to another node outlives its context
		ended, cancel := context.WithCancel(ctx)
		cancel()
		ctx = ended
	}
	var s cluster.Status
	if m.raft == nil {
		s = m.single()
	} else {
		var err error
		if s, err = m.raft.Status(ctx); err != nil {
			return lockcluster.ClusterStatus{}, err
		}
	}
	view, _ := m.node.StaleView()
	migration := m.migration.controller.Migration()
	out := lockcluster.ClusterStatus{
		NodeID: s.NodeID, ClusterID: s.ClusterID, Leader: s.Leader, Term: s.Term, CommitIndex: s.CommitIndex,
		Mode: migration.Mode.String(), ActiveSystem: migration.Decides(migration.Namespace).String(), Epoch: state.GetStats(view).LastToken.Epoch, Version: buildinfo.Get().Version,
	}
	if m.migration.disabled() {
		out.Mode, out.ActiveSystem = modeDisabled, ""
	}
	_, out.LeaderGRPCAddr = m.node.Leader()
	if migration.Legacy != "" && sees(migration.Namespace) {
		out.LegacyNamespace, out.GradualEpoch, out.GradualBase = migration.Namespace, migration.GradualEpoch, migration.Active.String()
	}
	stats := state.GetStats(view)
	out.Locks, out.CommandLocks, out.Documents = stats.Locks, stats.CommandLocks, stats.Documents
	all := true // stats has the counts
	if !local && migration.Decides(migration.Namespace) == lockcluster.SystemLegacy && sees(migration.Namespace) {
		limited, cancel := context.WithTimeout(ctx, countTimeout)
		defer cancel()
		if deciding, err := m.migration.controller.View(limited); err == nil {
			view, all = deciding, false
		} else {
			out.Notes = append(out.Notes, "the legacy system decides and does not answer: its locks are not counted")
		}
	}
	hidden := false
	for _, ns := range state.Namespaces(view) {
		if sees(ns) {
			out.Namespaces = append(out.Namespaces, ns)
		} else {
			all, hidden = false, true
		}
	}
	if hidden {
		out.Notes = append(out.Notes, "the counts are those of the namespaces that you may see")
	}
	if !all {
		out.Locks, out.CommandLocks, out.Documents = count(view, out.Namespaces)
	}
	var insecure []string
	for _, member := range s.Members {
		if member.Insecure {
			insecure = append(insecure, member.ID)
		}
		ms := lockcluster.MemberStatus{
			ID: member.ID, Address: member.Address, Role: member.Role, Suffrage: member.Suffrage, Reachable: member.Reachable,
			AppliedIndex: member.AppliedIndex, StateHash: member.StateHash,
			GRPCAddr: member.GRPCAddr, HTTPAddr: member.HTTPAddr, RESPAddr: member.RESPAddr, Version: member.Version,
		}
		if member.DiskFull {
			ms.Problem = fmt.Sprintf("its disk has %d MB left: documents are refused unless a majority has space", member.DiskFree>>20)
		}
		if !member.Reachable {
			ms.Role = ""
			if !local {
				ms.Problem = "no answer"
				if member.GRPCAddr == "" {
					ms.Problem = "its gRPC address is not known yet"
				}
			}
			if member.OtherKey {
				ms.Problem = lockcluster.ProblemOtherKey
			}
			if member.OtherCluster {
				ms.Problem = "it runs as another cluster"
				out.Notes = append(out.Notes, fmt.Sprintf(
					"node %s runs as another cluster: if that goes on from the data of this one, both grant the same locks, so stop one of them", member.ID))
			}
		}
		out.Members = append(out.Members, ms)
	}
	if len(insecure) > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("whoever reaches %s may do everything, as an administrator: start it without --insecure as soon as all clients have users and certificates",
			strings.Join(insecure, " or ")))
	}
	return out, nil
}

// count counts the records in some namespaces.
func count(r state.Reader, namespaces []string) (locks, commandLocks, documents uint64) {
	for _, ns := range namespaces {
		for kind, n := range map[lockcluster.RecordKind]*uint64{
			lockcluster.RecordLock: &locks, lockcluster.RecordCommand: &commandLocks, lockcluster.RecordDocument: &documents,
		} {
			state.Keys(r, ns, kind, "", func(string) bool {
				*n++
				return true
			})
		}
	}
	return locks, commandLocks, documents
}

// AddMember implements [rpc.Cluster].
func (m membership) AddMember(ctx context.Context, id, raftAddr string) (uint64, error) {
	if m.raft == nil {
		return 0, m.errNoCluster()
	}
	if err := m.raft.AddNode(ctx, cluster.Member{ID: id, RaftAddr: raftAddr}); err != nil {
		return 0, refused(err)
	}
	return m.commitIndex(ctx)
}

// RemoveMember implements [rpc.Cluster].
func (m membership) RemoveMember(ctx context.Context, id string) (uint64, error) {
	if m.raft == nil {
		return 0, m.errNoCluster()
	}
	if err := m.raft.RemoveNode(ctx, id); err != nil {
		return 0, refused(err)
	}
	return m.commitIndex(ctx)
}

// commitIndex is at least the index of a change that has just been made.
func (m membership) commitIndex(ctx context.Context) (uint64, error) {
	b, err := m.raft.ServeNodeStatus(ctx)
	if err != nil {
		return 0, err
	}
	var s cluster.NodeStatus
	if err := json.Unmarshal(b, &s); err != nil {
		return 0, fmt.Errorf("read node status: %w", err)
	}
	return s.CommitIndex, nil
}

// TransferLeader implements [rpc.Cluster].
func (m membership) TransferLeader(ctx context.Context, to string) (string, error) {
	if m.raft == nil {
		return "", m.errNoCluster()
	}
	before, _ := m.node.Leader()
	if err := m.raft.TransferLeader(ctx, to); err != nil {
		return "", refused(err)
	}
	tick := time.NewTicker(leaderPause)
	defer tick.Stop()
	for {
		if now, _ := m.node.Leader(); now != "" && (now == to || to == "" && now != before) {
			return now, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return "", fmt.Errorf("wait for the next leader: %w", ctx.Err())
		}
	}
}

// refused marks what the cluster's state forbids for the gRPC server.
func refused(err error) error {
	if errors.Is(err, cluster.ErrMembership) {
		return &refusedError{err}
	}
	return err
}

// refusedError keeps the text of an error and makes it a [lockcluster.ErrRefused].
type refusedError struct{ err error }

func (e *refusedError) Error() string        { return e.err.Error() }
func (e *refusedError) Unwrap() error        { return e.err }
func (e *refusedError) Is(target error) bool { return target == lockcluster.ErrRefused }

// backup is the node as the snapshot calls need it.
type backup struct{ *runner }

// SnapshotSave implements [rpc.Backup].
func (b backup) SnapshotSave(ctx context.Context, w io.Writer) error {
	if b.raft == nil {
		view, err := b.node.View(ctx)
		if err != nil {
			return err
		}
		return fsm.WriteSnapshot(w, view)
	}
	_, err := b.raft.SaveSnapshot(ctx, w)
	return err
}

// SaveDeciding implements [rpc.Backup].
func (b backup) SaveDeciding(ctx context.Context, w io.Writer) error {
	if b.raft != nil {
		if err := b.raft.NoteAction(ctx, "save-backup", "of the system that decides"); err != nil {
			return err
		}
	}
	view, err := b.migration.controller.View(ctx)
	if err != nil {
		return err
	}
	return fsm.WriteSnapshot(w, view)
}

// SnapshotRestore implements [rpc.Backup].
func (b backup) SnapshotRestore(ctx context.Context, r io.Reader) (lockcluster.RestoreInfo, error) {
	if b.raft == nil {
		return b.restoreEmbedded(ctx, r)
	}
	result, err := b.raft.RestoreSnapshot(ctx, r)
	if err != nil {
		return lockcluster.RestoreInfo{}, err
	}
	return lockcluster.RestoreInfo{Index: result.Index, Epoch: result.Token.Epoch}, nil
}
