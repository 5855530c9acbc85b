package locking_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/compat/locking"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration"
)

// load is pull requests that lock a few projects over and over, each with a client of its own.
type load struct {
	pulls, rounds int
	projects      []compat.Project
	holders       []atomic.Int64 // the pull request that works on a project now, 0: none
	granted       atomic.Int64
	refused       atomic.Int64
}

func newLoad(pulls, rounds, projects int) *load {
	l := &load{pulls: pulls, rounds: rounds, holders: make([]atomic.Int64, projects)}
	for i := range projects {
		l.projects = append(l.projects, compat.Project{RepoFullName: "acme/infra", Path: fmt.Sprint("dir", i)})
	}
	return l
}

// errStopped ends the work of a pull request.
var errStopped = errors.New("stopped")

// session is how one pull request takes a lock; it returns how to release it, nil if another one has it.
type session func(ctx context.Context, project compat.Project) (unlock func() error, err error)

// run has all pull requests work, and fails when two work on one project at a time.
func (l *load) run(t *testing.T, sessionOf func(pull int) session) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	for pull := 1; pull <= l.pulls; pull++ {
		wg.Go(func() {
			lock := sessionOf(pull)
			for round := 0; round < l.rounds && !t.Failed(); {
				at := (pull + round) % len(l.projects)
				unlock, err := lock(ctx, l.projects[at])
				switch {
				case errors.Is(err, errStopped):
					return
				case err != nil:
					t.Errorf("pull request %d: %v", pull, err)
					return
				case unlock == nil:
					l.refused.Add(1)
					time.Sleep(time.Millisecond)
					continue
				}
				if other := l.holders[at].Swap(int64(pull)); other != 0 {
					t.Errorf("pull requests %d and %d hold %s at once", other, pull, l.projects[at].Path)
				}
				l.holders[at].Store(0)
				if err := unlock(); err != nil {
					t.Errorf("pull request %d releases its lock: %v", pull, err)
					return
				}
				l.granted.Add(1)
				round++
			}
		})
	}
	wg.Wait()
	t.Logf("%d locks were granted, %d requests refused", l.granted.Load(), l.refused.Load())
}

// sessionOf makes a session of a call that returns a lock.
func sessionOf(m locking.LockManager, lock func(ctx context.Context, p compat.Project) (*compat.EnhancedLock, error)) session {
	return func(ctx context.Context, p compat.Project) (func() error, error) {
		got, err := lock(ctx, p)
		switch {
		case errors.Is(err, locking.ErrHeld):
			return nil, nil
		case err != nil:
			return nil, err
		}
		return func() error { return m.Unlock(ctx, got) }, nil
	}
}

// legacySession is code that was written for Atlantis's locks.
func legacySession(t *testing.T, endpoint, ns string, pull int) session {
	m, err := locking.New(dial(t, endpoint), locking.Config{Pull: pullRequest(pull), Namespace: ns})
	if err != nil {
		t.Fatal(err)
	}
	adapter := locking.NewLegacyAdapter(m, bridge.Decode(nil))
	return sessionOf(adapter, func(ctx context.Context, p compat.Project) (*compat.EnhancedLock, error) {
		return adapter.Lock(ctx, p, workspace, user)
	})
}

// redisSession is what an unmodified Atlantis sends.
func redisSession(t *testing.T, addr string, pull int) session {
	c := redis.NewClient(&redis.Options{Addr: addr})
	t.Cleanup(func() { _ = c.Close() })
	return func(ctx context.Context, p compat.Project) (func() error, error) {
		key := compat.LockKeyPrefix + p.RepoFullName + "/" + p.Path + "/" + workspace + "/"
		switch err := c.Get(ctx, key).Err(); {
		case err == nil:
			return nil, nil
		case !errors.Is(err, redis.Nil):
			return nil, err
		}
		value, err := json.Marshal(compat.ProjectLock{Project: p, Pull: pullRequest(pull), User: user, Workspace: workspace, Time: time.Now()})
		if err != nil {
			return nil, err
		}
		if err := c.Set(ctx, key, value, 0).Err(); err != nil {
			if strings.HasPrefix(err.Error(), "LOCKED ") {
				err = nil
			}
			return nil, err
		}
		return func() error { return errors.Join(c.Get(ctx, key).Err(), c.Del(ctx, key).Err()) }, nil
	}
}

// Many pull requests that know legacy locks only share the projects of a repository.
func TestHighConcurrencyLegacy(t *testing.T) {
	ns := namespaceOf(t)
	newLoad(60, 5, 6).run(t, func(pull int) session {
		return legacySession(t, nodes.All[pull%3].GRPC, ns, pull)
	})
}

