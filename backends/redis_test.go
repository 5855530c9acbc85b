package backends_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/backends/backendtest"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// TestRedis: a single Redis keeps to the suite.
func TestRedis(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	backendtest.Run(t, func(t *testing.T) backendtest.Harness { return redisHarness(t, "redis://"+s.Addr, raw) })
}

// TestRedis6: a Redis 6.0 keeps to the suite, and is healthy.
func TestRedis6(t *testing.T) {
	testutil.Long(t)
	s := redistest.StartOld(t)
	raw := s.Client()
	defer raw.Close()
	wantHealthy(t, "redis://"+s.Addr)
	backendtest.Run(t, func(t *testing.T) backendtest.Harness { return redisHarness(t, "redis://"+s.Addr, raw) })
}

// TestRedisWithRestrictedUser: the commands that the guide lists are enough, and so is
// every command that is not dangerous. What a user may not ask is not checked.
func TestRedisWithRestrictedUser(t *testing.T) {
	guide, err := os.ReadFile(filepath.Join(testutil.Root(), "docs", "migration", "redis.md"))
	if err != nil {
		t.Fatal(err)
	}
	documented := regexp.MustCompile(`(?m)^ACL SETUSER lockcluster on >PASSWORD (.*)$`).FindSubmatch(guide)
	if documented == nil {
		t.Fatal("the guide does not list the commands")
	}
	for name, rules := range map[string]string{"documented": string(documented[1]), "not dangerous": "~* +@all -@dangerous"} {
		t.Run(name, func(t *testing.T) {
			s := redistest.Start(t)
			raw := s.Client()
			defer raw.Close()
			user := []any{"ACL", "SETUSER", "lockcluster", "on", ">secret"}
			for rule := range strings.FieldsSeq(rules) {
				user = append(user, rule)
			}
			if err := raw.Do(t.Context(), user...).Err(); err != nil {
				t.Fatal(err)
			}
			url := "redis://lockcluster:secret@" + s.Addr
			wantHealthy(t, url)
			backendtest.Run(t, func(t *testing.T) backendtest.Harness { return redisHarness(t, url, raw) })
		})
	}
}

func wantHealthy(t *testing.T, url string) {
	t.Helper()
	b, err := backends.Open(t.Context(), backends.Options{Backend: "redis", URL: url})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if err := b.Check(t.Context()); err != nil {
		t.Errorf("check: %v", err)
	}
}

// TestRedisCluster: three masters keep to the suite, but for transactions over
// several slots.
func TestRedisCluster(t *testing.T) {
	testutil.Long(t)
	nodes := redistest.StartCluster(t)
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.Addr)
	}
	raw := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})
	defer raw.Close()
	backendtest.Run(t, func(t *testing.T) backendtest.Harness {
		h := redisHarness(t, "redis+cluster://"+strings.Join(addrs, ","), raw)
		h.Split = true
		return h
	})
}

// TestRedisSentinel: the master that a Sentinel names keeps to the suite.
func TestRedisSentinel(t *testing.T) {
	s := startSentinelSet(t)
	raw := s.master.Client()
	defer raw.Close()
	backendtest.Run(t, func(t *testing.T) backendtest.Harness {
		return redisHarness(t, "redis+sentinel://"+s.sentinel.Addr+"/"+sentinelMaster, raw)
	})
}
