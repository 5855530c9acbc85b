package fsm

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Hooks tell the node what the log has changed. They are called on the apply
// goroutine, must not block, and decide nothing. Each may be nil.
type Hooks struct {
	// Term is called before the first entry of a term is applied, with that entry's level.
	Term func(level int)
	// Leases is called with the leases that an entry has set or ended.
	Leases func([]state.LeaseChange)
	// Checkpoint is called when the log asks for a checkpoint, with the state's
	// hashes after that entry.
	Checkpoint func(index uint64, hashes state.Hashes)
	// Restored is called after a snapshot has replaced the state.
	Restored func()
	// Granted is called for every lock and command lock that an entry has
	// granted, with its key text or command name.
	Granted func(namespace string, kind lockcluster.RecordKind, key string)
	// Released is called, before Granted, for every lock and command lock that a request has released.
	Released func(namespace string, kind lockcluster.RecordKind, key string)
	// Node is called when a node has registered.
	Node func(lockcluster.RegisterNode)
	// Changed is called, after Granted and Released, with the locks, command locks and documents that an
	// entry has put or removed; before Migration, too, if that is called.
	Changed func(index uint64, refs []lockcluster.RecordRef)
	// Ended is called with the waiting requests that an entry has ended.
	Ended func([]state.EndedTicket)
	// Migration is called when an entry has changed the state of the migration,
	// its epoch included.
	Migration func(lockcluster.Migration)
	// Users is called when an entry has changed the users.
	Users func()
	// Audit is called with each entry, its results, and those of the waiting requests that it has ended.
	Audit func(index uint64, at time.Time, commands []command.Command, results, ended []lockcluster.Result)
}

// FSM is the state machine. Use [New].
type FSM struct {
	store *state.Mem
	hooks Hooks
}

// Applied is what [FSM.Apply] returns to the proposer: one result per command
// of the entry, in order.
type Applied []lockcluster.Result

// New returns a state machine with an empty state.
func New(hooks Hooks) *FSM { return &FSM{store: state.NewMem(), hooks: hooks} }

// Store returns the state for reading.
func (f *FSM) Store() *state.Mem { return f.store }

// Apply implements [raft.FSM]. It returns an [Applied]. It panics on an entry
// that cannot be trusted.
func (f *FSM) Apply(l *raft.Log) any {
	index, term := f.store.Position()
	if l.Index <= index || l.Term < term {
		panic(fmt.Sprintf("log runs backwards: entry %d of term %d after %d of term %d", l.Index, l.Term, index, term))
	}
	entry, err := command.DecodeEntry(l.Data)
	if err != nil {
		panic(fmt.Sprintf("log entry %d: %v; this node stops so that it cannot differ from the others", l.Index, err))
	}
	if l.Term > term && f.hooks.Term != nil {
		f.hooks.Term(entry.Level)
	}
	applied := make(Applied, len(entry.Commands))
	var changes []state.LeaseChange
	var a *state.Applier
	f.store.RaiseLevel(entry.Level)
	f.store.Update(l.Index, l.Term, func(tx state.Tx) {
		a = state.Begin(tx, state.Env{Index: l.Index, Term: l.Term, Level: entry.Level, Now: entry.Time, Track: f.hooks.Changed != nil})
		for i, c := range entry.Commands {
			applied[i] = a.Do(c)
		}
		changes = a.End()
	})
	f.report(l.Index, entry, changes)
	if f.hooks.Released != nil {
		for i := range applied {
			state.EachRelease(&applied[i], f.hooks.Released)
		}
	}
	if f.hooks.Granted != nil {
		for i, c := range entry.Commands {
			if _, ok := c.Request.(lockcluster.Shadow); !ok { // nobody got what it grants
				f.reportGrants(applied[i : i+1])
			}
		}
	}
	f.reportEnded(a.Ended())
	f.reportMigration(l.Index, a)
	if a.UsersChanged() && f.hooks.Users != nil {
		f.hooks.Users()
	}
	if f.hooks.Audit != nil {
		var ended []lockcluster.Result
		for _, t := range a.Ended() {
			ended = append(ended, t.Result)
		}
		f.hooks.Audit(l.Index, entry.Time, entry.Commands, applied, ended)
	}
	return applied
}

func (f *FSM) report(index uint64, entry command.Entry, changes []state.LeaseChange) {
	if len(changes) > 0 && f.hooks.Leases != nil {
		f.hooks.Leases(changes)
	}
	for _, c := range entry.Commands {
		switch r := c.Request.(type) {
		case lockcluster.Checkpoint:
			if f.hooks.Checkpoint != nil {
				hashes, _ := f.store.Hashes()
				f.hooks.Checkpoint(index, hashes)
			}
		case lockcluster.RegisterNode:
			if f.hooks.Node != nil {
				f.hooks.Node(r)
			}
		}
	}
}

func (f *FSM) reportEnded(ended []state.EndedTicket) {
	if len(ended) == 0 {
		return
	}
	if f.hooks.Ended != nil {
		f.hooks.Ended(ended)
	}
	if f.hooks.Granted != nil {
		for i := range ended {
			f.reportGrants(ended[i].Result.Results)
		}
	}
}

// reportMigration tells what the controller of a migration wants to know.
func (f *FSM) reportMigration(index uint64, a *state.Applier) {
	refs := a.Touched()
	if m, changed := a.MigrationChanged(); changed && f.hooks.Migration != nil {
		// Which system is to hear of a record depends on the state, and the entry may have changed it before or after.
		if len(refs) > 0 {
			f.hooks.Changed(index, refs)
		}
		f.hooks.Migration(m)
	}
	if len(refs) > 0 {
		f.hooks.Changed(index, refs)
	}
}

func (f *FSM) reportGrants(results []lockcluster.Result) {
	for i := range results {
		state.EachGrant(&results[i], f.hooks.Granted)
	}
}

// Snapshot implements [raft.FSM]. It costs nothing but a reference.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) { return &snapshot{view: f.store.View()}, nil }

// Restore implements [raft.FSM]. The snapshot is decoded and verified into a
// new state, which then replaces the old one in one step; on error the old
// state stays.
func (f *FSM) Restore(rc io.ReadCloser) error {
	mem, err := ReadSnapshot(rc)
	if cerr := rc.Close(); err == nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	f.store.Replace(mem)
	if f.hooks.Restored != nil {
		f.hooks.Restored()
	}
	return nil
}

type snapshot struct{ view *state.View }

// Persist implements [raft.FSMSnapshot]; it runs beside Apply.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := WriteSnapshot(sink, s.view); err != nil {
		_ = sink.Cancel() // the first error counts
		return fmt.Errorf("persist snapshot: %w", err)
	}
	return sink.Close()
}

// Release implements [raft.FSMSnapshot].
func (s *snapshot) Release() {}
