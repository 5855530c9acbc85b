package lockcluster

import (
	"fmt"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Space is an alias.
//
// Deprecated: Use [RecordKind].
type Space = RecordKind

// SpaceLock is an alias.
//
// Deprecated: Use [RecordLock].
const SpaceLock = RecordLock

// SpaceCommand is an alias.
//
// Deprecated: Use [RecordCommand].
const SpaceCommand = RecordCommand

// SpaceDocument is an alias.
//
// Deprecated: Use [RecordDocument].
const SpaceDocument = RecordDocument

// Home is an alias.
//
// Deprecated: Use [Assignment].
type Home = Assignment

// Pin is an alias.
//
// Deprecated: Use [Resolve].
type Pin = Resolve

// StatusPinned is an alias.
//
// Deprecated: Use [StatusResolved].
const StatusPinned = StatusResolved

// HomeOf calls [Migration.AssignedTo].
//
// Deprecated: Use [Migration.AssignedTo].
func (m *Migration) HomeOf(h Home) System {
	return m.AssignedTo(h)
}

// ParsePriority is the inverse of [Priority.String].
func ParsePriority(name string) (Priority, error) {
	for p := PriorityLow; p <= PriorityCritical; p++ {
		if p.String() == name {
			return p, nil
		}
	}
	return 0, fmt.Errorf("%w: priority %q: use low, normal, high or critical", ErrInvalid, name)
}

// ParseToken is the inverse of [Token.String].
func ParseToken(s string) (Token, error) {
	var t Token
	var rest string
	if n, _ := fmt.Sscanf(s, "%d:%d%s", &t.Epoch, &t.Counter, &rest); n != 2 {
		return Token{}, fmt.Errorf("%w: fencing token %q: want epoch:counter", ErrInvalid, s)
	}
	return t, nil
}
