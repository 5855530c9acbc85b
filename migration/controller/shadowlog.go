package controller

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/migration"
)

// mismatchesMax is how many divergences a leader remembers.
const mismatchesMax = 1000

// ShadowCounts is what shadowing has come to since the mode began, under all leaders.
type ShadowCounts struct {
	Operations uint64 `json:"operations"` // decided by the legacy system
	Compared   uint64 `json:"compared"`
	Skipped    uint64 `json:"skipped"`   // not compared: the queue was full, or the outcome was not known
	Outages    uint64 `json:"outages"`   // times that the enhanced system did not answer
	Inherited  uint64 `json:"inherited"` // unexplained divergences that leaders before this one have found
	migration.MismatchCounts
}

// shadowLog counts what shadowing has found, and remembers the latest divergences. It is
// safe for concurrent use.
type shadowLog struct {
	told func(d *migration.Mismatch, kept bool) // of each divergence

	mu           sync.Mutex // guards what follows
	since, until time.Time  // as in [observation]
	found        ShadowCounts
	seq          uint64               // number of the last divergence that this leader has found
	latest       []migration.Mismatch // the oldest first
}

func newShadowLog() *shadowLog {
	s := &shadowLog{}
	s.clear(observation{})
	return s
}

// clear begins to count anew, on top of what was seen before.
func (s *shadowLog) clear(earlier observation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.since, s.until, s.seq, s.latest = earlier.Since, earlier.Until, 0, nil
	differed := earlier.Failures - earlier.Outages
	s.found = ShadowCounts{
		Operations: earlier.Operations, Compared: earlier.Compared, Skipped: earlier.Operations - earlier.Compared,
		Outages: earlier.Outages, Inherited: earlier.Unexplained,
		MismatchCounts: migration.MismatchCounts{Total: differed, Dropped: differed, ByOperation: map[string]uint64{}},
	}
}

func (s *shadowLog) operation() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found.Operations++
}

func (s *shadowLog) skipped() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found.Skipped++
}

// outage notes that the enhanced system did not answer n operations.
func (s *shadowLog) outage(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found.Outages++
	s.found.Skipped += uint64(n)
}

// compare notes a difference between two answers, with both if keep is set; it reports
// whether they agree.
func (s *shadowLog) compare(req lockcluster.Request, legacy, enhanced *lockcluster.Result, keep bool) bool {
	d := migration.Compare(req, *legacy, *enhanced)
	if d != nil {
		s.told(d, keep)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found.Compared++
	if d != nil {
		s.addLocked(*d, keep)
	}
	return d == nil
}

// conflict notes a key that both systems claim to decide about.
func (s *shadowLog) conflict(ref lockcluster.RecordRef) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addLocked(migration.Mismatch{
		Operation: "reconcile", Namespace: ref.Namespace, Key: ref.Key, Difference: "holder",
		Legacy: migration.Answer{Status: "held"}, Enhanced: migration.Answer{Status: "held"},
	}, true)
}

func (s *shadowLog) addLocked(d migration.Mismatch, keep bool) {
	s.seq++
	s.found.Total++
	s.found.Unexplained++
	s.found.ByOperation[d.Operation]++
	if !keep {
		s.found.Dropped++
		return
	}
	if len(s.latest) == mismatchesMax {
		s.latest = slices.Delete(s.latest, 0, 1)
		s.found.Dropped++
	}
	d.Seq, d.Time = s.seq, time.Now().Round(0).UTC()
	s.latest = append(s.latest, d)
}

// accept marks all divergences as explained, after a person has looked at them.
func (s *shadowLog) accept() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.latest {
		s.latest[i].Explained, s.latest[i].Explanation = true, "accepted"
	}
	s.found.Unexplained, s.found.Inherited = 0, 0
}

// end notes when shadowing has ended.
func (s *shadowLog) end(at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.until = at
}

// observation returns what was seen under all leaders.
func (s *shadowLog) observation() observation {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := &s.found
	return observation{
		Since: s.since, Until: s.until, Operations: f.Operations, Compared: f.Compared,
		Failures: f.Total + f.Outages, Outages: f.Outages, Unexplained: f.Unexplained + f.Inherited,
	}
}

func (s *shadowLog) counts() ShadowCounts {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.found
	c.ByOperation = maps.Clone(c.ByOperation)
	return c
}

// newest returns up to limit of the remembered divergences, the newest first.
func (s *shadowLog) newest(limit int) []migration.Mismatch {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := append([]migration.Mismatch{}, s.latest[max(0, len(s.latest)-limit):]...) // JSON shows none as []
	slices.Reverse(out)
	return out
}
