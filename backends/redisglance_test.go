package backends_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A Redis Cluster is not asked for the marks of its 16384 slots by what comes all
// the time: the look at it once a second, and listings and scripts.
func TestRedisClusterIsLookedAtCheaply(t *testing.T) {
	testutil.Long(t)
	nodes := redistest.StartCluster(t)
	b, known, _ := marked(t, "redis+cluster://"+nodes[0].Addr, backends.Fence{Term: 1, Epoch: 1})
	if _, err := b.View(known); err != nil {
		t.Fatal(err)
	}
	commands := func() (n int) {
		for _, node := range nodes {
			raw := node.Client()
			info := raw.Info(t.Context(), "stats").Val()
			_ = raw.Close()
			for line := range strings.Lines(info) {
				if v, ok := strings.CutPrefix(strings.TrimSpace(line), "total_commands_processed:"); ok {
					one, _ := strconv.Atoi(v)
					n += one
				}
			}
		}
		return n
	}
	before := commands()
	for range 5 {
		if err := b.Check(known); err != nil {
			t.Fatal(err)
		}
		if _, err := b.View(known); err != nil {
			t.Fatal(err)
		}
	}
	if n := commands() - before; n > 5000 {
		t.Errorf("five looks and five listings took %d commands", n)
	}
}

// What was lost of a Redis Cluster is noticed by a listing: a master that was
// emptied by everybody, a single slot by who knew that it held a lock, again and
// again.
func TestRedisClusterLossIsNoticed(t *testing.T) {
	testutil.Long(t)
	nodes := redistest.StartCluster(t)
	url := "redis+cluster://" + nodes[0].Addr
	f := backends.Fence{Term: 1, Epoch: 1}
	b, known, _ := marked(t, url, f)
	for i := range 5 {
		if res, err := b.Do(known, f, time.Now(), acquirePull(lockKey(fmt.Sprintf("d%d", i)), 1)); err != nil || res.Status != lockcluster.StatusGranted {
			t.Fatalf("%s, %v", res.Status, err)
		}
	}
	raw := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].Addr}})
	defer raw.Close()
	slot := raw.ClusterKeySlot(t.Context(), "pr/"+lockKey("a").Text()).Val()
	for _, node := range nodes {
		one := node.Client()
		defer one.Close()
		for _, key := range one.ClusterGetKeysInSlot(t.Context(), int(slot), 10).Val() {
			if err := raw.Del(t.Context(), key).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 3 {
		if _, err := b.View(known); !errors.Is(err, lockcluster.ErrOtherStore) {
			t.Errorf("a listing without a slot: %v", err)
		}
	}
	one := nodes[1].Client()
	defer one.Close()
	flush(t, one)
	other := mustOpen(t, backends.Options{Backend: "redis", URL: url})
	if _, err := other.View(known); !errors.Is(err, lockcluster.ErrOtherStore) {
		t.Errorf("a listing without a master: %v", err)
	}
	if err := other.Check(known); !errors.Is(err, lockcluster.ErrOtherStore) {
		t.Errorf("a look without a master: %v", err)
	}
}

// Records that are named together are fetched before the reading, as they are in the Redis then.
func TestRedisDoesNotReadNamedRecordsOneByOne(t *testing.T) {
	const records = 50
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	o := backends.Options{Backend: "redis", URL: "redis://" + s.Addr}
	reader, writer := mustOpen(t, o), mustOpen(t, o)
	if _, err := reader.View(t.Context()); err != nil {
		t.Fatal(err)
	}
	var refs []lockcluster.RecordRef
	for i := range records {
		key := lockKey(strconv.Itoa(i))
		if _, err := writer.Do(t.Context(), backends.Fence{Term: 1}, time.Now(), acquirePull(key, i+1)); err != nil {
			t.Fatal(err)
		}
		refs = append(refs, lockcluster.RecordRef{Namespace: key.Namespace, Kind: lockcluster.RecordLock, Key: key.Text()})
	}
	named := refs[:records-1]
	err := reader.Read(t.Context(), func(r state.Reader) {
		if l := state.GetLock(r, refs[records-1].Namespace, refs[records-1].Key); l == nil {
			t.Error("a lock that was not named is not found")
		}
		if err := raw.ConfigResetStat(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		for i, ref := range named {
			if l := state.GetLock(r, ref.Namespace, ref.Key); l == nil || l.Owner.Pull != i+1 {
				t.Errorf("lock %s of pull request %d: %v", ref.Key, i+1, l)
			}
		}
	}, named...)
	if err != nil {
		t.Fatal(err)
	}
	if stats := raw.Info(t.Context(), "commandstats").Val(); strings.Contains(stats, "cmdstat_get:") {
		t.Errorf("named records were read again:\n%s", stats)
	}
}
