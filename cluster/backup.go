package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// errFrozen is the error of requests while a backup is restored.
var errFrozen = fmt.Errorf("%w: a backup is being restored", lockcluster.ErrOverloaded)

// restoreTimeout bounds a restore once it has begun to change the cluster.
const restoreTimeout = 10 * time.Minute

// SaveSnapshot writes a consistent backup of the state, checksummed, to w: it
// has everything that was answered before the call. Writers do not wait for it.
func (n *Node) SaveSnapshot(ctx context.Context, w io.Writer) (fsm.SnapshotInfo, error) {
	if err := n.NoteAction(ctx, "save-backup", ""); err != nil {
		return fsm.SnapshotInfo{}, err
	}
	view, err := n.View(ctx)
	if err != nil {
		return fsm.SnapshotInfo{}, err
	}
	if err := fsm.WriteSnapshot(w, view); err != nil {
		return fsm.SnapshotInfo{}, fmt.Errorf("write backup: %w", err)
	}
	return fsm.SnapshotInfo{
		Index: view.Index(), Term: view.Term(), Records: uint64(view.Len()), Hashes: view.Hashes(), Stats: state.GetStats(view),
	}, nil
}

// InspectSnapshot reads a whole backup, verifies it, and returns what it holds.
func InspectSnapshot(r io.Reader) (fsm.SnapshotInfo, error) { return fsm.InspectSnapshot(r) }

// RestoreSnapshot replaces the state of the whole cluster by a backup. It is
// for disasters: all changes since the backup are lost. The backup is read
// and verified before anything changes; requests are refused while it runs.
// The epoch of the fencing tokens is raised in the restored state itself, so
// that tokens granted since the backup are older than all new ones. If it fails
// half-way, the cluster has either the old state or the restored one with its new
// epoch. Only the leader can.
func (n *Node) RestoreSnapshot(ctx context.Context, r io.Reader) (lockcluster.Result, error) {
	if err := n.enter(); err != nil {
		return lockcluster.Result{}, err
	}
	defer n.leave()
	if !n.IsLeader() {
		return lockcluster.Result{}, n.lead.notLeader()
	}
	mem, err := fsm.ReadSnapshot(r) // as slowly as it is sent
	if err != nil {
		return lockcluster.Result{}, fmt.Errorf("read backup: %w", err)
	}
	if err := state.CheckInvariants(mem.View()); err != nil {
		return lockcluster.Result{}, fmt.Errorf("check backup: %w", err)
	}
	unlock, err := n.lockMembers(ctx)
	if err != nil {
		return lockcluster.Result{}, err
	}
	defer unlock()
	if !n.IsLeader() {
		return lockcluster.Result{}, n.lead.notLeader()
	}
	if level := mem.View().Level(); level > n.restoreLevel() {
		return lockcluster.Result{}, fmt.Errorf("%w: the backup is of level %d, which a node of level %d cannot read: upgrade all nodes first",
			lockcluster.ErrRefused, level, n.restoreLevel())
	}
	if err := n.NoteAction(context.WithoutCancel(ctx), "restore-backup", fmt.Sprintf("of log index %d", mem.View().Index())); err != nil {
		return lockcluster.Result{}, err
	}

	n.batcher.setClosed(errFrozen)
	defer n.batcher.setClosed(nil)
	n.logger.Warn("restoring a backup", "index", mem.View().Index())
	// The audit log has the restore, so it goes on without its caller. That record's entry may still count as in flight.
	draining, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainMax)
	defer cancel()
	if err := n.batcher.drain(draining); err != nil {
		return lockcluster.Result{}, err
	}
	// While nothing is proposed, only a leader that has applied the whole log is confirmed. A barrier would leave an
	// entry that never reaches the state machine: reads would wait for the next one if the restore failed.
	if _, err := n.leaderReads.Join(context.WithoutCancel(ctx)); err != nil {
		return lockcluster.Result{}, err
	}
	leader, last := n.lead.current(), n.raft.LastIndex()
	token, err := n.restoreState(mem)
	var res lockcluster.Result
	if err == nil {
		n.batcher.setClosed(nil)
		// Reads wait for an entry of the state machine behind the restore. It does
		// not depend on the caller's context, which may have ended. Nor has it a sender: to tell whether
		// all nodes understand that may take a read.
		if res, err = n.Do(lockcluster.WithOrigin(context.WithoutCancel(ctx), nil), lockcluster.RequestID{}, lockcluster.Checkpoint{}); err != nil {
			err = errNotAgain("the backup is restored, but the cluster does not answer", err)
		}
	}
	if leader.Ctx.Err() != nil && n.disk.SnapshotIndex() > last {
		// Followers that install a large state answer no heartbeats, so this happens to a restore that works, too.
		n.batcher.setClosed(nil) // this node may lead again
		if n.hasRestored(ctx, token) {
			return lockcluster.Result{Status: lockcluster.StatusApplied, Index: n.machine.fsm.Store().View().Index(), Token: token}, nil
		}
		// If the next leader has not got the restored state, its log does not fit this node's.
		// The others may still be receiving the restored state from it.
		err = &halt.Error{
			Cause: halt.ErrRestart, Op: "this node lost its leadership while it restored a backup", Err: errNotAgain("no leader was found with the restored state", err),
			Advice: "the cluster has either the old state or the restored one: look at its locks, and restore the backup again if they are the old ones; " +
				"if this node does not get ready after that, replace it",
		}
		n.wg.Go(func() { n.followOr(err) })
	}
	if err != nil {
		return lockcluster.Result{}, err
	}
	res.Token = token
	return res, nil
}

