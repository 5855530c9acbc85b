package cluster

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/fsm"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// A node that goes on alone skips so many log indexes and terms: the nodes that are gone may
// have used them. Revisions of records are log indexes, and the legacy system refuses a
// leader of an earlier term.
const (
	skippedIndexes = 1_000_000_000
	skippedTerms   = 1_000_000
)

// Recovery gives a stopped node the new addresses of the members that are left, see
// [OpenRecovery].
type Recovery struct {
	NodeID    string `json:"node_id"`
	ClusterID string `json:"cluster_id"`
	// The last entry in the node's data.
	LastIndex uint64    `json:"last_index"`
	LastTerm  uint64    `json:"last_term"`
	WrittenAt time.Time `json:"written_at"`

	Members []RecoveryMember `json:"members"`
	// Alone is true if too few voters are left for a majority, or if the only voter has lost the
	// end of its log or has a damaged store: the node goes on alone, with the data that it has.
	Alone bool `json:"alone"`
	// MembersUnknown is true if the only voter may have lost the end of its log: the lost entries may
	// have added nodes that are a majority without it.
	MembersUnknown bool `json:"-"`
	// Unconfirmed are the changes of which the node cannot know whether they were ever
	// committed. They are in force when it goes on alone.
	Unconfirmed []UnconfirmedChange `json:"-"`
	Warnings    []string            `json:"warnings"`

	stopped *storage.Stopped
	servers []raft.Server
	to      map[raft.ServerID]raft.ServerAddress
	term    uint64
	lostEnd bool // see [storage.OfflineInfo]
	mem     *state.Mem
}

// RecoveryMember is a member of the cluster in the configuration that the node has.
type RecoveryMember struct {
	ID       string `json:"id"`
	RaftAddr string `json:"raft_addr"` // until now
	GRPCAddr string `json:"grpc_addr"`
	Voter    bool   `json:"voter"`
	NewAddr  string `json:"new_addr"` // empty: it is given up
}

// UnconfirmedChange is a record that one of the last log entries has changed.
type UnconfirmedChange struct {
	Index uint64
	lockcluster.RecordRef
}

// OpenRecovery reads the data directory of a stopped node and plans how to go on with the
// members that are left, at their present raft addresses. Nothing is changed before
// [Recovery.Run], and the node cannot start before [Recovery.Close].
func OpenRecovery(dataDir string, left []Member) (r *Recovery, err error) {
	stopped, err := storage.OpenStopped(dataDir)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			stopped.Close()
		}
	}()
	if err := stopped.Resume(); err != nil {
		return nil, err
	}
	r = &Recovery{stopped: stopped, to: map[raft.ServerID]raft.ServerAddress{}}
	if err := r.read(); err != nil {
		return nil, err
	}
	return r, r.plan(left)
}

// Close ends the recovery.
func (r *Recovery) Close() { r.stopped.Close() }

// read reads the state and finds out which changes are unconfirmed.
func (r *Recovery) read() error {
	unconfirmed := unconfirmedEntries{}
	f := fsm.New(fsm.Hooks{Changed: func(index uint64, refs []lockcluster.RecordRef) {
		for _, ref := range refs {
			r.Unconfirmed = append(r.Unconfirmed, UnconfirmedChange{index, ref})
		}
	}})
	var last []byte
	info, err := r.stopped.Read(newMachine(f, nil, nil, nil).Restore, func(l *raft.Log) error {
		if l.Type == raft.LogCommand {
			unconfirmed.add(l)
			last = l.Data
		}
		err := applyOffline(f, l)
		r.forgetConfirmed(unconfirmed.after)
		return err
	})
	if err != nil {
		return err
	}
	if info.LastIndex <= 1 { // the entry that founds a cluster is no data
		return fmt.Errorf("the data of node %s is empty: %s", info.NodeID, storage.AdviceOtherData)
	}
	if err := state.CheckInvariants(f.Store().View()); err != nil {
		return fmt.Errorf("the state of node %s is not sound: %w; %s", info.NodeID, err, storage.AdviceOtherData)
	}
	if entry, err := command.DecodeEntry(last); err == nil {
		r.WrittenAt = entry.Time
	}
	r.forgetConfirmed(info.Committed)
	r.NodeID, r.ClusterID, r.LastIndex, r.LastTerm, r.Warnings = info.NodeID, info.ClusterID, info.LastIndex, info.LastTerm, info.Warnings
	r.servers, r.term, r.lostEnd, r.mem = info.Members, info.Term, info.LostEnd, f.Store()
	return nil
}

func (r *Recovery) forgetConfirmed(index uint64) {
	r.Unconfirmed = slices.DeleteFunc(r.Unconfirmed, func(c UnconfirmedChange) bool { return c.Index <= index })
}

// unconfirmedEntries finds the entries of a log that may never have been committed. A leader
// has at most inFlightMax entries in flight, so when it appended one, those before were
// committed.
type unconfirmedEntries struct {
	term   uint64
	latest []uint64 // the last inFlightMax entries of term
	after  uint64   // all up to this are committed
}

