package migration

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const (
	// importsMax bounds the imports that a cluster remembers of a namespace; while
	// several go on it may be some more.
	importsMax = 8
	// importsSizeMax keeps one below the size that a setting may have.
	importsSizeMax = 4000
)

// storedWithin is how long an Atlantis may take from making a lock, whose time it
// keeps, until the lock is in its file, and how long reading the file may take:
// what is younger than that may not have been there to be imported.
const storedWithin = 5 * time.Second

// NewImportSetting returns the name of a setting that no other import has. What an
// import leaves in the cluster is under that name, so that two imports at the same time do
// not write over each other's.
func NewImportSetting(namespace string) string {
	return lockcluster.ImportsSettingPrefix + namespace + "/" + rand.Text()[:16] // a namespace has no slash
}

// IsImportsSetting reports whether a setting is one that an import has left.
func IsImportsSetting(name string) bool {
	return strings.HasPrefix(name, lockcluster.ImportsSettingPrefix)
}

// Imported is what a cluster keeps of an import, so that a later one can tell
// what it would bring back.
type Imported struct {
	Origin     string    `json:"origin"`           // where the source was read, and on which machine
	SHA256     string    `json:"sha256,omitempty"` // of what was read; empty: it was followed
	At         time.Time `json:"at"`               // what the source got later is not in the cluster from there
	OnConflict string    `json:"on_conflict"`
	Complete   bool      `json:"complete"` // it came to its end
	// Filter is the [BloomFilter] of the imported records; empty if they are unknown. For a
	// followed source it covers every record that the source ever had.
	Filter string `json:"brought,omitempty"`
}

// IsSource reports whether two imports are of one source.
func (i *Imported) isSource(other *Imported) bool {
	return i.Origin == other.Origin || i.SHA256 != "" && i.SHA256 == other.SHA256
}

// ParseImported reads what a cluster keeps; what cannot be read is an error, so
// that it is not taken for nothing.
func ParseImported(setting string) (list []Imported, err error) {
	if setting == "" {
		return nil, nil
	}
	if err := json.Unmarshal([]byte(setting), &list); err != nil {
		return nil, fmt.Errorf("read what was imported before: %w", err)
	}
	return list, nil
}

// Remembered is one setting in which a cluster keeps what was imported.
type Remembered struct {
	Setting string
	Imports []Imported // one; more where all of a namespace were kept in one setting
}

// latest is the time of the latest import in it.
func (r *Remembered) latest() (at time.Time) {
	for _, i := range r.Imports {
		if i.At.After(at) {
			at = i.At
		}
	}
	return at
}

// ParseMemory reads, among a cluster's settings, what was imported into a namespace,
// the latest last. What cannot be read is an error, so that it is not taken for nothing.
func ParseMemory(settings map[string]string, namespace string) ([]Remembered, error) {
	var memory []Remembered
	for name, value := range settings {
		if rest, ok := strings.CutPrefix(name, lockcluster.ImportsSettingPrefix+namespace); !ok || rest != "" && rest[0] != '/' {
			continue
		}
		list, err := ParseImported(value)
		if err != nil {
			return nil, err
		}
		memory = append(memory, Remembered{name, list})
	}
	slices.SortFunc(memory, func(a, b Remembered) int {
		return cmp.Or(a.latest().Compare(b.latest()), strings.Compare(a.Setting, b.Setting))
	})
	return memory, nil
}

// AllImports lists what a cluster remembers, the latest last.
func AllImports(memory []Remembered) (all []Imported) {
	for _, r := range memory {
		all = append(all, r.Imports...)
	}
	slices.SortStableFunc(all, func(a, b Imported) int { return a.At.Compare(b.At) })
	return all
}

// NoteImported returns the value under which a cluster is to keep an import, in a
// setting of its own, and the settings in memory that can go then: those of the same
// import before, with the same choice between conflicts, unless it came to its end then and has not now, and the oldest
// beyond what is kept. Whoever else notes an import meanwhile takes nothing from this
// one: nobody writes into another's setting, and what goes is old.
func NoteImported(memory []Remembered, now Imported) (value string, outdated []string, err error) {
	b, err := json.Marshal([]Imported{now})
	if err == nil && len(b) > importsSizeMax {
		now.Filter = ""
		b, err = json.Marshal([]Imported{now})
	}
	switch {
	case err != nil:
		return "", nil, err
	case len(b) > importsSizeMax:
		return "", nil, fmt.Errorf("%w: the name of the source is too long", lockcluster.ErrInvalid)
	}
	var kept []string
	for _, r := range memory {
		replaces := func(old Imported) bool {
			return old.Origin == now.Origin && old.SHA256 == now.SHA256 && old.OnConflict == now.OnConflict && (now.Complete || !old.Complete)
		}
		if slices.ContainsFunc(r.Imports, func(old Imported) bool { return !replaces(old) }) {
			kept = append(kept, r.Setting)
		} else {
			outdated = append(outdated, r.Setting)
		}
	}
	return string(b), append(outdated, kept[:max(0, len(kept)+1-importsMax)]...), nil
}

