package resp

import (
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

// This file applies [pullstatus] to reads and to the plain SET of a pull status.

// isStatus reports whether a document is the status of a pull request.
func isStatus(key string, value []byte) bool {
	pull := pullOf(key)
	return pull != nil && pull.Pull > 0 && pullstatus.IsStatus(value)
}

// locksOf returns the locks that a pull request holds; pull may be nil. A listing would read a
// whole legacy Redis, so there only the projects in statuses are looked up.
func locksOf(r state.Reader, ns string, pull *lockcluster.Owner, statuses ...[]byte) (locks []lockcluster.Lock) {
	if pull == nil || pull.Pull <= 0 {
		return nil
	}
	add := func(l *lockcluster.Lock) bool {
		if l != nil && l.Owner.Pull == pull.Pull && l.Key.Repo == pull.Repo {
			locks = append(locks, *l)
		}
		return true
	}
	if u, ok := r.(state.Unsteady); !ok || !u.Unsteady() {
		state.ListLocks(r, ns, state.LockFilter{Repo: pull.Repo, Pull: pull.Pull}, add)
		return locks
	}
	for _, text := range pullstatus.LockKeys(pull.Repo, statuses...) {
		add(state.GetLock(r, ns, text))
	}
	return locks
}

// shownDocument returns the value that clients read for a document, given its [locksOf].
func shownDocument(key string, stored []byte, locks []lockcluster.Lock) []byte {
	if pullOf(key) == nil {
		return stored
	}
	return pullstatus.Read(stored, locks)
}

// setStatus stores a pull status; done is false if another write came between and it must be
// repeated. The locks need no condition: a plan that is tied to an ended grant reads as discarded.
func (c *conn) setStatus(put lockcluster.PutDocument) (answer reply, done bool) {
	var stored []byte
	var locks []lockcluster.Lock
	err := c.s.sys.Read(&c.request, func(r state.Reader, _ uint64) {
		stored, put.Condition, put.Revision = nil, lockcluster.PutIfAbsent, 0
		if d := state.GetDocument(r, c.namespace, put.Key); d != nil {
			stored, put.Condition, put.Revision = d.Value, lockcluster.PutAlways, d.Revision
		}
		locks = locksOf(r, c.namespace, pullOf(put.Key), stored, put.Value)
	})
	if err != nil {
		return failure(err, false), true
	}
	var incomplete error
	put.Value, incomplete = pullstatus.Write(stored, put.Value, locks)
	if time.Since(c.now) > lateAfter && closedByClient(c.net) {
		c.s.metrics.lateWrites.Inc()
		return errReply(textLate), true
	}
	res, err := c.do(put)
	switch {
	case err != nil:
		return failure(err, true), true
	case res.Status == lockcluster.StatusNotStored:
		return reply{}, false
	case res.Status == lockcluster.StatusStored && incomplete != nil:
		c.s.log.Warn("kept the projects that a pull status omits: the pull request needs a new plan", "namespace", c.namespace, "key", put.Key)
		return errReply("ERR " + incomplete.Error()), true
	}
	return setReply(&res, setArgs{}), true
}
