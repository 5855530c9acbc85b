package resp

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/lockcluster/lockcluster"
)

// The error texts end up in pull requests: they are for people, and hold no
// value. Their first word decides what go-redis does: it repeats CLUSTERDOWN
// and TRYAGAIN, and never LOCKED, UNKNOWN, OOM or ERR. OOM is what Redis itself answers when
// it has no room for what a command adds.
const (
	textSyntax    = "ERR syntax error"
	textNotInt    = "ERR value is not an integer or out of range"
	textNoAuth    = "NOAUTH Authentication required."
	textWrongPass = "WRONGPASS invalid username-password pair or user is disabled."
	textNoScript  = "NOSCRIPT No matching script. Please use EVAL."
	textNoLeader  = "CLUSTERDOWN no leader answered in time; nothing was changed, try again"
	textLegacy    = "CLUSTERDOWN the legacy system decides about this and did not answer in time; nothing was changed, try again"
	textUnknown   = "CLUSTERDOWN the outcome is unknown: the request may have taken effect or not; repeating it is safe"
	textOnce      = "UNKNOWN the outcome is unknown: the request may have taken effect or not; look at what is there before you repeat it"
	textKept      = "UNKNOWN the lock is another one than you have read, or this may be an earlier DEL that was sent again; it was kept: if you mean it, read it and delete it again over one connection"
	textKeptSome  = "UNKNOWN %d of %d keys were deleted; at least one lock was kept, as it may have been taken since you have read it: look, and delete it again if you mean it"
	textPartly    = "UNKNOWN %d of %d keys were deleted before this happened: %s"
	textStopping  = "CLUSTERDOWN this node is stopping; nothing was changed, try again"
	textOverload  = "TRYAGAIN this node has more requests than it can take; nothing was changed, try again"
	textBudget    = "TRYAGAIN large commands and unread answers take all memory set aside for them; nothing was changed, try again"
	textTxTooMany = "TRYAGAIN other clients kept changing the same keys; nothing was changed, try again"
	textLockTTL   = "ERR a lock does not expire: use a lease over gRPC, or a key that does not begin with pr/ or global/"
	textReadOnly  = "ERR Write commands are not allowed from read-only scripts."
	textInternal  = "ERR internal error; the node's log says more"
)

// isRepeated reports whether go-redis sends a command again that has this answer.
func isRepeated(text string) bool {
	return strings.HasPrefix(text, "CLUSTERDOWN ") || strings.HasPrefix(text, "TRYAGAIN ")
}

// failure turns an error of the system into an answer, to somebody who wrote or only read.
func failure(err error, wrote bool) reply {
	switch {
	case wrote && errors.Is(err, lockcluster.ErrOutcomeUnknown): // a read may meet that of another's write
		return errReply(textUnknown)
	case errors.Is(err, lockcluster.ErrOverloaded):
		return errReply(textOverload)
	case errors.Is(err, lockcluster.ErrNoSpace):
		return errReply("OOM " + err.Error())
	case errors.Is(err, lockcluster.ErrClosed):
		return errReply(textStopping)
	case errors.Is(err, lockcluster.ErrNoLeader) && errors.Is(err, lockcluster.ErrLegacyUnavailable):
		return errReply(textLegacy)
	case errors.Is(err, lockcluster.ErrNoLeader):
		return errReply(textNoLeader)
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		if wrote {
			return errReply(textUnknown)
		}
		return errReply(textNoLeader)
	}
	return errReply("ERR " + err.Error())
}

// failureOnce is failure for a write that may do harm when it is done twice. If
// its outcome is unknown go-redis must not repeat it: a DEL that was carried out
// would then delete the lock of whoever has taken it since.
func failureOnce(err error) reply {
	if rep := failure(err, true); rep.text != textUnknown {
		return rep
	}
	return errReply(textOnce)
}

func errorf(format string, args ...any) reply { return errReply(fmt.Sprintf(format, args...)) }

func wrongArgs(command string) reply {
	return errorf("ERR wrong number of arguments for '%s' command", command)
}

// singleLine makes text fit for one line of an error reply.
func singleLine(text string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return ' '
		}
		return r
	}, text)
}
