package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
)

// ErrTLS means that a node was reached, and no encrypted connection to it was made: the certificates
// or keys do not fit together, or the node does not encrypt.
var ErrTLS = wire.ErrTLS

// class says what a client may do after a failed try.
type class uint8

const (
	// classFinal: the answer would be the same again.
	classFinal class = iota
	// classNotProposed: nothing was proposed; try again, elsewhere.
	classNotProposed
	// classUnknown: it may have been proposed; try again under the same id.
	classUnknown
)

// classify returns the class of a failed try. err comes from [wire.ErrorFromStatus].
func classify(err error) class {
	var remote *wire.RemoteError
	var final *finalError
	switch {
	case errors.As(err, &final):
		return classFinal
	case errors.Is(err, lockcluster.ErrOutcomeUnknown):
		return classUnknown
	case errors.Is(err, lockcluster.ErrNoLeader), errors.Is(err, lockcluster.ErrOverloaded), errors.Is(err, lockcluster.ErrClosed):
		return classNotProposed
	case errors.Is(err, lockcluster.ErrUnauthenticated), errors.Is(err, lockcluster.ErrDenied),
		errors.Is(err, lockcluster.ErrInvalid), errors.Is(err, lockcluster.ErrNoSpace), errors.Is(err, lockcluster.ErrRefused), errors.Is(err, lockcluster.ErrUnimplemented):
		return classFinal
	case errors.As(err, &remote):
		return classUnknown
	}
	return classFinal
}

// finalError is an error that no other try would mend.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

// noAnswerError says that a read got no answer. Its text is the cause's: the cluster may well have a leader.
type noAnswerError struct{ err error }

func (e *noAnswerError) Error() string   { return e.err.Error() }
func (e *noAnswerError) Unwrap() []error { return []error{lockcluster.ErrNoLeader, e.err} }

// laterError is the error of a try or call after one that may have been carried out. That
// the later one did nothing does not hold for both, so it matches no error that says so.
type laterError struct{ err error }

func (e laterError) Error() string { return e.err.Error() }

// Is matches why there was no answer.
func (e laterError) Is(target error) bool {
	switch target { //nolint:errorlint // Is compares
	case context.Canceled, context.DeadlineExceeded, ErrTLS, lockcluster.ErrLegacyUnavailable:
		return errors.Is(e.err, target)
	case lockcluster.ErrClosed: // the client's own: its caller must stop asking
		return errors.Is(e.err, target) && !errors.As(e.err, new(*wire.RemoteError))
	}
	return false
}

// As finds an [UnansweredError].
func (e laterError) As(target any) bool {
	unanswered, ok := target.(**UnansweredError)
	return ok && errors.As(e.err, unanswered)
}

// unknownError has the text of a call's last error, and matches [lockcluster.ErrOutcomeUnknown].
type unknownError struct{ err error }

func (e *unknownError) Error() string { return e.err.Error() }
func (e *unknownError) Unwrap() []error {
	return []error{lockcluster.ErrOutcomeUnknown, laterError{e.err}}
}

// OutcomeUnknownError says that a client gave up on a mutation that may or may
// not have been applied. It matches [lockcluster.ErrOutcomeUnknown]; calling
// [Client.Do] again with ID and the same request finds out. It matches no error
// that means that nothing was done, but for [lockcluster.ErrClosed] of a closed client.
type OutcomeUnknownError struct {
	ID  lockcluster.RequestID
	Err error // what the last try said
}

// Error says what is known, and the last try's error.
func (e *OutcomeUnknownError) Error() string {
	return fmt.Sprintf("%v (client %s, sequence %d): %v", lockcluster.ErrOutcomeUnknown, e.ID.ClientID, e.ID.Sequence, e.Err)
}

// Unwrap returns the sentinel, and of the last try's error why there was no answer.
func (e *OutcomeUnknownError) Unwrap() error { return &unknownError{e.Err} }

// changeUnknownError says that a change of the cluster may or may not have
// happened. It has no request id to ask again with.
type changeUnknownError struct{ err error }

func (e *changeUnknownError) Error() string {
	return fmt.Sprintf("the change may or may not have happened, look at the cluster's status: %v", e.err)
}

func (e *changeUnknownError) Unwrap() error { return &unknownError{e.err} }

// UnansweredError says that a client gave up on a call after several tries. It
// matches what the last try said, and [context.DeadlineExceeded] or
// [context.Canceled].
type UnansweredError struct {
	Endpoints []string // as configured
	Reached   bool     // at least one node could be connected to
	NoLeader  bool     // at least one node said that there is no leader
	Tries     int
	Err       error // what the last try said

	why error
}

// Error says why, and the last try's error.
func (e *UnansweredError) Error() string {
	return fmt.Sprintf("%v (after %d tries: %v)", e.why, e.Tries, e.Err)
}

// Unwrap returns why the client gave up, and the last try's error.
func (e *UnansweredError) Unwrap() []error { return []error{e.why, e.Err} }
