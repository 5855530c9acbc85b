package storage

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A crash within a vote must not turn the vote of an earlier term into one of the new term: raft
// repeats a stored vote without looking at the candidate's log.
func TestInterruptedVoteElectsNoShorterLog(t *testing.T) {
	const term = 5
	vote := func(s raft.StableStore, term uint64) error {
		return errors.Join(s.SetUint64([]byte(keyLastVoteTerm), term), s.Set([]byte(keyLastVoteCand), []byte("n2")))
	}
	for name, c := range map[string]struct {
		write   func(s *guardedStable) error
		granted bool
	}{
		"a whole vote": {func(s *guardedStable) error { return vote(s, term) }, true},
		"an interrupted vote": {func(s *guardedStable) error {
			return errors.Join(vote(s, term-1), s.SetUint64([]byte(keyLastVoteTerm), term))
		}, false},
		"an interrupted vote of release d3d6c7f": {func(s *guardedStable) error {
			key := []byte(keyLastVoteCand)
			return errors.Join(s.StableStore.Set(key, sealStable(key, []byte("n2"))), s.SetUint64([]byte(keyLastVoteTerm), term))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			stable := &guardedStable{StableStore: raft.NewInmemStore(), guard: newTestGuard(func(error) {})}
			log := raft.NewInmemStore()
			if err := errors.Join(
				c.write(stable), stable.SetUint64([]byte(keyCurrentTerm), term), log.StoreLog(&raft.Log{Index: 1, Term: term - 1, Type: raft.LogNoop}),
			); err != nil {
				t.Fatal(err)
			}
			_, voter := raft.NewInmemTransportWithTimeout("n1", time.Minute)
			_, candidate := raft.NewInmemTransportWithTimeout("n2", time.Minute)
			candidate.Connect("n1", voter)
			config := raft.DefaultConfig()
			config.LocalID, config.LogOutput = "n1", io.Discard
			r, err := raft.NewRaft(config, &raft.MockFSM{}, log, stable, raft.NewInmemSnapshotStore(), voter)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = r.Shutdown().Error() }()
			req := &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte("n2")}, Term: term}
			var resp raft.RequestVoteResponse
			if err := candidate.RequestVote("n1", "n1", req, &resp); err != nil || resp.Granted != c.granted {
				t.Errorf("vote for a candidate with an empty log: granted %v, want %v; %v", resp.Granted, c.granted, err)
			}
		})
	}
}
