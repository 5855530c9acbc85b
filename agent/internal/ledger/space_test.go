package ledger

import (
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// Of the replicas that are not drained, those with the least shortage take pull requests.
func TestViewPrefersReplicasWithSpace(t *testing.T) {
	for _, c := range []struct {
		a, b          space.Shortage
		drained, want string
	}{
		{a: space.Low, want: "b"},
		{a: space.Low, b: space.Full, want: "a"},
		{a: space.Full, b: space.Full, want: "ab"},
		{a: space.Full, drained: "b", want: "a"},
	} {
		v := newView()
		putRecord(v, replicaPrefix+"a", 1, Replica{Name: "a", Shortage: c.a})
		putRecord(v, replicaPrefix+"b", 2, Replica{Name: "b", Shortage: c.b})
		putRecord(v, drainedPrefix+c.drained, 3, true)
		if got := strings.Join(v.Available(), ""); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
