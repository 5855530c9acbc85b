package resp

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster"
)

// A DEL asks the other nodes if its lock has changed hands through one of them, however full the table is.
// It hardly ever asks because of other locks.
func TestOtherLocksCauseFewCallsBetweenNodes(t *testing.T) {
	const ns = lockcluster.DefaultNamespace
	// asking has n locks granted, deleted here or elsewhere, and granted again. It returns how many DELs would ask.
	asking := func(n int, deletedHere bool) (count int) {
		r, keys := NewReadings(), make([]reading, n)
		for i := range keys {
			keys[i] = reading{"10.0.0.9", ns, nameOf(fmt.Appendf(nil, "pr/acme/infra/d%d/default/", i))}
		}
		for _, k := range keys {
			time.Sleep(time.Microsecond)
			r.NoteGrant(ns, k.name.text())
			time.Sleep(time.Microsecond)
			if deletedHere {
				r.noteDeletion(k, seenMark{released: true, at: time.Now()})
			}
			r.NoteRelease(ns, k.name.text())
		}
		for _, k := range keys {
			time.Sleep(time.Microsecond)
			r.NoteGrant(ns, k.name.text())
		}
		for _, k := range keys {
			if r.deletedElsewhere(k) {
				count++
			}
		}
		return count
	}
	synctest.Test(t, func(t *testing.T) {
		if got := asking(50_000, false); got != 50_000 {
			t.Errorf("%d of 50,000 locks that were deleted elsewhere are asked for, want all", got)
		}
		// The digest has a random seed. The mean is 7, and would be 60 with one slot for each lock.
		if got := asking(2000, true); got > 35 {
			t.Errorf("%d of 2,000 locks that were deleted here are asked for, want about 7", got)
		}
	})
}

// At 3,000 unlocks a second, few DELs of a lock's first grant ask the other nodes.
func TestReleasesOfOtherLocksCauseFewCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ns, rate = lockcluster.DefaultNamespace, 3000
		r, asked := NewReadings(), 0
		for i := range 60 * rate {
			time.Sleep(time.Second / rate)
			k := reading{"10.0.0.9", ns, nameOf(fmt.Appendf(nil, "pr/acme/infra/d%d/default/", i))}
			r.NoteGrant(ns, k.name.text())
			if i >= 59*rate && r.deletedElsewhere(k) {
				asked++
			}
			r.NoteRelease(ns, k.name.text())
		}
		if asked > rate/8 { // the digest has a random seed
			t.Errorf("%d of %d DELs ask the other nodes, want about one in twelve", asked, rate)
		}
	})
}