// Code with legacy locks, code that waits in the queue, and unmodified Atlantis work on the same projects.
func TestMixedModeOperation(t *testing.T) {
	newLoad(30, 5, 3).run(t, func(pull int) session {
		switch node := nodes.All[pull/3%3]; pull % 3 {
		case 0:
			return legacySession(t, node.GRPC, "", pull)
		case 1:
			return redisSession(t, node.RESP, pull)
		}
		m := managerOf("", pull)
		return sessionOf(m, func(ctx context.Context, p compat.Project) (*compat.EnhancedLock, error) {
			return m.LockWithPriority(ctx, p, workspace, user, lockcluster.Priority(1+pull%4))
		})
	})
}

// The cluster switches between Atlantis's own store and the enhanced system, back and forth, and then
// shares the projects out between them, all under load.
func TestMigrationStress(t *testing.T) {
	testutil.Long(t)
	file := filepath.Join(t.TempDir(), "atlantis.db")
	if _, err := migration.WriteBolt(t.Context(), nil, migration.ExportOptions{File: file}); err != nil {
		t.Fatal(err)
	}
	moving := e2e.Setup{Nodes: 3, Args: func(id string) []string {
		if id != "n1" {
			return nil
		}
		return []string{"--legacy-boltdb", file}
	}}.Start(t)
	admin := dial(t, moving.GRPC()...)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	// What needs a queue is refused where the legacy system decides, by name.
	m, err := locking.New(admin, locking.Config{Pull: pullRequest(1)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := admin.SetSettings(ctx, map[string]string{
		lockcluster.FeaturePriorities.Setting(): "true", lockcluster.FeatureEvents.Setting(): "true",
	}, "test"); err != nil {
		t.Fatal(err)
	}
	if _, err := m.LockWithPriority(ctx, project, workspace, user, lockcluster.PriorityHigh); !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "legacy") {
		t.Errorf("waiting in mode legacy: %v", err)
	}
	for _, err := range m.Events(ctx, 0) {
		if !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "legacy system decides") {
			t.Errorf("events in mode legacy: %v", err)
		}
	}
	apart, err := locking.New(admin, locking.Config{Pull: pullRequest(1), Namespace: "apart"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := apart.LockWithPriority(ctx, project, workspace, user, lockcluster.PriorityHigh); err != nil {
		t.Errorf("waiting in a namespace that the legacy system does not cover: %v", err)
	}
	if _, err := untilKnown(ctx, admin.SetMode, lockcluster.ModeRequest{Mode: "blue-green"}); err != nil {
		t.Fatal(err)
	}
	work := newLoad(20, 1<<30, 4)
	workCtx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		work.run(t, func(pull int) session {
			lock := legacySession(t, moving.All[pull%3].GRPC, "", pull)
			return func(_ context.Context, p compat.Project) (func() error, error) {
				if workCtx.Err() != nil {
					return nil, errStopped
				}
				return lock(ctx, p)
			}
		})
	})
	workOn := func() {
		for before := work.granted.Load(); work.granted.Load() < before+50 && ctx.Err() == nil && !t.Failed(); {
			time.Sleep(time.Millisecond)
		}
	}
	for _, to := range []string{"enhanced", "legacy", "enhanced"} {
		workOn()
		res, err := untilKnown(ctx, admin.Switch, lockcluster.SwitchRequest{To: to})
		if err != nil {
			t.Errorf("switch to %s: %v", to, err)
			break
		}
		t.Logf("switched to %s after %d grants: gate closed for %.1f ms", to, work.granted.Load(), res.GateClosedMS)
	}
	workOn()
	half := uint32(50)
	if _, err := untilKnown(ctx, admin.SetMode, lockcluster.ModeRequest{Mode: "gradual", Percentage: &half}); err != nil {
		t.Errorf("mode gradual: %v", err)
	}
	workOn()
	stop()
	wg.Wait()
	if held, err := m.List(ctx); err != nil || len(held) != 0 {
		t.Errorf("locks that nobody released: %+v, %v", held, err)
	}
}

// untilKnown repeats a change of the cluster that an election has cut short, as an operator would.
func untilKnown[Request, Result any](ctx context.Context, change func(context.Context, Request) (Result, error), req Request) (Result, error) {
	for {
		if res, err := change(ctx, req); !errors.Is(err, lockcluster.ErrOutcomeUnknown) || ctx.Err() != nil {
			return res, err
		}
	}
}
