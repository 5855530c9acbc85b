// Package pullstatus keeps Atlantis from applying a plan whose lock is gone, and from merging a
// pull request with unapplied projects. Its functions are pure: a server reads the stored status
// and the pull request's locks from one state, calls them, and writes conditionally on the revision.
//
// Atlantis does not check a project's lock before an apply, but it does read the pull status. So
// [Write] records which grant of the lock each plan was made under, and [Read] shows the plan as
// discarded once that grant has ended. This covers every kind of release without a write at release
// time. Projects that are planned without a lock (repo_locks "on_apply" or "disabled") are not bound.
//
// A plan that has no recorded grant yet, because it is still running or was imported, looks like
// one that needs no lock. Call [Bind] or [Discard] before releasing its lock.
//
// Values that are not a pull status of Atlantis v0.45 or later pass unchanged.
package pullstatus

import (
	"errors"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// ErrIncomplete is the result of a [Write] that omits stored projects. Atlantis must receive it as
// an error that it does not retry: otherwise it automerges by the incomplete status in its memory.
var ErrIncomplete = errors.New("the pull status omits projects of the same commit, probably after a failed read: " +
	"they were kept and new plans were discarded: run plan again")

// Read returns the status that Atlantis is shown. locks are those that the pull request holds.
// Without a plan to discard, the result is exactly what Atlantis wrote.
func Read(stored []byte, locks []lockcluster.Lock) []byte {
	if len(locks) == 0 && !hasMarks(stored) {
		return stored
	}
	s := parse(stored)
	if s == nil {
		return stored
	}
	held := byProject(locks)
	for _, p := range s.projects {
		if s.isVoid(p.id, held[p.id]) {
			s.discard(p)
		}
	}
	// A lock without a project means that the result of its plan is not stored (yet). Listing the
	// project prevents an automerge without it.
	for i := range locks {
		if l := &locks[i]; s.find(idOf(l.Key)) == nil && s.isCommitOf(l) {
			s.addDiscarded(l.Key)
		}
	}
	return s.withoutMarks()
}

// Export returns the status for a store that Atlantis reads by itself. It is unchanged unless a plan's grant has ended.
func Export(stored []byte, locks []lockcluster.Lock) []byte {
	s := parse(stored)
	if s == nil {
		return stored
	}
	held := byProject(locks)
	for _, p := range s.projects {
		if s.isVoid(p.id, held[p.id]) {
			s.discard(p)
		}
	}
	if !s.edited {
		return stored
	}
	return s.withMarks()
}

// Write returns the value to store when Atlantis writes a status; stored is nil if there is none.
// The value must be stored even if the error is [ErrIncomplete], which is the only one.
// Repeating a write does not make a plan applicable that it discarded.
func Write(stored, written []byte, locks []lockcluster.Lock) ([]byte, error) {
	s := parse(written)
	if s == nil {
		return written, nil
	}
	var before []*project
	if old := parse(stored); old != nil {
		s.marks = old.marks
		if old.pull.HeadCommit == s.pull.HeadCommit && old.pull.BaseBranch == s.pull.BaseBranch {
			before = old.projects
		}
		for id, m := range s.marks {
			if m == unlocked && old.pull.HeadCommit != s.pull.HeadCommit {
				s.marks[id] = needsPlan
			}
		}
	}
	// Atlantis treats a failed read as "no status". When it means to drop projects of the same
	// commit, it deletes the status first.
	known, omitted := map[string]*project{}, []*project(nil)
	for _, p := range before {
		if known[p.id] = p; s.find(p.id) == nil {
			omitted = append(omitted, p)
		}
	}
	held := byProject(locks)
	for _, p := range s.projects {
		if l := held[p.id]; l != nil && known[p.id] == nil && s.isCommitOf(l) {
			s.marks[p.id] = needsPlan // as in Read
		}
		if len(omitted) == 0 {
			s.record(p, held[p.id])
		} else {
			s.recordAfterFailedRead(p, known[p.id], held[p.id])
		}
	}
	if len(omitted) == 0 {
		return s.withMarks(), nil
	}
	for _, p := range omitted {
		s.add(p)
	}
	return s.withMarks(), ErrIncomplete
}

// Untie returns the stored status for a [Write] by a server that knows where commands begin. seen has every lock that
// the pull request has held or requested since then. Another written plan is new and needs no lock, so an ended grant
// must not void it.
func Untie(stored, written []byte, seen []lockcluster.Key) []byte {
	old, s := parse(stored), parse(written)
	if old == nil || s == nil {
		return stored
	}
	locked := map[string]bool{}
	for _, key := range seen {
		locked[idOf(key)] = true
	}
	for _, p := range s.projects {
		if _, marked := old.marks[p.id]; marked && p.isPlanned() && !locked[p.id] {
			old.marks[p.id] = needsPlan
		}
	}
	return old.withMarks()
}

// record updates the mark of a written project, and discards its plan if that must not be applied.
// lock is nil if the pull request does not hold the project's lock.
func (s *status) record(p *project, lock *lockcluster.Lock) {
	void := s.isVoid(p.id, lock)
	switch {
	case !p.isPlanned():
		if void { // a refused apply and a policy approval write statuses that allow an apply
			s.discard(p)
		}
	case lock != nil: // Read shows a void plan as discarded, so this one is valid or new
		s.marks[p.id] = grantOf(lock)
	case void && s.marks[p.id] != needsPlan:
		// The lock was released while this plan ran, or the project no longer locks on plan. A retry
		// of this write looks like a new plan, so only another commit can show the second case.
		s.discard(p)
		s.marks[p.id] = unlocked
	default:
		delete(s.marks, p.id)
	}
}

// recordAfterFailedRead is record for a write that is answered with [ErrIncomplete]. old may be nil.
func (s *status) recordAfterFailedRead(p, old *project, lock *lockcluster.Lock) {
	if old != nil && len(p.PolicyStatus) == 0 && len(old.PolicyStatus) > 0 {
		p.fields["PolicyStatus"] = old.fields["PolicyStatus"]
	}
	if p.isPlanned() { // Atlantis skips the policy checks after the error
		s.discard(p)
		s.marks[p.id] = needsPlan
	}
	s.record(p, lock)
}

// KeyOf returns the key of the status of the pull request that holds a lock. ok is false for a
// lock of an owner id, or if the VCS host is unknown.
func KeyOf(l *lockcluster.Lock) (key string, ok bool) {
	host := l.Owner.Host
	if host == "" { // some kinds of VCS have several host names; only the value has Atlantis's
		if value, err := compat.DecodeLock(l.Value); err == nil {
			host = value.Pull.BaseRepo.VCSHost.Hostname
		}
	}
	key, err := compat.PullStatusKey(host, l.Key.Repo, l.Owner.Pull)
	return key, err == nil && isPullLock(l)
}

// Discard returns the status with the plans of these locks discarded, including plans that are still
// running; nil if there is nothing to store. The locks belong to one pull request. Without a stored
// status (nil) it creates one, if Atlantis has taken the locks.
func Discard(stored []byte, locks ...lockcluster.Lock) []byte {
	if stored == nil && len(locks) > 0 {
		stored = emptyStatus(&locks[0])
	}
	s := parse(stored)
	if s == nil {
		return nil
	}
	for i := range locks {
		l := &locks[i]
		id := idOf(l.Key)
		s.marks[id] = released
		if p := s.find(id); p != nil {
			s.discard(p)
		} else if s.isCommitOf(l) {
			s.addDiscarded(l.Key)
		}
	}
	return s.withMarks()
}

// Bind returns the status with the plans of these locks tied to them, including plans that are still
// running; nil if there is nothing to store. Unlike [Discard] it takes effect only when a lock is
// released, so it may precede a release that is refused. Its arguments are those of Discard.
func Bind(stored []byte, locks ...lockcluster.Lock) []byte {
	if stored == nil && len(locks) > 0 {
		stored = emptyStatus(&locks[0])
	}
	s := parse(stored)
	if s == nil {
		return nil
	}
	changed := false
	for id, l := range byProject(locks) {
		if m, marked := s.marks[id]; !marked {
			s.marks[id], changed = grantOf(l), true
		} else if m == needsPlan || m == unlocked {
			s.marks[id], changed = released, true
		}
	}
	if !changed {
		return nil
	}
	return s.withMarks()
}

// LockKeys returns the key texts of the locks for the projects of statuses, sorted.
func LockKeys(repo string, statuses ...[]byte) []string {
	var texts []string
	for _, value := range statuses {
		if s := parse(value); s != nil {
			for _, p := range s.projects {
				texts = append(texts, repo+"/"+p.id)
			}
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// IsStatus reports whether value is a pull status that this package handles.
func IsStatus(value []byte) bool { return parse(value) != nil }

// DiscardAll returns the status with every unapplied plan discarded, and every project marked so
// that only a new plan makes it applicable. It returns nil if stored is absent or cannot be parsed.
func DiscardAll(stored []byte) []byte {
	s := parse(stored)
	if s == nil {
		return nil
	}
	for id, m := range s.marks {
		if m != needsPlan { // a plan that is running still needs its lock
			s.marks[id] = released
		}
	}
	for _, p := range s.projects {
		s.discard(p)
		if _, marked := s.marks[p.id]; !marked {
			s.marks[p.id] = needsPlan
		}
	}
	return s.withMarks()
}

// mark ties the plan of a project to its lock. A positive value is a grant; see [grantOf].
type mark int64

// The other marks; persisted, never renumber.
const (
	needsPlan mark = 0  // the next plan is valid, with or without a lock
	released  mark = -1 // like a grant that has ended
	unlocked  mark = -2 // a plan arrived after its grant ended: released for this head commit, needsPlan for the next
)

// grantOf identifies a grant by its time. Unlike the fencing token, that survives export and import.
func grantOf(l *lockcluster.Lock) mark { return mark(max(1, l.AcquiredAt.UnixMilli())) }

// isVoid reports whether a project needs a new plan, given the lock that the pull request holds for it.
func (s *status) isVoid(id string, lock *lockcluster.Lock) bool {
	m, marked := s.marks[id]
	return marked && (lock == nil || m != grantOf(lock))
}

// discard discards a project's plan, if it has one that is or can become applicable.
func (s *status) discard(p *project) {
	if !slices.Contains([]compat.ProjectPlanStatus{compat.PlanErrored, compat.Applied, compat.PlanDiscarded}, p.Status) {
		s.setStatus(p, compat.PlanDiscarded)
	}
}

func isPullLock(l *lockcluster.Lock) bool { return l.Owner.ID == "" && !l.Kind.Blocked() }

func byProject(locks []lockcluster.Lock) map[string]*lockcluster.Lock {
	held := make(map[string]*lockcluster.Lock, len(locks))
	for i := range locks {
		if isPullLock(&locks[i]) {
			held[idOf(locks[i].Key)] = &locks[i]
		}
	}
	return held
}
