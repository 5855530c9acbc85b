package node

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/resp"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/kept"
	"github.com/lockcluster/lockcluster/rpc/console"
)

// errKept names no lock: every user can read it, also one who may not see the lock's namespace.
var errKept = errors.New(`an unlock may have left its lock in place: the page of any node, at "/", lists such locks`)

// checkUnlocks fails while a lock is held that a DEL through this node has left.
func (r *runner) checkUnlocks(context.Context) error {
	if len(r.health.kept.List()) > 0 {
		return errKept
	}
	return nil
}

// forgetReleased removes the kept locks whose grant has ended. Those that cannot be read stay.
func (r *runner) forgetReleased(ctx context.Context) {
	for some := range slices.Chunk(r.health.kept.List(), keptPerRead) {
		var released []kept.Lock
		err := r.locks().Read(ctx, func(view state.Reader, _ uint64) {
			released = slices.DeleteFunc(slices.Clone(some), func(l kept.Lock) bool {
				_, held := stillHeld(view, l)
				return held
			})
		})
		if err != nil {
			return
		}
		for _, l := range released {
			r.health.kept.Remove(l)
		}
	}
}

// keptPerRead keeps one read short: writes wait for it, and a legacy store may need a round trip for each lock.
const keptPerRead = 50

// stillHeld describes l, and reports whether the grant that its DEL left still holds the key.
func stillHeld(r state.Reader, l kept.Lock) (console.Kept, bool) {
	shown := console.Kept{Namespace: l.Namespace, Key: l.Key, At: l.At}
	if name, ok := compat.ParseCommandLockKey(l.Key); ok {
		c := state.GetCommandLock(r, l.Namespace, name)
		return shown, c != nil && l.Matches(c.Token, c.LockedAt)
	}
	lock := resp.FindLock(r, l.Namespace, strings.TrimPrefix(l.Key, compat.LockKeyPrefix))
	if lock == nil || !l.Matches(lock.Token, lock.AcquiredAt) {
		return shown, false
	}
	shown.Key, shown.Holder, shown.PullURL = lock.Key.Text(), holderOf(lock), compat.PullURL(lock.Value)
	return shown, true
}

// keptOnPage returns the kept locks of all nodes that are held in r, each once, oldest first.
func keptOnPage(r state.Reader, reports []healthReport) (list []console.Kept) {
	var all []kept.Lock
	for _, report := range reports {
		all = append(all, report.Kept...)
	}
	slices.SortStableFunc(all, func(a, b kept.Lock) int { return a.At.Compare(b.At) })
	for _, l := range all {
		shown, held := stillHeld(r, l)
		listed := func(k console.Kept) bool { return k.Namespace == shown.Namespace && k.Key == shown.Key }
		if held && len(list) < console.LocksMax && !slices.ContainsFunc(list, listed) {
			list = append(list, shown)
		}
	}
	return list
}
