package resp

import (
	"context"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/kept"
)

// A pool sends the GET of an unlock to one node and its DEL to another, which still has a
// reading of the previous grant. The fresh reading counts, but a lock that nobody has read is kept.
func TestDelMeansFreshReadingOfAnotherNode(t *testing.T) {
	for name, test := range map[string]struct {
		releasedAt int
		read       bool
		want       string
	}{
		"previous grant released elsewhere": {1, true, ":1"},
		"previous grant released here":      {0, true, ":1"},
		"not read, released elsewhere":      {1, false, "-" + textKept},
		"not read, released here":           {0, false, "-" + textKept},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := twoNodes(t, newSystem(t))
			ask := nodes[0].cfg.OtherReadings
			nodes[0].cfg.OtherReadings = func(ctx context.Context, host, namespace, key string) ([]compat.Reading, bool) {
				found, all := ask(ctx, host, namespace, key)
				found[0].JustRead = test.read // however slow this machine is
				return found, all
			}
			conns := []*wire{dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[1])}
			key, first := testLock("acme/app", "d1", 1)
			_, second := testLock("acme/app", "d1", 2)
			conns[0].do("set", key, first)
			conns[test.releasedAt].do("get", key)
			if got := conns[test.releasedAt].do("del", key); got != ":1" {
				t.Fatalf("DEL of the first grant: %s", got)
			}
			conns[test.releasedAt].do("ping")
			conns[1].do("set", key, second)
			if test.read {
				conns[1].do("get", key)
			}
			if got := conns[0].do("del", key); got != test.want {
				t.Errorf("DEL: %s, want %s", got, test.want)
			}
		})
	}
}

// Every form of DEL that leaves a lock reports it, and so does one that fails.
func TestDelThatLeavesLockIsReported(t *testing.T) {
	key, first := testLock("acme/app", "d1", 1)
	_, second := testLock("acme/app", "d1", 2)
	for name, commands := range map[string][][]string{
		"one key":     {{"del", key}},
		"many keys":   {{"del", key, "other"}},
		"transaction": {{"multi"}, {"del", key}, {"exec"}},
		"no leader":   {{"del", key}},
	} {
		t.Run(name, func(t *testing.T) {
			sys, table := newSystem(t), new(kept.Table)
			nodes := twoNodes(t, sys)
			nodes[0].cfg.Kept, nodes[1].cfg.Kept = table, table
			here, there := dialGoRedis(t, nodes[0]), dialGoRedis(t, nodes[1])
			here.do("set", key, first)
			there.do("get", key)
			there.do("del", key)
			there.do("set", key, second)
			if list := table.List(); len(list) != 0 {
				t.Fatalf("reported after a successful DEL: %v", list)
			}
			want := "UNKNOWN"
			if name == "no leader" {
				sys.setLeader(false)
				want = "CLUSTERDOWN"
			}
			got := ""
			for _, command := range commands {
				got = here.do(command...)
			}
			if list := table.List(); !strings.Contains(got, want) || len(list) != 1 || list[0].Key != key {
				t.Errorf("reply %s, reported %v; want %s and %s", got, list, want, key)
			}
		})
	}
}
