package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// guardedStable is the stable store that raft gets: it holds the term and the vote. A
// failed write stops the node before it answers. What is read must be what was written:
// bbolt has no checksum of its values, so each has one here.
type guardedStable struct {
	raft.StableStore
	guard *guard
	// mayVote is asked before a vote is written; nil means always.
	mayVote func(term uint64) error
}

// Raft's own keys, and raft-boltdb's bucket. When a vote is cast, LastVoteTerm is
// written first; the term before it. See vote.go.
const (
	keyCurrentTerm  = "CurrentTerm"
	keyLastVoteTerm = "LastVoteTerm"
	keyLastVoteCand = "LastVoteCand"
	boltConf        = "conf"
)

// termMax is the greatest term that a node accepts. Terms count elections, so a greater one
// is forged; after the greatest number no election would be possible.
const termMax = 1 << 62

// A value is this mark, the CRC32C of its key and itself (4 bytes), and itself. One
// without the mark is of a build that had no checksums.
const stableMark = "\xffLC\x01"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func sealStable(key, value []byte) []byte {
	b := append(make([]byte, 0, len(stableMark)+4+len(value)), stableMark...)
	b = binary.BigEndian.AppendUint32(b, crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value))
	return append(b, value...)
}

func openStable(key, b []byte) ([]byte, error) {
	rest, ok := bytes.CutPrefix(b, []byte(stableMark))
	if !ok {
		return b, nil
	}
	if len(rest) < 4 || binary.BigEndian.Uint32(rest) != crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, rest[4:]) {
		return nil, fmt.Errorf("%w: %s does not match its checksum", errDamaged, key)
	}
	return rest[4:], nil
}

func (s *guardedStable) Set(key, value []byte) (err error) {
	if string(key) == keyLastVoteCand {
		if value, err = s.voteRecord(value); err != nil {
			return err
		}
	}
	return s.guard.write(OpStable, func() error { return s.StableStore.Set(key, sealStable(key, value)) })
}

// Get verifies what it reads: a node with a wrong vote could vote twice.
func (s *guardedStable) Get(key []byte) (b []byte, err error) {
	err = s.guard.read(opStableRead, func() error { b, err = s.StableStore.Get(key); return err })
	if err != nil {
		return nil, err // of a key that is not there, too
	}
	value, err := openStable(key, b)
	if err != nil {
		return nil, s.guard.corrupt(opStableRead, err)
	}
	if string(key) == keyLastVoteCand {
		return s.candidateOf(value)
	}
	return value, nil
}

func (s *guardedStable) SetUint64(key []byte, value uint64) error {
	if value > termMax && string(key) == keyCurrentTerm {
		s.guard.halter.Stop(harmful(fmt.Sprintf("begin term %d, which no later election could exceed", value)))
	}
	if s.mayVote != nil && string(key) == keyLastVoteTerm {
		if err := s.mayVote(value); err != nil {
			return err // raft answers "not granted"
		}
	}
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 is to SetUint64 as Get is to Set.
func (s *guardedStable) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	switch {
	case err != nil:
		return 0, err
	case len(b) == 0: // how a store in memory reports that it has none
		return 0, nil
	case len(b) != 8:
		return 0, s.guard.corrupt(opStableRead, fmt.Errorf("%w: %s has %d bytes, want 8", errDamaged, key, len(b)))
	}
	return binary.BigEndian.Uint64(b), nil
}

// A node whose data directory is new may have lost an earlier one, with votes and
// acknowledged entries. Its vote could then elect a node that lacks committed entries.
// So a fresh node votes only in the first election of a new cluster, where no log has
// more than the bootstrap entry (pre-vote ensures that a majority agrees, and
// [Disk.Found] that no founder differs). In all other cases it votes after it has read
// the state linearizably once: then it has everything that it may have acknowledged
// before.

// errFresh makes raft answer a vote with "not granted".
var errFresh = errors.New("this node's data directory is new: it does not vote before it has caught up")

// errLacks is the same for a node whose log has lost its end, see logend.go.
var errLacks = errors.New("this node has lost log entries: it votes only for a node that has them")

// bootstrapIndex is the log index of the entry that founds a cluster.
const bootstrapIndex = 1

// voteGuard refuses votes of a fresh node.
type voteGuard struct {
	fresh      atomic.Bool
	founds     atomic.Bool   // no founder has more than the bootstrap entry
	listening  atomic.Bool   // the observer is registered
	lastIndex  func() uint64 // of this node's log
	clearFresh func() error  // makes the node durably not fresh
	end        *logEnd
	stands     func() bool // raft is a candidate: the vote is for this node

	// asked is the request that raft is looking at, nil before the first.
	asked atomic.Pointer[raft.RequestVoteRequest]
}

// observer returns the raft observer that feeds g, on raft's main goroutine.
func (g *voteGuard) observer() *raft.Observer {
	return raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if req, ok := o.Data.(raft.RequestVoteRequest); ok && (g.fresh.Load() || g.end != nil && g.end.lacks.Load()) {
			g.asked.Store(&req)
		}
		return false
	})
}

// mayVote is called before a vote in term is written, for another node or for
// this one.
func (g *voteGuard) mayVote(term uint64) error {
	if had, lacks := g.end.missing(); lacks {
		req := g.asked.Load()
		if !g.listening.Load() || g.stands() || req == nil || req.Term != term || (entryID{req.LastLogTerm, req.LastLogIndex}).before(had) {
			return errLacks
		}
	}
	if !g.fresh.Load() {
		return nil
	}
	if !g.listening.Load() || !g.founds.Load() {
		return errFresh
	}
	last := g.lastIndex()
	if req := g.asked.Load(); req != nil && req.Term == term {
		last = max(last, req.LastLogIndex)
	}
	if last > bootstrapIndex {
		return errFresh
	}
	return g.done()
}

// done ends the restriction.
func (g *voteGuard) done() error {
	if !g.fresh.Load() {
		return nil
	}
	if err := g.clearFresh(); err != nil {
		return fmt.Errorf("write %s: %w", identityFile, err)
	}
	g.fresh.Store(false)
	return nil
}