// ReimportedRecord is a record that an import would bring back.
type ReimportedRecord struct {
	PlanRecord
	From *Imported // the import that brought it, as far as that can be told
}

// Reimported returns the records of a plan that a cluster had from an earlier
// import and has no more: somebody released them there. To import them would
// bring them back.
//
// Of the same content every record that is gone was there, as the earlier plan
// tells; of an import that did not come to its end only what comes before the
// last record that it brought. Of another content of the same source, or of a
// source that shares locks with the cluster, it is what is clearly older than the
// earlier import. What an import surely did not bring never came from it. A source
// that the cluster has nothing of brings nothing back.
func Reimported(src *Source, plan *Plan, now *Imported, earlier []Imported, cluster state.Reader) ([]ReimportedRecord, error) {
	had := make([]bool, len(plan.Records))
	last, shares := -1, false
	for i, rec := range plan.Records {
		has := storedAs(cluster, plan.Namespace, rec)
		if had[i] = has != nil; had[i] {
			last = i
		}
		if lock, ok := has.(lockcluster.Acquire); ok {
			shares = shares || lock.Owner.Same(rec.Request.(lockcluster.Acquire).Owner)
		}
	}
	// Who brought a record is rather an import of this source, and the latest.
	var imports, others []earlierImport
	for _, before := range slices.Backward(earlier) {
		if !before.isSource(now) && !shares {
			continue
		}
		gone, err := gone(src, plan.Namespace, now, &before, last)
		switch {
		case err != nil:
			return nil, err
		case before.isSource(now):
			imports = append(imports, earlierImport{&before, gone})
		default:
			others = append(others, earlierImport{&before, gone})
		}
	}
	imports = append(imports, others...)
	var back []ReimportedRecord
	for i, rec := range plan.Records {
		if had[i] {
			continue
		}
		if j := slices.IndexFunc(imports, func(j earlierImport) bool { return j.gone(i, rec) && j.before.mayContain(rec) }); j >= 0 {
			back = append(back, ReimportedRecord{rec, imports[j].before})
		}
	}
	return back, nil
}

// earlierImport tells of an import whether a record that the cluster has no more
// was brought by it.
type earlierImport struct {
	before *Imported
	gone   func(i int, rec PlanRecord) bool
}

// gone returns what tells whether a record that the cluster has no more was
// brought by an earlier import; last is the last one that it still has.
func gone(src *Source, namespace string, now, before *Imported, last int) (func(i int, rec PlanRecord) bool, error) {
	reached := func(i int) bool { return before.Complete || i < last }
	if now.SHA256 == "" || now.SHA256 != before.SHA256 {
		return func(i int, rec PlanRecord) bool { return reached(i) && isOlder(rec, before.At.Add(-storedWithin)) }, nil
	}
	policy, err := ParseConflictPolicy(before.OnConflict)
	if err != nil {
		return nil, err
	}
	plan, err := BuildPlan(src, PlanOptions{Namespace: namespace, OnConflict: policy})
	if err != nil {
		return nil, err
	}
	planned := map[recordID]bool{}
	for _, rec := range plan.Records {
		planned[idOf(rec)] = true
	}
	return func(i int, rec PlanRecord) bool { return reached(i) && planned[idOf(rec)] }, nil
}

// isOlder reports whether a record was made before a time. A pull status does not
// say when; a lock that does not is an old one.
func isOlder(rec PlanRecord, t time.Time) bool {
	switch q := rec.Request.(type) {
	case lockcluster.Acquire:
		return q.AcquiredAt.Before(t)
	case lockcluster.LockCommand:
		return q.LockedAt.Before(t)
	}
	return false
}

// storedAs returns the request that would store what a cluster has in the place of a record; nil
// if it has nothing there.
func storedAs(r state.Reader, ns string, rec PlanRecord) lockcluster.Request {
	switch q := rec.Request.(type) {
	case lockcluster.Acquire:
		if l := state.GetLock(r, ns, q.Key.Text()); l != nil {
			return lockcluster.Acquire{Key: l.Key, Owner: l.Owner, Value: l.Value}
		}
	case lockcluster.LockCommand:
		if c := state.GetCommandLock(r, ns, q.Name); c != nil {
			return lockcluster.LockCommand{Namespace: ns, Name: q.Name, Value: c.Value}
		}
	case lockcluster.PutDocument:
		if d := state.GetDocument(r, ns, q.Key); d != nil {
			return lockcluster.PutDocument{Namespace: ns, Key: q.Key, Value: d.Value}
		}
	}
	return nil
}
