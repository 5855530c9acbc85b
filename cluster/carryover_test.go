package cluster_test

import (
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/clustertest"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// transferUntilGone moves the leadership once a second, for at most 30 seconds, until present reports false.
func transferUntilGone(t *testing.T, c *clustertest.Cluster, present func(state.Reader) bool) {
	t.Helper()
	for range 30 {
		if err := c.Node(c.Leader()).TransferLeader(t.Context(), c.Followers()[0]); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			time.Sleep(100 * time.Millisecond)
			if view, _ := c.Node(c.Leader()).StaleView(); !present(view) {
				return
			}
		}
	}
}

func TestElectionsDoNotRestartLeases(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		const ttl = 5 * time.Second
		req := lease("acme/app", "me", ttl)
		mustDo(t, c, "n1", req)
		granted := time.Now()
		transferUntilGone(t, c, func(r state.Reader) bool { return state.GetLock(r, req.Key.Namespace, req.Key.Text()) != nil })
		held := time.Since(granted)
		t.Logf("a lease of %s was held for %s", ttl, held)
		if held < ttl || held > ttl+2*time.Second {
			t.Error("want it to expire soon after its TTL")
		}
	})
}

// Keep-alives bypass the log. They count across an election, and later elections add nothing.
func TestElectionsDoNotRestartSessions(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		const ns, ttl = lockcluster.DefaultNamespace, 5 * time.Second
		mustDo(t, c, "n1", lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: lockcluster.FeatureTimeouts.Setting(), Value: "true"}}})
		mustDo(t, c, "n1", lockcluster.OpenSession{Namespace: ns, Session: "s", TTL: ttl})
		var renewed time.Time
		for range 3 {
			if err := c.Node(c.Leader()).TransferLeader(t.Context(), c.Followers()[0]); err != nil {
				t.Fatal(err)
			}
			for range 4 { // for longer than the TTL
				time.Sleep(2 * time.Second)
				renewed = time.Now()
				if res := mustDo(t, c, "n1", lockcluster.KeepAlive{Namespace: ns, Session: "s"}); res.Status != lockcluster.StatusApplied {
					t.Fatalf("keep-alive: %s", res.Status)
				}
			}
		}
		transferUntilGone(t, c, func(r state.Reader) bool { return state.GetSession(r, ns, "s") != nil })
		lived := time.Since(renewed)
		t.Logf("a session of %s lived for %s after its last keep-alive", ttl, lived)
		if lived < ttl || lived > ttl+2*time.Second {
			t.Error("want it to expire soon after its TTL")
		}
	})
}

// No holder can renew without a quorum, so that time does not count.
func TestOutageExpiresNoLease(t *testing.T) {
	inBubble(t, clustertest.Options{}, func(t *testing.T, c *clustertest.Cluster) {
		req := lease("acme/app", "me", 15*time.Second)
		first := mustDo(t, c, "n1", req)
		for _, id := range c.Running() {
			c.Network.Isolate(id, c.Running()...)
		}
		time.Sleep(time.Minute)
		c.Network.Heal()
		leader := c.Leader()
		time.Sleep(3 * time.Second)
		if res := mustDo(t, c, leader, req); res.Token != first.Token {
			t.Errorf("renewal after the outage: %s with token %s, want %s", res.Status, res.Token, first.Token)
		}
	})
}
