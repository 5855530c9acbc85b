// Package kept tracks locks that a Redis DEL may have been meant to release and did not.
// Atlantis ignores the reply to its DEL and reports success, so the operator must be told.
// The table is for display only: no decision about a lock depends on it.
package kept

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
)

// Max limits the entries of a [Table]. Further locks appear in the log only.
const Max = 1000

// Grant identifies one grant of a lock or command lock.
type Grant struct {
	Namespace string
	Key       string            // the Redis key
	Token     lockcluster.Token // zero: the DEL failed, and the grant that it meant is unknown
}

// Lock is a grant that a DEL has left in place.
type Lock struct {
	Grant
	At time.Time // when the DEL arrived
}

// Matches reports whether l is about the grant that holds its key now.
func (l Lock) Matches(token lockcluster.Token, acquired time.Time) bool {
	if l.Token.IsZero() {
		return !acquired.After(l.At)
	}
	return l.Token == token
}

// Table is a set of kept locks. The zero value is empty, and it is safe for concurrent use.
type Table struct {
	mu    sync.Mutex // guards locks
	locks map[Grant]Lock
}

// Add adds locks while there is room. Of two DELs of one grant the later one counts.
func (t *Table) Add(locks ...Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.locks == nil {
		t.locks = map[Grant]Lock{}
	}
	for _, l := range locks {
		if old, known := t.locks[l.Grant]; known && l.At.After(old.At) || !known && len(t.locks) < Max {
			t.locks[l.Grant] = l
		}
	}
}

// Remove removes l, unless a later DEL has replaced it.
func (t *Table) Remove(l Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.locks[l.Grant].At.Equal(l.At) {
		delete(t.locks, l.Grant)
	}
}

// List returns the locks, oldest first.
func (t *Table) List() []Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedFunc(maps.Values(t.locks), func(a, b Lock) int { return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Key, b.Key)) })
}

// Metric returns a gauge of the keys in t.
func (t *Table) Metric() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "lockcluster_locks_left_after_unlock",
		Help: "Locks that are still held after a Redis DEL that was refused as ambiguous, or failed.",
	}, func() float64 {
		keys := map[[2]string]bool{}
		for _, l := range t.List() {
			keys[[2]string{l.Namespace, l.Key}] = true
		}
		return float64(len(keys))
	})
}
