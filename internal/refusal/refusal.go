// Package refusal defines what a Redis server tells Atlantis about a lock that it cannot have.
// The texts are Redis errors of one line. go-redis does not retry them, and Atlantis quotes them
// in the pull request.
//
// Of a lock's value Atlantis shows only the pull request number, which a lock of an owner id lacks.
// So a GET of such a lock is answered with an error ([OfGet]). Atlantis also reads every key that
// SCAN returns, to list locks and to close a pull request, and gives up at the first error. SCAN
// therefore returns another key for that lock ([ScanKey]), whose GET has the value ([CutScanKey]).
package refusal

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// Held returns the error for a SET that was refused because of l.
func Held(l *lockcluster.Lock) string {
	text := fmt.Sprintf("LOCKED held by %s since %s", l.Owner, format(l.AcquiredAt))
	switch {
	case l.Kind == lockcluster.KindMaintenance:
		text = fmt.Sprintf("LOCKED nobody gets this lock during a maintenance, begun by %s at %s: %s", l.User, format(l.AcquiredAt), l.Reason)
	case l.Kind == lockcluster.KindReserved && l.TTL > 0:
		text = fmt.Sprintf("LOCKED kept for %s, which is planning again; other requests are waiting for it", l.Owner)
	case l.Reason != "":
		text += ": " + l.Reason
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// CommandHeld returns the error for a SET of a command lock that is held.
func CommandHeld(l *lockcluster.CommandLock) string {
	return fmt.Sprintf("LOCKED the %s command has been locked since %s", l.Name, format(l.LockedAt))
}

func format(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// OfGet returns the error for Atlantis's GET of l's own key. If refused is false, the response is
// [compat.ShownValue].
func OfGet(l *lockcluster.Lock) (text string, refused bool) {
	if l.Owner.ID == "" {
		return "", false
	}
	return Held(l), true
}

// scanSuffix cannot be part of a lock's key, which has no NUL byte.
const scanSuffix = "\x00listed"

// ScanKey returns the Redis key under which SCAN lists l for Atlantis.
func ScanKey(l *lockcluster.Lock) string {
	key := compat.LockKeyPrefix + l.Key.Text()
	if l.Owner.ID != "" {
		key += scanSuffix
	}
	return key
}

// CutScanKey returns the lock's own key for a result of [ScanKey]; any other key is unchanged.
// If listed is true, a GET is answered with the value, without asking [OfGet].
func CutScanKey(key string) (own string, listed bool) {
	if !strings.HasPrefix(key, compat.LockKeyPrefix) {
		return key, false
	}
	return strings.CutSuffix(key, scanSuffix)
}