// errNotAgain returns the error of a restore that may have happened: no client may begin it again by itself, which would
// remove the locks that were granted since.
func errNotAgain(text string, cause error) error {
	return fmt.Errorf("%w: %s: %v", lockcluster.ErrOutcomeUnknown, text, cause) //nolint:errorlint // the cause may say that nothing was done
}

// hasRestored waits until a leader decides, for [followMax] at most, and reports whether the cluster has the state that was
// restored under the epoch of token. This node may not be able to follow that leader before it is started again.
func (n *Node) hasRestored(ctx context.Context, token lockcluster.Token) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), followMax)
	defer cancel()
	// What is committed now stands behind the state that all later leaders have, too. It changes nothing.
	if _, err := n.Do(ctx, lockcluster.RequestID{}, n.registration()); err != nil {
		return false
	}
	for attempt := 0; ; attempt++ {
		leader := n.lead.current()
		status, err := n.ownStatus(), error(nil)
		if !leader.Self {
			status, err = n.askStatus(ctx, leader.GRPCAddr)
		}
		if err == nil && status.Leader == status.ID {
			return status.TokenEpoch >= token.Epoch
		}
		if n.pause(ctx, leader, attempt) != nil {
			return false
		}
	}
}

// followMax is how long a leader that was lost during a restore may take to follow the next one. Until then it goes on
// sending the restored state.
const followMax = time.Minute

// followOr halts the node for that reason unless it follows the next leader, or leads again, within [followMax].
func (n *Node) followOr(reason error) {
	ctx, cancel := context.WithTimeout(n.ctx, followMax)
	defer cancel()
	if err := n.current(ctx); err != nil && !errors.Is(err, lockcluster.ErrClosed) && n.ctx.Err() == nil {
		n.halter.Fail(reason)
	}
}

// restoreState gives mem to raft as a user snapshot, under an epoch of its own.
// The log is applied, and nothing is written meanwhile. It returns the greatest token so far.
func (n *Node) restoreState(mem *state.Mem) (token lockcluster.Token, err error) {
	before := n.machine.fsm.Store().View()
	var rewind state.Rewind
	if n.restoreLevel() >= command.LevelRecovery {
		rewind = state.Rewind{Cause: state.RewindRestore, Index: n.raft.LastIndex() + 1} // the snapshot's, which no entry gets
	}
	// The log must go on after the restored state, in index and in term.
	mem.Update(n.raft.LastIndex(), n.raft.CurrentTerm(), func(tx state.Tx) { token = rewind.RaiseEpoch(tx, before) })
	return token, n.install(mem)
}

// restoreLevel is [Node.Level] for a restore, which a new cluster may get before all of its nodes have started.
func (n *Node) restoreLevel() int { return n.lowestLevel(command.LevelMax) }

// install has raft replace the state of all nodes by mem.
func (n *Node) install(mem *state.Mem) error {
	file, err := os.CreateTemp(n.disk.Path(), "restore-*")
	if err != nil {
		return fmt.Errorf("make temporary file: %w", err)
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil { // so that it is gone with this process, however that ends
		return fmt.Errorf("remove the name of the temporary file: %w", err)
	}
	if _, err := file.Write(encodeSnapshotHeader(0, 0)); err != nil {
		return fmt.Errorf("write temporary file: %w", err)
	}
	if err := fsm.WriteSnapshot(file, mem.View()); err != nil {
		return fmt.Errorf("write temporary file: %w", err)
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	meta := &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: n.raft.LastIndex(), Term: n.raft.CurrentTerm(), Size: size}
	if err := n.raft.Restore(meta, file, restoreTimeout); err != nil {
		if errors.Is(err, raft.ErrNotLeader) {
			return n.lead.notLeader()
		}
		return fmt.Errorf("restore backup: %w", err)
	}
	return nil
}

// ReadOffline reads the state from the data directory of a stopped node: its
// newest sound snapshot and every log entry after it. Nothing in the directory
// is changed.
//
// An acknowledged request is in the state if the node had it, and a majority of nodes
// has. The last requests may be in it without ever having been committed, as with any
// recovery of Raft without a quorum: they were not acknowledged.
//
// The error is a [*storage.DirError] or names an unreadable file.
func ReadOffline(dataDir string) (*state.Mem, storage.OfflineInfo, error) {
	stopped, err := storage.OpenStopped(dataDir)
	if err != nil {
		return nil, storage.OfflineInfo{}, err
	}
	defer stopped.Close()
	f := fsm.New(fsm.Hooks{})
	info, err := stopped.Read(newMachine(f, nil, nil, nil).Restore, func(l *raft.Log) error { return applyOffline(f, l) })
	if err != nil {
		return nil, info, err
	}
	if err := state.CheckInvariants(f.Store().View()); err != nil {
		return nil, info, fmt.Errorf("read %s: the state is not sound: %w", dataDir, err)
	}
	return f.Store(), info, nil
}

// applyOffline applies one entry. An entry that would halt a node is an error here.
func applyOffline(f *fsm.FSM, entry *raft.Log) (err error) {
	if entry.Type != raft.LogCommand {
		return nil
	}
	if err := command.CheckEnvelope(entry.Data); err != nil {
		return err
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it cannot be applied: %v", p)
		}
	}()
	f.Apply(entry)
	return nil
}
