package backends_test

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A backend whose fence is over still gives a picture of what the store holds,
// also of records that it finds without a side record; it writes nothing.
func TestRedisDeposedStillReads(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	url := "redis://" + s.Addr
	old, next := mustOpen(t, backends.Options{Backend: "redis", URL: url}), mustOpen(t, backends.Options{Backend: "redis", URL: url})
	low, high := backends.Fence{Term: 1, Epoch: 1}, backends.Fence{Term: 2, Epoch: 2}
	if err := old.Raise(t.Context(), low); err != nil {
		t.Fatal(err)
	}
	if _, err := next.Do(t.Context(), high, time.Now(), acquirePull(lockKey("a"), 1)); err != nil {
		t.Fatal(err)
	}
	// An Atlantis writes by itself.
	if err := raw.Set(t.Context(), "github.com::acme/app::7", `{"Projects":[]}`, 0).Err(); err != nil {
		t.Fatal(err)
	}
	view, err := old.View(t.Context())
	if err != nil {
		t.Fatalf("the picture of a deposed backend: %v", err)
	}
	if got := view.Len(); got < 2 {
		t.Errorf("it shows %d records", got)
	}
	if _, err := old.Do(t.Context(), low, time.Now(), acquirePull(lockKey("b"), 1)); !errors.Is(err, lockcluster.ErrFenced) {
		t.Errorf("a write of a deposed backend: %v", err)
	}
	// With a new fence it is in charge again.
	res, err := old.Do(t.Context(), backends.Fence{Term: 3, Epoch: 3}, time.Now(), acquirePull(lockKey("b"), 1))
	if err != nil || res.Status != lockcluster.StatusGranted {
		t.Errorf("after it was elected again: %s, %v", res.Status, err)
	}
}

// A switch raises the fence while requests wait, so that must not cost a reading of the
// whole Redis. After another backend has committed, it must.
func TestRedisIsReadAnewAfterARaiseOnlyIfAnotherBackendHasCommitted(t *testing.T) {
	testutil.Long(t)
	for _, scheme := range []string{"redis", "redis+cluster"} {
		t.Run(scheme, func(t *testing.T) {
			var nodes []*redistest.Server
			if scheme == "redis" {
				nodes = append(nodes, redistest.Start(t))
			} else {
				nodes = redistest.StartCluster(t)
			}
			raw := nodes[0].Client()
			defer raw.Close()
			o := backends.Options{Backend: "redis", URL: scheme + "://" + nodes[0].Addr}
			one, other := mustOpen(t, o), mustOpen(t, o)
			// acquire raises the fence to that epoch, and reports whether all keys were listed.
			acquire := func(b backends.Backend, epoch int) (scanned bool) {
				t.Helper()
				if err := raw.ConfigResetStat(t.Context()).Err(); err != nil {
					t.Fatal(err)
				}
				f := backends.Fence{Term: 1, Epoch: uint64(epoch)}
				res, err := b.Do(t.Context(), f, time.Now(), acquirePull(lockKey(strconv.Itoa(epoch)), epoch))
				if err != nil || res.Status != lockcluster.StatusGranted {
					t.Fatalf("epoch %d: %s, %v", epoch, res.Status, err)
				}
				return strings.Contains(raw.Info(t.Context(), "commandstats").Val(), "cmdstat_scan:")
			}
			acquire(one, 1)
			if acquire(one, 2) {
				t.Error("the Redis was read anew, though nobody else has committed")
			}
			acquire(other, 3)
			if !acquire(one, 4) {
				t.Error("the Redis was not read anew after another backend had committed")
			}
		})
	}
}