func (u *unconfirmedEntries) add(l *raft.Log) {
	if l.Term != u.term {
		u.term, u.latest = l.Term, nil
	}
	if u.latest = append(u.latest, l.Index); len(u.latest) > inFlightMax {
		u.after, u.latest = u.latest[0], u.latest[1:]
	}
}

// plan compares the members with those that are left.
func (r *Recovery) plan(left []Member) error {
	var ids []string
	for _, s := range r.servers {
		ids = append(ids, string(s.ID))
	}
	addresses := map[string]string{}
	for _, m := range left {
		if err := cmp.Or(CheckNodeID(m.ID), CheckAddress(m.RaftAddr), checkDialled(m.RaftAddr)); err != nil {
			return refuse("%v", err)
		}
		if !slices.Contains(ids, m.ID) {
			return refuse("node %s is not a member; the members are %s. A new node joins with --join when the cluster runs again", m.ID, strings.Join(ids, ", "))
		}
		if other := addresses[m.RaftAddr]; other != "" {
			return refuse("%s is given for both %s and %s", m.RaftAddr, other, m.ID)
		}
		addresses[m.RaftAddr] = m.ID
		r.to[raft.ServerID(m.ID)] = raft.ServerAddress(m.RaftAddr)
	}
	if r.to[raft.ServerID(r.NodeID)] == "" {
		return refuse("the directory is that of node %s, which is not among the nodes that are left", r.NodeID)
	}
	voters, kept, votes := 0, 0, false
	for _, s := range r.servers {
		node, _ := state.GetNode(r.mem.View(), string(s.ID))
		to := r.to[s.ID]
		r.Members = append(r.Members, RecoveryMember{
			ID: string(s.ID), RaftAddr: string(s.Address), GRPCAddr: node.GRPCAddr, Voter: s.Suffrage == raft.Voter, NewAddr: string(to),
		})
		if next := addresses[string(s.Address)]; to == "" && next != "" && next != string(s.ID) {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s has the old address of %s, which is given up: remove %[2]s when there is a leader", next, s.ID))
		}
		if s.Suffrage == raft.Voter {
			voters++
			votes = votes || string(s.ID) == r.NodeID
			if to != "" {
				kept++
			}
		}
	}
	// No leader can send the only voter what it has lost, and its tokens must not be granted again.
	damage := r.stopped.CheckStores()
	r.MembersUnknown = (r.lostEnd || damage != nil) && votes && voters == 1
	if r.MembersUnknown && len(left) > 1 {
		return refuse("node %s is the only voter and may have lost log entries: name this node only; the others join it as new nodes", r.NodeID)
	}
	if r.Alone = kept < voters/2+1 || r.MembersUnknown; !r.Alone {
		if damage != nil {
			return refuse("node %s would not start: %v. If the others are a majority without it, go on with them and replace it; "+
				"if not, one node goes on alone", r.NodeID, damage)
		}
		r.Unconfirmed = nil // the next leader knows
	} else if len(left) > 1 {
		return refuse("%d of %d voters are no majority, and their logs may differ: go on with one node, the one whose data has the highest term, and then the highest index "+
			"(this one: index %d of term %d); the others join it as new nodes", kept, voters, r.LastIndex, r.LastTerm)
	}
	return nil
}

// Lock returns a lock as it will be.
func (r *Recovery) Lock(c UnconfirmedChange) *lockcluster.Lock {
	return state.GetLock(r.mem.View(), c.Namespace, c.Key)
}

// Run changes the data directory. With a majority of the voters only the addresses are
// new, and nothing can be lost. Otherwise the node becomes the only member of a new cluster
// with its state, whose tokens are greater than all before; oldData is where the log was
// kept.
func (r *Recovery) Run() (epoch uint64, oldData string, err error) {
	if !r.Alone {
		return state.GetStats(r.mem.View()).LastToken.Epoch, "", r.stopped.Move(r.servers, r.to)
	}
	before := r.mem.View()
	index := r.LastIndex + skippedIndexes
	rewind := state.Rewind{Cause: state.RewindRecovery, Index: index} // as the only member, this version sets the level
	r.mem.Update(index, r.LastTerm, func(tx state.Tx) { epoch = rewind.RaiseEpoch(tx, before).Epoch })
	self := raft.Server{ID: raft.ServerID(r.NodeID), Address: r.to[raft.ServerID(r.NodeID)]}
	oldData, err = r.stopped.GoOn(storage.GoOn{
		Index: index, Term: r.LastTerm, CurrentTerm: r.term + skippedTerms, Self: self,
		State: func(w io.Writer) error {
			if _, err := w.Write(encodeSnapshotHeader(index, 1)); err != nil {
				return err
			}
			return fsm.WriteSnapshot(w, r.mem.View())
		},
	})
	return epoch, oldData, err
}
