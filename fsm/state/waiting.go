package state

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// Waiting is what waits in a namespace.
type Waiting struct {
	Namespace string
	Requests  int
	Since     time.Time // wall time at which the oldest request came
}

// AllWaiting returns the namespaces in which requests wait, that of the oldest request first. It
// looks at the key of each request.
func AllWaiting(r Reader) (all []Waiting) {
	for _, s := range waitsIn(r, string(rune(tableOwnerTicket))) {
		i := slices.IndexFunc(all, func(w Waiting) bool { return w.Namespace == s.ns })
		if i < 0 {
			i = len(all)
			all = append(all, Waiting{Namespace: s.ns, Since: millis(readTicket(r, s.ns, s.ticket).rec.GetSinceUnixMs())})
		}
		all[i].Requests++
	}
	return all
}

// Waits reports whether a request of owner waits, on whichever VCS host.
func Waits(r Reader, ns string, owner *lockcluster.Owner) (waits bool) {
	r.Scan(ownerPrefix(ns, owner), "", func(string, []byte) bool {
		waits = true
		return false
	})
	return waits
}

// SessionCount returns how many clients keep a session alive; it costs one read.
func SessionCount(r Reader) uint64 {
	var meta statepb.WaitMetaRecord
	get(r, keyWaitMeta, &meta)
	return meta.GetSessions()
}
