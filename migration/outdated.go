package migration

import (
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// notedWithin is how much younger than the time that a cluster keeps of an import its locks
// may be: a follower tells the time now and then, and may have been killed.
const notedWithin = 30 * time.Second

// Outdated compares what a cluster has from earlier imports with a plan of the same source,
// which is to be followed again. It returns the records that the source has in another form
// now, as the cluster has them: see [FollowInto]. Locks that may be from another source are
// not among them. Pull statuses that the source has no more are, if they are known to be from
// it, and if it has anything: a Redis may have lost its data. Locks that are gone are not, nor
// those of commands: somebody may have set them in the cluster.
//
// taken are the keys of locks that the cluster has granted since the last import and that
// the source does not have: somebody uses the cluster, and it must not be made equal to the
// source.
func Outdated(plan *Plan, now *Imported, earlier []Imported, cluster state.Reader) (outdated []PlanRecord, taken []string) {
	var last time.Time
	for _, i := range earlier {
		if i.At.After(last) {
			last = i.At
		}
	}
	equal := map[string]bool{}
	for _, rec := range plan.Records {
		has := rec
		has.Request = storedAs(cluster, plan.Namespace, rec)
		switch {
		case has.Request == nil:
		case sameRequest(has.Request, rec.Request):
			equal[rec.Identity] = true
		case now.imported(has, earlier):
			outdated = append(outdated, has)
		}
	}
	for _, rec := range GoneRecords(plan, cluster) {
		if rec.Bucket != BucketPulls || len(plan.Records) == 0 {
			continue
		}
		others := slices.ContainsFunc(earlier, func(e Imported) bool { return !e.isSource(now) && e.mayContain(rec) })
		if !others && slices.ContainsFunc(earlier, func(e Imported) bool { return e.isSource(now) && e.probablyContains(rec) }) {
			outdated = append(outdated, rec)
		}
	}
	state.ListLocks(cluster, plan.Namespace, state.LockFilter{}, func(l *lockcluster.Lock) bool {
		if text := l.Key.Text(); l.Kind == lockcluster.KindPull && !equal[text] && l.AcquiredAt.After(last.Add(notedWithin)) {
			taken = append(taken, text)
		}
		return true
	})
	return outdated, taken
}

// imported reports whether a cluster has a record from an earlier import of this source, and
// not of another one. Of a pull status only the latest counts, wherever it is from.
func (i *Imported) imported(rec PlanRecord, earlier []Imported) bool {
	if rec.Bucket == BucketPulls {
		return true
	}
	if lock, ok := rec.Request.(lockcluster.Acquire); ok && lock.Owner.ID != "" {
		return false // no Atlantis has taken it
	}
	from := slices.DeleteFunc(slices.Clone(earlier), func(e Imported) bool { return !e.mayContain(rec) })
	return len(from) > 0 && !slices.ContainsFunc(from, func(e Imported) bool { return !e.isSource(i) })
}
