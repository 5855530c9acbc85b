package fsm_test

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const scriptNS = lockcluster.DefaultNamespace

// script writes a log at one level. It leaves out the entries that the level does not know.
type script struct {
	recording
	t        *testing.T
	level    int
	sequence uint64
	fsm      *fsm.FSM // at the end of the log; nil if the script does not look at the state
}

func newScript(t *testing.T, name string, level int) *script {
	return &script{recording: recording{Name: name}, t: t, level: level, fsm: fsm.New(fsm.Hooks{})}
}

// entry appends one entry and returns its first result.
func (s *script) entry(commands ...command.Command) lockcluster.Result {
	s.t.Helper()
	var encoded [][]byte
	for _, c := range commands {
		if command.LevelOf(c.Request) > s.level || c.Origin != nil && s.level < command.LevelUsers {
			return lockcluster.Result{}
		}
		b, err := command.EncodeCommand(c.ID, c.Request)
		must(s.t, err)
		if c.Origin != nil {
			b = command.WithOrigin(b, c.Origin)
		}
		encoded = append(encoded, b)
	}
	index := uint64(len(s.Entries) + 1)
	data, err := command.EncodeEntry(s.level, genInstant.Add(time.Duration(index)*time.Second), encoded)
	must(s.t, err)
	l := &raft.Log{Index: index, Term: 1, Data: data}
	s.Entries = append(s.Entries, l)
	if s.fsm == nil {
		return lockcluster.Result{}
	}
	return s.fsm.Apply(l).(fsm.Applied)[0]
}

// withID returns a command whose result is stored.
func (s *script) withID(req lockcluster.Request) command.Command {
	s.sequence++
	return command.Command{ID: lockcluster.RequestID{ClientID: "script", Sequence: s.sequence}, Request: req}
}

// do appends an entry for each request and returns the last result.
func (s *script) do(requests ...lockcluster.Request) lockcluster.Result {
	s.t.Helper()
	return s.as(nil, requests...)
}

// as is do for the requests of a user.
func (s *script) as(sender *lockcluster.Origin, requests ...lockcluster.Request) (last lockcluster.Result) {
	s.t.Helper()
	for _, req := range requests {
		c := s.withID(req)
		c.Origin = sender
		last = s.entry(c)
	}
	return last
}

// bulk appends n requests without ids, in few entries.
func (s *script) bulk(n int, request func(i int) lockcluster.Request) {
	s.t.Helper()
	commands := make([]command.Command, n)
	for i := range commands {
		commands[i].Request = request(i)
	}
	for chunk := range slices.Chunk(commands, 10_000) {
		s.entry(chunk...)
	}
}

func (s *script) enable(features ...lockcluster.Feature) {
	s.t.Helper()
	for _, f := range features {
		s.do(lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: f.Setting(), Value: "true"}}})
	}
}

// expire ends every lease of one kind.
func (s *script) expire(kind lockcluster.RecordKind) {
	s.t.Helper()
	state.Leases(s.fsm.Store().View(), func(l state.Lease) bool {
		if l.Kind == kind {
			s.do(lockcluster.Expire{Namespace: l.Namespace, Kind: kind, Key: l.Key, LeaseEpoch: l.Epoch, Term: 1})
		}
		return true
	})
}

func (s *script) migration() lockcluster.Migration { return state.GetMigration(s.fsm.Store().View()) }

func (s *script) migrate(mode lockcluster.Mode, active lockcluster.System, gateClosed bool) {
	s.t.Helper()
	s.do(lockcluster.SetMigration{ExpectedEpoch: s.migration().Epoch, Next: lockcluster.Migration{
		Mode: mode, Active: active, GateClosed: gateClosed, Legacy: "redis", Namespace: scriptNS,
	}})
}

// edited returns v as edit leaves it.
func edited[T any](v T, edit func(*T)) T {
	edit(&v)
	return v
}

func ownerLock(path, owner string) lockcluster.Acquire {
	return lockcluster.Acquire{
		Key: lockcluster.Key{Namespace: scriptNS, Repo: "org/app", Path: path, Workspace: "default"}, Owner: lockcluster.Owner{ID: owner},
	}
}

func pullLock(path string, pull int, host string) lockcluster.Acquire {
	return edited(ownerLock(path, ""), func(r *lockcluster.Acquire) { r.Owner = lockcluster.Owner{Host: host, Repo: "org/app", Pull: pull} })
}

func waitFor(locks ...lockcluster.Acquire) lockcluster.AcquireBatch {
	return lockcluster.AcquireBatch{Locks: locks, Wait: true, Timeout: time.Minute}
}

func txnOf(requests ...lockcluster.Request) lockcluster.Txn {
	return lockcluster.Txn{Namespace: scriptNS, Requests: requests}
}

func maintenanceOf(repo, workspace string) lockcluster.SetMaintenance {
	return lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{Namespace: scriptNS, Repo: repo, Workspace: workspace, Actor: "ops", Reason: "test"}}
}

// storedLock returns a lock as a mirror carries it.
func storedLock(r lockcluster.Acquire) lockcluster.Lock {
	return lockcluster.Lock{
		Key: r.Key, Owner: r.Owner, Kind: lockcluster.KindOf(r.Owner, 0), Priority: lockcluster.PriorityNormal,
		Token: lockcluster.Token{Epoch: 1, Counter: 1}, Revision: 1, AcquiredAt: genInstant,
	}
}
