package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
)

const jobText = "jobs/backup/./default/"

func mutexClient(t *testing.T) (*rpctest.System, *client.Client) {
	t.Helper()
	s := rpctest.New(t, 1)
	switchOn(s, lockcluster.FeatureTimeouts, lockcluster.FeaturePriorities)
	return s, rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
}

func jobMutex(c *client.Client, cfg client.MutexConfig) *client.Mutex {
	return c.NewMutex(lockcluster.Key{Repo: "jobs/backup"}, cfg)
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func awaitLoss(t *testing.T, m *client.Mutex) {
	t.Helper()
	select {
	case <-m.Lost():
	case <-time.After(time.Minute):
		t.Fatal("the loss was not reported")
	}
}

func TestMutexExample(t *testing.T) {
	_, c := mutexClient(t)
	wantError(t, backUp(t.Context(), c), nil)
}

func TestMutexExcludesOthersAndItself(t *testing.T) {
	_, c := mutexClient(t)
	mutexes := []*client.Mutex{jobMutex(c, client.MutexConfig{}), jobMutex(c, client.MutexConfig{}), jobMutex(c, client.MutexConfig{})}
	var last atomic.Uint64
	var inside atomic.Int32
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			m := mutexes[i%len(mutexes)]
			if err := m.Lock(t.Context()); err != nil {
				t.Error(err)
				return
			}
			holders, token := inside.Add(1), m.Token()
			lock, _, err := c.GetLock(t.Context(), "default", jobText)
			if before := last.Swap(token.Counter); err != nil || lock == nil || lock.Token != token || holders != 1 || before >= token.Counter {
				t.Errorf("%d holders, token %s after %d, lock %+v, %v", holders, token, before, lock, err)
			}
			inside.Add(-1)
			if err := m.Unlock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

func TestMutexFailuresAreErrors(t *testing.T) {
	_, c := mutexClient(t)
	holder, other := jobMutex(c, client.MutexConfig{Reason: "nightly"}), jobMutex(c, client.MutexConfig{})
	wantError(t, holder.TryLock(t.Context()), nil)
	wantError(t, holder.TryLock(t.Context()), client.ErrLocked)
	if err := other.TryLock(t.Context()); !errors.Is(err, client.ErrLocked) || !strings.Contains(err.Error(), "nightly") {
		t.Errorf("a held lock: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	wantError(t, other.Lock(ctx), context.DeadlineExceeded)
	wantError(t, other.Unlock(t.Context()), client.ErrNotLocked)
	wantError(t, holder.Unlock(ctx), nil) // with a context that has ended
	wantError(t, other.TryLock(t.Context()), nil)
	wantError(t, other.Unlock(t.Context()), nil)
	wantError(t, c.NewMutex(lockcluster.Key{}, client.MutexConfig{}).Lock(t.Context()), lockcluster.ErrInvalid)
}

func TestMutexReportsAForcedRelease(t *testing.T) {
	_, c := mutexClient(t)
	m, next := jobMutex(c, client.MutexConfig{}), jobMutex(c, client.MutexConfig{})
	for _, noticed := range []bool{true, false} {
		wantError(t, m.Lock(t.Context()), nil)
		_, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.ForceRelease{Namespace: "default", Text: jobText, Actor: "ops", Reason: "test"})
		wantError(t, err, nil)
		wantError(t, next.TryLock(t.Context()), nil)
		if noticed {
			awaitLoss(t, m)
		}
		wantError(t, m.Unlock(t.Context()), client.ErrLockLost)
		wantError(t, next.Unlock(t.Context()), nil)
	}
}

func TestMutexReportsAnUnreachableCluster(t *testing.T) {
	testutil.Long(t)
	s, c := mutexClient(t)
	m := jobMutex(c, client.MutexConfig{TTL: 3 * time.Second})
	wantError(t, m.Lock(t.Context()), nil)
	unblock := s.Block()
	awaitLoss(t, m)
	unblock()
	wantError(t, m.Unlock(t.Context()), client.ErrLockLost)
}

func TestMutexNamesAllMissingFeatures(t *testing.T) {
	c := rpctest.Dial(t, client.Config{Endpoints: rpctest.New(t, 1).Endpoints()})
	m := jobMutex(c, client.MutexConfig{})
	for want, err := range map[string]error{"priority-queuing enhanced-timeouts": m.Lock(t.Context()), "enhanced-timeouts": m.TryLock(t.Context())} {
		if !errors.Is(err, lockcluster.ErrRefused) || !strings.HasSuffix(err.Error(), fmt.Sprintf(`feature enable %s"`, want)) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestReleaseLeavesALaterGrant(t *testing.T) {
	_, c := mutexClient(t)
	acquire := func() *lockcluster.Lock {
		res, err := c.Acquire(t.Context(), lockcluster.Acquire{Key: rpctest.Key(1), Owner: lockcluster.Owner{ID: "me"}})
		wantError(t, err, nil)
		return res.Lock
	}
	first := acquire()
	wantError(t, c.Release(t.Context(), first), nil)
	second := acquire()
	wantError(t, c.Release(t.Context(), first), client.ErrLockLost)
	wantError(t, c.Release(t.Context(), second), nil)
	wantError(t, c.Release(t.Context(), nil), lockcluster.ErrInvalid)
}
