package transport

import (
	"bytes"
	"crypto/rand"
	"sync"

	"github.com/hashicorp/raft"
)

// A node that has lost its data directory has forgotten the newest term, so it would follow a deposed
// leader and give it a quorum. Until it has caught up it marks its responses, and a leader counts
// them only after the other voters have confirmed its term.

// emptyMark and a random id of the process follow the address in the header of such a response. Raft
// does not read the address of a response.
const emptyMark = "\x00empty:"

// admissions holds both sides of this protocol.
type admissions struct {
	isEmpty func() bool
	vouch   func(id raft.ServerID, term uint64) error
	mark    string

	admitMu  sync.Mutex // guards admitted
	admitted map[raft.ServerID]admission
}

// admission says that one process of a node counts in one term.
type admission struct {
	process string
	term    uint64
}

// GuardEmptyNodes must be called before raft starts. isEmpty reports whether this node may have lost
// an earlier data directory. vouch returns nil when enough voters other than id have confirmed,
// after the call, that this node leads in term.
func (a *admissions) GuardEmptyNodes(isEmpty func() bool, vouch func(id raft.ServerID, term uint64) error) {
	a.isEmpty, a.vouch, a.mark, a.admitted = isEmpty, vouch, emptyMark+rand.Text(), map[raft.ServerID]admission{}
}

// marked returns this node's encoded address, with the mark if it is due.
func (a *admissions) marked(address []byte) []byte {
	if a.isEmpty != nil && a.isEmpty() {
		return append(address, a.mark...)
	}
	return address
}

// admit returns an error if a response of id to the leader of term must not count.
func (a *admissions) admit(id raft.ServerID, term uint64, resp *raft.AppendEntriesResponse) error {
	_, process, empty := bytes.Cut(resp.Addr, []byte(emptyMark))
	if a.vouch == nil {
		return nil
	}
	if !empty {
		a.admitMu.Lock()
		defer a.admitMu.Unlock()
		delete(a.admitted, id)
		return nil
	}
	now := admission{string(process), term}
	if a.admission(id) == now {
		return nil
	}
	if err := a.vouch(id, term); err != nil {
		return err
	}
	a.admitMu.Lock()
	defer a.admitMu.Unlock()
	a.admitted[id] = now
	return nil
}

// CatchesUp reports whether id was admitted in term and still marks its responses.
func (a *admissions) CatchesUp(id raft.ServerID, term uint64) bool {
	return term != 0 && a.admission(id).term == term
}

func (a *admissions) admission(id raft.ServerID) admission {
	a.admitMu.Lock()
	defer a.admitMu.Unlock()
	return a.admitted[id]
}
