package state

import (
	"bytes"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// RewindCause is why a state lacks changes that its clients may have seen. The values are stored.
type RewindCause string

// The causes.
const (
	RewindRecovery RewindCause = "recovery" // it continues from what is left after a failure
	RewindRestore  RewindCause = "restore"  // it is a backup
)

// Rewind raises the epoch by the rules of level 10, which keep the agents' records of pull requests. The zero value
// deletes all their records, as level 9 does.
type Rewind struct {
	Cause RewindCause
	Index uint64 // the revision of the records that it writes; no earlier entry may have had it
}

// RaiseEpoch is the function [RaiseEpoch] with r's rules.
func (r Rewind) RaiseEpoch(tx Tx, before *View) lockcluster.Token {
	return raiseEpoch(tx, before, true, r)
}

// RaiseEpochOnly is the function [RaiseEpochOnly] with r's rules.
func (r Rewind) RaiseEpochOnly(tx Tx, before *View) lockcluster.Token {
	return raiseEpoch(tx, before, false, r)
}

// Key prefixes in an agent namespace. They are a stored format, which the agent's package ledger writes.
const (
	agentOwners = "w/owner/"
	agentStates = "state/"
	agentInbox  = "w/inbox/"
	agentBodies = "body/"
)

// outlastsRewind is false for what expires, such as a replica, and for a webhook, which could repeat an apply.
func outlastsRewind(d *lockcluster.Document) bool {
	return d.TTL == 0 && !strings.HasPrefix(d.Key, agentInbox) && !strings.HasPrefix(d.Key, agentBodies)
}

// rewindBookkeeping keeps the agents' lasting records. A restore adds those that it replaces, because the pull requests
// and the infrastructure do not return to the backup.
func (a *Applier) rewindBookkeeping(r Rewind, before Reader) {
	for _, d := range bookkeeping(a.tx) {
		if r.Cause == "" || !outlastsRewind(d) {
			a.removeDocument(d)
		}
	}
	sources := []Reader{a.tx} // oldest first
	if r.Cause == RewindRestore {
		sources = append(sources, before)
	}
	for _, source := range sources {
		for _, d := range bookkeeping(source) {
			if outlastsRewind(d) && !strings.HasPrefix(d.Key, agentStates) {
				a.reissue(d, r.Index)
			}
		}
	}
	for _, d := range bookkeeping(a.tx) {
		if pull, ok := strings.CutPrefix(d.Key, agentOwners); ok {
			d.Key, d.Value = agentStates+pull, r.wrap(sources, d.Namespace, agentStates+pull)
			a.reissue(d, r.Index)
		}
	}
}

// reissue stores a document without a TTL under a new revision. For an owner record, that ends the ownership.
func (a *Applier) reissue(d *lockcluster.Document, revision uint64) {
	key, rec := documentKey(d.Namespace, d.Key), documentRecord(d)
	if _, exists := a.tx.Get(key); !exists {
		a.meta.Documents++
	}
	rec.Revision = revision
	a.tx.Put(key, encode(rec))
}

// wrap puts the states of a pull request, unread, into an envelope; the oldest are omitted if it gets too large. An
// agent that does not know the envelope sees an empty state, so it trusts no files and repeats no command.
func (r Rewind) wrap(sources []Reader, ns, key string) []byte {
	var states [][]byte
	for _, source := range sources {
		if d := GetDocument(source, ns, key); d != nil {
			states = append(states, d.Value)
		}
	}
	for states = slices.CompactFunc(states, bytes.Equal); ; states = states[1:] {
		value := slices.Concat([]byte(`{"Rewound":"`+r.Cause+`","Earlier":[`), bytes.Join(states, []byte(",")), []byte("]}"))
		if len(value) <= lockcluster.ValueSizeMax {
			return value
		}
	}
}
