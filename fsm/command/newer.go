package command

import (
	"errors"
	"fmt"
)

// ErrNewer marks intact data that only a newer version of lockcluster can read.
var ErrNewer = errors.New("written by a newer version of lockcluster")

// NewerError is the [ErrNewer] of a log entry or snapshot.
type NewerError struct {
	// Unreadable is the error that callers test for any data of this kind that cannot be used, such as
	// [ErrCorrupt]. errors.Is matches it, but its text is left out.
	Unreadable error
	What       string // the data, for example "log entry of level 12"
}

// Error names the data and the highest level of this build.
func (e *NewerError) Error() string {
	return fmt.Sprintf("%s: %v (this build supports levels up to %d)", e.What, ErrNewer, LevelMax)
}

// Unwrap returns [ErrNewer] and e.Unreadable.
func (e *NewerError) Unwrap() []error { return []error{ErrNewer, e.Unreadable} }
