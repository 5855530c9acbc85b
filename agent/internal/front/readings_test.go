package front

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster"
)

func TestReadingsKeepTheLatestGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r readings
		read := func(counter uint64, began time.Time, want uint64) {
			t.Helper()
			r.note("key", lockcluster.Token{Counter: counter}, unowned{}, began)
			if got, _ := r.find("key"); got.token.Counter != want {
				t.Fatalf("after reading %d a DEL means %d, want %d", counter, got.token.Counter, want)
			}
			time.Sleep(time.Second)
		}
		start := time.Now()
		read(5, start, 5)
		read(4, start, 5) // a concurrent GET that was slower
		read(6, start, 6)
		read(2, time.Now(), 2) // a later GET, answered by another lock system

		time.Sleep(readingAge)
		r.note("other", lockcluster.Token{Counter: 1}, unowned{}, time.Now())
		if _, found := r.find("key"); found {
			t.Error("an old reading was kept")
		}
	})
}
