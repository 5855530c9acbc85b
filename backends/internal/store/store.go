// Package store is what the lock rules of package backends and a store of
// records exchange: places, entries, conditional changes, and the errors.
package store

import (
	"bytes"
	"context"

	"github.com/lockcluster/lockcluster"
)

// Place is where a store keeps one record.
type Place struct {
	Kind lockcluster.RecordKind
	// Key is a lock key's text in any form that an Atlantis has written, a
	// command's name, or a document's key.
	Key string
}

// The first byte of a side record's key is the kind of its record. Persisted.
var sideLetters = map[lockcluster.RecordKind]byte{
	lockcluster.RecordLock: 'l', lockcluster.RecordCommand: 'c', lockcluster.RecordDocument: 'd',
}

// SideKey returns the key of the place's side record. It is never empty.
func (p Place) SideKey() string { return string(sideLetters[p.Kind]) + p.Key }

// ParseSideKey returns the place of a side record.
func ParseSideKey(key string) (p Place, ok bool) {
	for kind, letter := range sideLetters {
		if key != "" && key[0] == letter {
			return Place{kind, key[1:]}, true
		}
	}
	return Place{}, false
}

// Entry is what a store has at a place.
type Entry struct {
	Value []byte // Atlantis's bytes; nil: there is nothing
	Side  []byte // what Atlantis's format has no place for; nil: nothing
}

// Same compares two stored values; nil, no value, differs from an empty one.
func Same(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }

// Change is one write. It is made only if the store has Old at its place.
type Change struct {
	Place Place
	Old   []byte // nil: nothing
	New   Entry  // no value: removed, with its side record
	// Soft leaves out only this change where the store has something else than
	// Old. A side record is written so: if it does not fit any more, the next read
	// of the place notices it.
	Soft bool
}

// UnreadableRecord is a stored record that is left alone: it cannot be read, or
// contradicts another one. It never holds the value.
type UnreadableRecord struct {
	Bucket string `json:"bucket"` // runLocks, pulls or globalLocks, or the kind of key in Redis
	Key    string `json:"key"`    // as it is stored
	Reason string `json:"reason"`
}

// Unusable is a stored value that cannot be a record, for example one of another type.
type Unusable struct {
	Record UnreadableRecord
	Place  Place // the place that it makes unusable; the zero place for none
}

// Content is everything that a store has.
type Content struct {
	Entries  map[Place]Entry
	Unusable []Unusable
	Fence    Fence
	ID       string            // of the places that were asked for
	Tokens   lockcluster.Token // greatest one so far
}

// Store keeps records in Atlantis's own format, conditionally and with a fence.
// Only Check and Identity may be called by several goroutines.
//
// Errors: those of this package.
type Store interface {
	// Load returns everything.
	Load(ctx context.Context) (Content, error)
	// Fetch returns what is at places, and the fence.
	Fetch(ctx context.Context, places []Place) (Content, error)
	// Commit makes all changes or none, if the store has that id ("": any), and
	// notes the greatest token. A store with slots gets changes of one slot.
	Commit(ctx context.Context, f Fence, id string, tokens lockcluster.Token, changes []Change) error
	// Raise refuses all lower fences from now on, and gives the store its id. It
	// reports whether the last commit is another than this value knows: what was
	// loaded is then out of date, as it may be after an error.
	Raise(ctx context.Context, f Fence, c Claim) (changed bool, err error)
	// Identity reads the id and the fence.
	Identity(ctx context.Context) (Identity, error)
	// Check returns why the store cannot be used. With withID it returns the id
	// that the store seems to have, too.
	Check(ctx context.Context, withID bool) (id string, err error)
	Close() error
}
