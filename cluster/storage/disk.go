package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster/cluster/halt"
)

// Options are what [Open] needs.
type Options struct {
	Dir       string
	LogStore  string // WAL or BoltDB
	NodeID    string
	ClusterID string // of the cluster that a new node founds; empty if it joins one
	Joins     bool   // a new node joins a cluster

	Stores *Stores // in place of files in Dir; may be nil

	Halter  *halt.Halter
	Stall   time.Duration           // an operation that takes longer stops the node
	Observe func(Op, time.Duration) // called after each write; may be nil
	Logger  *slog.Logger
	Library hclog.Logger // of raft's stores
}

// Stores are the three stores raft keeps its data in.
type Stores struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
}

// Disk is the open data of a node. Its stores are for raft, which is started between
// [Disk.Arm] and [Disk.Started].
type Disk struct {
	Stores

	o       Options
	guard   *guard
	dir     *dataDir // nil with Options.Stores
	log     *guardedLog
	snaps   *guardedSnapshots
	votes   *voteGuard
	space   *diskSpace // nil with Options.Stores
	moves   *moves     // nil with Options.Stores
	replay  replay     // zero with Options.Stores
	closers []io.Closer
}

// Open opens the data of a node. A directory that is refused ([*DirError]) is not
// changed.
func Open(o Options) (*Disk, error) {
	d := &Disk{o: o, guard: &guard{halter: o.Halter, stall: o.Stall, observe: o.Observe}}
	if err := d.open(); err != nil {
		_ = d.Close() // the error of the opening counts
		return nil, err
	}
	return d, nil
}

func (d *Disk) open() error {
	var stores Stores
	var err error
	if d.o.Stores != nil {
		stores = *d.o.Stores
		d.log = newGuardedLog(stores.Log, d.guard)
	} else {
		if d.dir, err = openDataDir(d.o); err != nil {
			return err
		}
		if d.moves, err = openMoves(d.o.Dir); err != nil {
			return err
		}
		if stores, d.space, d.closers, err = openStores(d.o, !d.dir.identity().Fresh); err != nil {
			return err
		}
		d.log = newGuardedLog(stores.Log, d.guard)
		if d.log.end, err = openLogEnd(d.space.dir); err != nil {
			return d.Unusable(err)
		}
		d.closers = append(d.closers, d.log.end)
		d.log.known = d.dir.identity().Committed
		d.log.refused = func(committed uint64) error {
			return d.dir.change(func(id *identity) { id.Committed = committed })
		}
	}
	d.log.known = max(d.log.known, bootstrapIndex)
	d.snaps = &guardedSnapshots{SnapshotStore: stores.Snapshots, guard: d.guard, log: d.log}
	repaired, err := d.snaps.repairLog()
	if err != nil {
		return cmp.Or[error](d.newerError(), &DirError{d.o.Dir, err.Error(), adviceReplace})
	}
	if repaired {
		d.o.Logger.Warn("the log did not fit the newest snapshot and was cut")
	}
	if d.space != nil {
		d.space.measure(d.snaps.lastSize.Load())
		d.replay.bytes = logSize(d.space.dir)
		if d.replay.last, err = d.log.LastIndex(); err != nil {
			return d.Unusable(err)
		}
	}
	d.votes = &voteGuard{end: d.log.end, clearFresh: func() error {
		return d.dir.change(func(id *identity) { id.Fresh = false })
	}}
	d.votes.fresh.Store(d.dir != nil && d.dir.identity().Fresh)
	d.Stable = &guardedStable{StableStore: stores.Stable, guard: d.guard, mayVote: d.votes.mayVote}
	d.Snapshots = d.snaps
	d.Log = d.log.cached()
	return nil
}

// Close closes the stores and releases the data directory.
func (d *Disk) Close() error {
	err := closeAll(d.closers)
	if d.dir != nil {
		d.dir.close()
	}
	if err != nil {
		return fmt.Errorf("close stores: %w", err)
	}
	return nil
}

func closeAll(closers []io.Closer) error {
	var errs []error
	for i := len(closers) - 1; i >= 0; i-- {
		errs = append(errs, closers[i].Close())
	}
	return errors.Join(errs...)
}

// Path returns the data directory, empty for stores in memory.
func (d *Disk) Path() string {
	if d.dir == nil {
		return ""
	}
	return d.dir.path
}

// ClusterID returns the id of the cluster that the node belongs to, empty until a joining
// node was added.
func (d *Disk) ClusterID() string {
	if d.dir == nil {
		return d.o.ClusterID
	}
	return d.dir.identity().ClusterID
}

// SetClusterID notes the cluster that the node has joined.
func (d *Disk) SetClusterID(clusterID string) error {
	if d.dir == nil {
		return nil
	}
	return d.dir.change(func(id *identity) { id.ClusterID = clusterID })
}

