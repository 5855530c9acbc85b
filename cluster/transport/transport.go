// Package transport carries raft between nodes: over TCP or another stream layer, to
// the intended node only ([Listen]), and notes the answers that confirm a leader
// ([Transport]).
//
// What it promises:
//   - A connection reaches raft only after a handshake in which both ends have named
//     the same cluster, and the node that was dialled is the one that was wanted.
//   - Heartbeats go through raft's main loop like everything else.
//   - A leader is confirmed only by answers to calls that were sent after the question.
//
// It depends on raft, and on no state machine. Why things are as they are: DESIGN.md of package
// cluster.
package transport

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Transport is the only one that reaches raft.NewRaft; a test of package cluster looks
// for others. It takes the heartbeat fast path away, which changes the term from a second
// goroutine and lets nodes commit different entries at one index (hashicorp/raft#695).
//
// It also notes which nodes confirm this one as leader, the commit index that each
// follower was sent, and which nodes do not answer.
type Transport struct {
	raft.Transport
	acks
	contacts
	admissions
	self     raft.ServerID
	mayStand func() error

	mu        sync.Mutex // guards what follows
	committed map[raft.ServerID]uint64
	pipelines []*pipeline // replaced, never changed in place
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// New wraps the transport of node self. mayStand returns why the node may not stand for
// election now, nil if it may.
func New(inner raft.Transport, self string, mayStand func() error, logger *slog.Logger) (*Transport, error) {
	if _, ok := inner.(raft.WithPreVote); !ok {
		return nil, fmt.Errorf("transport %T has no pre-vote", inner)
	}
	return &Transport{
		Transport: inner, self: raft.ServerID(self), mayStand: mayStand,
		acks: acks{last: map[raft.ServerID]ack{}}, committed: map[raft.ServerID]uint64{},
		contacts: contacts{logger: logger, nodes: map[raft.ServerID]*contact{}},
	}, nil
}

// EncodePeer implements [raft.Transport]. Raft stores its vote under what this returns. So
// it has the id, too: the next owner of an address must not get the vote of the one before,
// in the same term.
func (t *Transport) EncodePeer(id raft.ServerID, address raft.ServerAddress) []byte {
	encoded := t.Transport.EncodePeer(id, peerAddress(id, address))
	if id == t.self {
		return t.marked(encoded)
	}
	return encoded
}

// DecodePeer implements [raft.Transport].
func (t *Transport) DecodePeer(b []byte) raft.ServerAddress {
	b, _, _ = bytes.Cut(b, []byte(emptyMark))
	_, address := splitPeer(t.Transport.DecodePeer(b))
	return address
}

// SetHeartbeatHandler ignores the fast path that raft offers.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntries implements [raft.Transport]. Heartbeats come this way.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if first := firstEntries(args.Entries); len(first) < len(args.Entries) { // raft reuses a heartbeat that may still be read
		args.Entries = first
	}
	stamp, sent := t.next(), time.Now()
	err := t.Transport.AppendEntries(id, target, args, resp)
	if err == nil && resp.Term == args.Term {
		err = t.admit(id, args.Term, resp)
	}
	if err := t.note(id, target, err); err != nil {
		return err
	}
	if resp.Term == args.Term {
		t.confirm(id, args.Term, stamp, sent)
	}
	if resp.Success {
		t.noteCommitted(id, args.LeaderCommitIndex)
	}
	return nil
}

// sentTogetherMax bounds the bytes of the entries that a follower which is behind gets in one message: it writes them at once,
// within the time that a disk and a call may take.
const sentTogetherMax = 1 << 20

// firstEntries returns as many of the entries as go into one message, at least one. Raft goes on behind the last of them.
func firstEntries(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, e := range entries {
		if size += len(e.Data); i > 0 && size > sentTogetherMax {
			return entries[:i]
		}
	}
	return entries
}

// AppendEntriesPipeline implements [raft.Transport].
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.Transport.AppendEntriesPipeline(id, target)
	if err != nil {
		if !errors.Is(err, raft.ErrPipelineReplicationNotSupported) { // raft looks for this very error
			err = t.note(id, target, err)
		}
		return nil, err
	}
	wrapped := newPipeline(p, t, id)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pipelines = append(slices.Clip(t.pipelines), wrapped)
	return wrapped, nil
}

// open returns the pipelines that raft has open. They are not to be changed.
func (t *Transport) open() []*pipeline {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pipelines
}

// forget removes a closed pipeline.
func (t *Transport) forget(p *pipeline) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pipelines = slices.DeleteFunc(slices.Clone(t.pipelines), func(other *pipeline) bool { return other == p })
}

func (t *Transport) noteCommitted(id raft.ServerID, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if index > t.committed[id] {
		t.committed[id] = index
	}
}

// SentCommitIndex returns the greatest commit index that id was sent. It may not have
// arrived.
func (t *Transport) SentCommitIndex(id raft.ServerID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.committed[id]
}

// SendCommitIndex sends a follower the commit index, that of entry, without waiting for
// raft's timer. It is an ordinary AppendEntries without entries: the follower accepts it
// only if its log has that very entry, else SendCommitIndex reports false.
func (t *Transport) SendCommitIndex(to raft.Server, leaderTerm uint64, entry *raft.Log) (bool, error) {
	req := &raft.AppendEntriesRequest{
		RPCHeader:    t.header(),
		Term:         leaderTerm,
		PrevLogEntry: entry.Index, PrevLogTerm: entry.Term, LeaderCommitIndex: entry.Index,
	}
	var resp raft.AppendEntriesResponse
	err := t.AppendEntries(to.ID, to.Address, req, &resp)
	return err == nil && resp.Success, err
}

// Ping calls a node at an address, as the heartbeat of the leader of term does. The sender
// has to be that leader.
func (t *Transport) Ping(to raft.Server, term uint64) error {
	var resp raft.AppendEntriesResponse
	return t.AppendEntries(to.ID, to.Address, &raft.AppendEntriesRequest{RPCHeader: t.header(), Term: term}, &resp)
}

// HasMore reports whether a node follows a leader, or has a longer log than one that ends at
// an entry. It asks as raft does before an election, which changes nothing on that node.
func (t *Transport) HasMore(to raft.Server, term, index uint64) (bool, error) {
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return false, errors.New("transport has no pre-vote")
	}
	req := &raft.RequestPreVoteRequest{RPCHeader: t.header(), Term: term, LastLogTerm: term, LastLogIndex: index}
	for {
		var resp raft.RequestPreVoteResponse
		if err := t.note(to.ID, to.Address, p.RequestPreVote(to.ID, to.Address, req, &resp)); err != nil {
			return false, err
		}
		if resp.Granted || resp.Term <= req.Term {
			return !resp.Granted, nil
		}
		req.Term = resp.Term // it was refused for its term alone
	}
}

// header returns that of raft's own requests.
func (t *Transport) header() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.self), Addr: t.EncodePeer(t.self, t.LocalAddr()),
	}
}

// RequestPreVote implements [raft.WithPreVote]. A node that may not stand for election
// sends no request: raft hears that it is refused.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse,
) error {
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return errors.New("transport has no pre-vote")
	}
	if t.mayStand() != nil {
		resp.Term, resp.Granted = args.Term, false
		return nil
	}
	return t.note(id, target, p.RequestPreVote(id, target, args, resp))
}

// RequestVote implements [raft.Transport].
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.note(id, target, t.Transport.RequestVote(id, target, args, resp))
}

// Close implements [raft.WithClose].
func (t *Transport) Close() error {
	if c, ok := t.Transport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}
