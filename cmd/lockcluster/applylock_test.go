package main

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/compat"
)

func TestListShowsTheGlobalApplyLock(t *testing.T) {
	t.Parallel()
	d := startDev(t, "--nodes", "1", "--base-port", freeBasePort(t, 1))
	atlantis := redis.NewClient(&redis.Options{Addr: d.Nodes[0].RESPAddr, DB: 1})
	defer atlantis.Close()
	value := compat.NewCommandLockValue(compat.CommandApply, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	if err := atlantis.Set(t.Context(), compat.CommandLockKey("apply"), value, 0).Err(); err != nil {
		t.Fatal(err)
	}
	const line = "global apply lock: held since 2026-01-02 03:04:05Z"
	d.do(t, "locks", "list", "-n", "db1").want(t, 0, line)
	d.do(t, "locks", "list", "-n", "db1", "--repo", "acme/infra").want(t, 0, line)
	if a := d.do(t, "locks", "list", "-n", "db1", "-o", "json"); a.stdout != "[]\n" || !strings.Contains(a.stderr, line) {
		t.Errorf("as JSON: %+v, want an empty array and the line on standard error", a)
	}
	if a := d.do(t, "locks", "list").want(t, 0, "no locks"); strings.Contains(a.stdout, "apply lock") {
		t.Errorf("another namespace shows it: %s", a.stdout)
	}
}