// NoteDiverged notes that the node's state differs from the majority's: it does not start again
// from this directory.
func (d *Disk) NoteDiverged() error {
	if d.dir == nil {
		return nil
	}
	defer d.guard.watch(OpStable)()
	return d.dir.change(func(id *identity) { id.Diverged = true })
}

// HasState reports whether raft has run on d. It refuses a directory that has lost its
// log, and a founder that is to join another cluster.
func (d *Disk) HasState() (bool, error) {
	has, err := raft.HasExistingState(d.Log, d.Stable, d.Snapshots)
	if err != nil {
		return false, fmt.Errorf("look for existing state: %w", err)
	}
	if !has && d.dir != nil && d.dir.identity().ClusterID != "" && !d.dir.identity().Fresh {
		return false, &DirError{d.o.Dir, "has lost its log: it took part in a cluster before", adviceReplace}
	}
	if d.o.Joins && d.Fresh() {
		last, err := d.Log.LastIndex()
		if err != nil {
			return false, fmt.Errorf("read the end of the log: %w", err)
		}
		if last == bootstrapIndex { // a node that has joined gets more at once
			return false, &DirError{
				d.o.Dir, "is that of a founder that has not taken part in its cluster yet, so --join would have no effect",
				"to join another cluster, give another --data-dir; for that one, give its --initial-cluster in place of --join",
			}
		}
	}
	return has, nil
}

// Unusable returns the error of a data directory from which raft does not start.
func (d *Disk) Unusable(why any) error {
	if err := d.newerError(); err != nil {
		return err
	}
	err, _ := why.(error)
	return &DirError{d.o.Dir, fmt.Sprintf("raft cannot start from it: %v", why), adviceFor(err, "if the data is damaged, "+adviceReplace)}
}

// OnAppend sets functions that are called with log entries before and after they are
// written. It has to be called before raft starts.
func (d *Disk) OnAppend(before, after func([]*raft.Log)) { d.log.storing, d.log.stored = before, after }

// Arm makes failed writes stop the node from now on.
func (d *Disk) Arm() { d.guard.writesArmed.Store(true) }

// Started has to be called when r has started on d. From now on damage that is read
// stops the node, too. It refuses a log that has lost its end if no other node has it;
// founders is how many nodes founded the cluster.
func (d *Disk) Started(r *raft.Raft, founders int) error {
	if err := d.newerError(); err != nil {
		return err
	}
	d.log.committed = r.CommitIndex
	d.log.follows = func() bool { return r.State() == raft.Follower }
	d.guard.readsArmed.Store(true)
	d.votes.lastIndex = r.LastIndex
	d.votes.stands = func() bool { return r.State() == raft.Candidate }
	r.RegisterObserver(d.votes.observer())
	d.votes.listening.Store(true)
	return d.checkLogEnd(r, founders)
}

// Run syncs the note of the log's end until ctx ends.
func (d *Disk) Run(ctx context.Context) {
	if d.log.end == nil {
		return
	}
	tick := time.NewTicker(logEndSync)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			_ = d.guard.write(opLogEnd, d.log.end.sync) // it stops the node itself
		case <-ctx.Done():
			return
		}
	}
}

// CaughtUp has to be called when the node has read linearizably: it then has all that it
// may have acknowledged before its start, and votes as any other.
func (d *Disk) CaughtUp() {
	if err := errors.Join(d.votes.done(), d.log.end.caughtUp()); err != nil {
		d.guard.halter.Fail(&halt.Error{Cause: halt.ErrStorage, Op: "note that this node has caught up", Err: err})
	}
}

// Fresh reports whether the data directory is new and the node has neither voted nor caught up.
func (d *Disk) Fresh() bool { return d.votes.fresh.Load() }

// Found lets a fresh node vote in the first election of a new cluster: no other founder has more
// than the entry that founds it.
func (d *Disk) Found() { d.votes.founds.Store(true) }

// MayStand returns why the node may not stand for election, nil if it may.
func (d *Disk) MayStand() error {
	if _, lacks := d.log.end.missing(); lacks {
		return errLacks
	}
	if d.MayHaveForgotten() {
		return errFresh
	}
	return nil
}

// MayHaveForgotten reports whether the data directory is new, in a cluster that may not be.
func (d *Disk) MayHaveForgotten() bool { return d.votes.fresh.Load() && !d.votes.founds.Load() }

// SnapshotIndex returns the log index of the newest snapshot.
func (d *Disk) SnapshotIndex() uint64 { return d.log.snapshot.Load() }

// raftPath returns the folder of raft's files.
func (o Options) raftPath() string { return filepath.Join(o.Dir, raftDir) }
