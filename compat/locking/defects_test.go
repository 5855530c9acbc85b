package locking_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/compat/locking"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration/controller"
)

// What the first enhanced locking of Atlantis got wrong is right here, with each backend. Each case is one of
// its defects. Others have tests of their own: reads that look at every key (below), a failed system that another
// one replaces (below), and pull requests of one project that different systems decide about (internal/e2e).
func TestDefectsOfTheFirstImplementation(t *testing.T) {
	testutil.Long(t)
	t.Run("raft", testDefects)
	for _, backend := range []string{"boltdb", "redis"} {
		t.Run(backend, func(t *testing.T) {
			useEmbedded(t, backend)
			testDefects(t)
		})
	}
}

func testDefects(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, ns string){
		"acquiring a held lock panics": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), project)
			_, err := managerOf(ns, 2).Lock(t.Context(), project, workspace, user)
			var refusal *locking.Error
			if !errors.As(err, &refusal) || !errors.Is(err, locking.ErrHeld) || errors.Is(err, locking.ErrNotHolder) || refusal.Holder.Record.Owner.Pull != 1 ||
				!strings.Contains(err.Error(), "held by pull request #1 of acme/infra (ann) since ") {
				t.Errorf("got %v", err)
			}
		},
		"priorities have no effect": func(t *testing.T, ns string) {
			lock := mustLock(t, managerOf(ns, 1), project)
			low := waitFor(t, managerOf(ns, 2), project, lockcluster.PriorityLow, 1)
			high := waitFor(t, managerOf(ns, 3), project, lockcluster.PriorityHigh, 2)
			for i, w := range []*waiting{high, low} {
				mustUnlock(t, managerOf(ns, 9), lock)
				var err error
				if lock, err = w.end(t); err != nil || lock.Record.Owner.Pull != 3-i {
					t.Fatalf("pull request %d: got %+v, %v", 3-i, lock, err)
				}
			}
		},
		"a lock that was handed over cannot be read, and stays": func(t *testing.T, ns string) {
			lock := mustLock(t, managerOf(ns, 1), project)
			next := waitFor(t, managerOf(ns, 2), project, lockcluster.PriorityNormal, 1)
			mustUnlock(t, managerOf(ns, 1), lock)
			if _, err := next.end(t); err != nil {
				t.Fatal(err)
			}
			listed, err := managerOf(ns, 9).List(t.Context())
			if err != nil || len(listed) != 1 || listed[0].Metadata["pull"] != 2 || listed[0].User != "ann" || !listed[0].Record.ExpiresAt().IsZero() {
				t.Fatalf("it is listed as %+v, %v", listed, err)
			}
			mustUnlock(t, managerOf(ns, 9), listed[0])
		},
		"the queue is always empty": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), project)
			waitFor(t, managerOf(ns, 2), project, lockcluster.PriorityNormal, 1)
			q, err := managerOf(ns, 9).Queue(t.Context(), project, workspace)
			if err != nil || q.Holder.Owner.Pull != 1 || q.Waiting != 1 || len(q.Tickets) != 1 || q.Tickets[0].Owner.Pull != 2 {
				t.Errorf("queue %+v, %v", q, err)
			}
			releaseAll(t, ns, 2)
		},
		"a request waits for another id than that of its lock, which nobody then has": func(t *testing.T, ns string) {
			lock := mustLock(t, managerOf(ns, 1), project)
			next := waitFor(t, managerOf(ns, 2), project, lockcluster.PriorityNormal, 1)
			mustUnlock(t, managerOf(ns, 1), lock)
			got, err := next.end(t)
			if err != nil {
				t.Fatal(err)
			}
			mustUnlock(t, managerOf(ns, 2), got)
			if left, err := managerOf(ns, 9).List(t.Context()); err != nil || len(left) != 0 {
				t.Errorf("locks that are left: %+v, %v", left, err)
			}
		},
		"the position is the length of the queue, and who gives up stays in it": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), project)
			for pull := 2; pull <= 4; pull++ {
				waitFor(t, managerOf(ns, pull), project, lockcluster.PriorityNormal, pull-1)
			}
			pulls := func() (at []int) {
				q, err := managerOf(ns, 9).Queue(t.Context(), project, workspace)
				if err != nil {
					t.Fatal(err)
				}
				for i, ticket := range q.Tickets {
					if ticket.Position != i+1 {
						t.Errorf("ticket %d has position %d", i+1, ticket.Position)
					}
					at = append(at, ticket.Owner.Pull)
				}
				return at
			}
			if got := pulls(); !slices.Equal(got, []int{2, 3, 4}) {
				t.Errorf("pull requests %v wait", got)
			}
			q, err := managerOf(ns, 9).Queue(t.Context(), project, workspace)
			if err != nil {
				t.Fatal(err)
			}
			res, err := cluster.Do(t.Context(), lockcluster.RequestID{}, lockcluster.CancelWait{Namespace: ns, Ticket: q.Tickets[1].Number})
			if err != nil || res.Status != lockcluster.StatusCancelled {
				t.Errorf("cancel: %v, %v", res.Status, err)
			}
			if got := pulls(); !slices.Equal(got, []int{2, 4}) {
				t.Errorf("pull requests %v wait after 3 has given up", got)
			}
			releaseAll(t, ns, 4)
		},
		"a queue and its time limits are those of one process": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), project)
			process := dial(t, nodes.All[0].GRPC)
			acquire := lockcluster.Acquire{Key: lockcluster.Key{
				Namespace: ns, Repo: project.RepoFullName, Path: project.Path, Workspace: workspace, Project: project.ProjectName,
			}, Owner: lockcluster.Owner{Host: "github.com", Repo: "acme/infra", Pull: 2}}
			res, err := process.Do(t.Context(), lockcluster.RequestID{}, lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{acquire}, Wait: true, Timeout: 3 * time.Second})
			if err != nil || res.Status != lockcluster.StatusWaiting {
				t.Fatalf("got %v, %v", res.Status, err)
			}
			if err := process.Close(); err != nil {
				t.Fatal(err)
			}
			for _, node := range nodes.All {
				queues, err := dial(t, node.GRPC).Queues(t.Context(), ns, "", 0)
				if err != nil || len(queues) != 1 || queues[0].Waiting != 1 {
					t.Errorf("%s: queues %+v, %v", node.ID, queues, err)
				}
			}
			ended, _, err := cluster.Await(t.Context(), ns, res.Ticket, res.Index, 0)
			if err != nil || ended.Status != lockcluster.StatusTimedOut {
				t.Errorf("it ended with %v, %v", ended.Status, err)
			}
		},
		"a changed configuration has no effect until a restart": func(t *testing.T, ns string) {
			m := managerOf(ns, 1)
			for _, on := range []bool{false, true} {
				turn(t, lockcluster.FeaturePriorities, on)
				lock, err := m.LockWithPriority(t.Context(), project, workspace, user, lockcluster.PriorityHigh)
				if on != (err == nil) || on != (lock != nil) {
					t.Errorf("priorities are on: %v; got %+v, %v", on, lock, err)
				}
			}
		},
		"the acquire timeout is the lifetime of the lock": func(t *testing.T, ns string) {
			options := bridge.Decode(map[string]string{"locks.timeout": "2s", "locks.retries": "0"})
			adapter := locking.NewLegacyAdapter(managerOf(ns, 1), options)
			lock := mustLock(t, adapter, project)
			if lock.Record.Kind != lockcluster.KindPull || lock.Record.TTL != 0 {
				t.Errorf("the lock is %+v", lock.Record)
			}
			// Another one waits for it longer than the timeout, and does not get it.
			ctx, cancel := context.WithTimeout(t.Context(), options.AcquireLimit()+time.Second)
			defer cancel()
			if got, err := managerOf(ns, 2).LockWithPriority(ctx, project, workspace, user, lockcluster.PriorityCritical); err == nil {
				t.Errorf("pull request 2 got %+v", got)
			}
			mustUnlock(t, adapter, lock)
		},
		"unlocking one pull request unlocks another, and those of a repository with a longer name": func(t *testing.T, ns string) {
			other := compat.Project{RepoFullName: "acme/infra-network", Path: "."}
			mustLock(t, managerOf(ns, 1), project)
			mustLock(t, managerOf(ns, 2), compat.Project{RepoFullName: "acme/infra", Path: "dns"})
			mustLock(t, managerOf(ns, 1), other)
			released, err := managerOf(ns, 1).UnlockByPull(t.Context(), "acme/infra", 1)
			left, listErr := managerOf(ns, 1).List(t.Context())
			if err != nil || listErr != nil || len(released) != 1 || released[0].Record.Key.Path != "network" || len(left) != 2 {
				t.Errorf("released %+v, %v; left %+v, %v", released, err, left, listErr)
			}
		},
		"pull request, project and holder are lost": func(t *testing.T, ns string) {
			taken := mustLock(t, managerOf(ns, 17), project)
			got, err := managerOf(ns, 2).GetLock(t.Context(), taken.Project)
			if err != nil || got.Record.Owner != (lockcluster.Owner{Host: "github.com", Repo: "acme/infra", Pull: 17}) ||
				got.Metadata["project_name"] != "vpc" || got.User != "ann" || got.RequestID != taken.RequestID || got.Priority != lockcluster.PriorityNormal {
				t.Errorf("got %+v, %v", got, err)
			}
		},
		"two projects in one directory are one lock": func(t *testing.T, ns string) {
			second := project
			second.ProjectName = "subnets"
			mustLock(t, managerOf(ns, 1), project)
			mustLock(t, managerOf(ns, 2), second)
		},
		"planning a pull request again is refused": func(t *testing.T, ns string) {
			first, again := mustLock(t, managerOf(ns, 1), project), mustLock(t, managerOf(ns, 1), project)
			if first.RequestID != again.RequestID || !first.Timestamp.Equal(again.Timestamp) {
				t.Errorf("the lock was %+v, is %+v", first, again)
			}
		},
		"a deadlock is not found, and the policy has no effect": func(t *testing.T, ns string) {
			dns := compat.Project{RepoFullName: "acme/infra", Path: "dns"}
			one, two := managerOf(ns, 1), managerOf(ns, 2)
			if err := one.DetectDeadlocks(t.Context(), "random"); !errors.Is(err, lockcluster.ErrInvalid) {
				t.Errorf("a policy that does not exist: %v", err)
			}
			if err := one.DetectDeadlocks(t.Context(), lockcluster.DeadlockLowestPriority); err != nil {
				t.Fatal(err)
			}
			mustLock(t, one, project)
			held := mustLock(t, two, dns)
			low := waitFor(t, one, dns, lockcluster.PriorityLow, 1)
			waits, err := two.Waits(t.Context())
			if err != nil || len(waits) != 1 || waits[0].Waiter.Pull != 1 || waits[0].Holder.Pull != 2 || waits[0].Key != held.Project {
				t.Errorf("waits %+v, %v", waits, err)
			}
			high := waitFor(t, two, project, lockcluster.PriorityHigh, 1)
			if _, err := low.end(t); !errors.Is(err, locking.ErrDeadlock) || !strings.Contains(err.Error(), "pull request #2 of acme/infra waits for acme/infra/network/default/vpc") {
				t.Errorf("the request with the lower priority: %v", err)
			}
			if _, err := one.UnlockByPull(t.Context(), "acme/infra", 1); err != nil {
				t.Fatal(err)
			}
			if _, err := high.end(t); err != nil {
				t.Errorf("the other request: %v", err)
			}
		},
		"another owner, or an old grant, extends a lock, and a short extension never ends": func(t *testing.T, ns string) {
			lease := func(owner string) *locking.Manager {
				m, err := locking.New(cluster, locking.Config{OwnerID: owner, TTL: time.Minute, Namespace: ns})
				if err != nil {
					t.Fatal(err)
				}
				return m
			}
			old := mustLock(t, lease("a"), project)
			mustUnlock(t, lease("a"), old)
			if err := lease("a").ExtendLock(t.Context(), old, time.Minute); !errors.Is(err, locking.ErrNotFound) {
				t.Errorf("a released lock: %v", err)
			}
			now := mustLock(t, lease("b"), project)
			for _, err := range []error{lease("a").ExtendLock(t.Context(), old, time.Minute), lease("a").Unlock(t.Context(), old)} {
				if !errors.Is(err, locking.ErrNotHolder) || !strings.Contains(err.Error(), `held by owner "b"`) {
					t.Errorf("the old grant: %v", err)
				}
			}
			if err := lease("b").ExtendLock(t.Context(), now, 0); !errors.Is(err, lockcluster.ErrInvalid) {
				t.Errorf("by no time: %v", err)
			}
			if err := lease("b").ExtendLock(t.Context(), now, 300*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			if got, err := lease("c").LockWithPriority(t.Context(), project, workspace, user, lockcluster.PriorityNormal); err != nil || got.Record.Owner.ID != "c" {
				t.Errorf("after the lease: %+v, %v", got, err)
			}
			pull := mustLock(t, managerOf(ns, 1), compat.Project{RepoFullName: "acme/infra", Path: "dns"})
			if err := managerOf(ns, 1).ExtendLock(t.Context(), pull, time.Minute); err != nil {
				t.Errorf("a lock that does not expire: %v", err)
			}
			mustUnlock(t, managerOf(ns, 1), pull)
			if err := managerOf(ns, 1).ExtendLock(t.Context(), pull, time.Minute); !errors.Is(err, locking.ErrNotFound) {
				t.Errorf("a lock that does not expire, released: %v", err)
			}
		},
		"figures differ from process to process": func(t *testing.T, ns string) {
			var wg sync.WaitGroup
			for pull := 1; pull <= 20; pull++ {
				wg.Go(func() {
					m := managerOf(ns, pull)
					if _, err := m.Lock(t.Context(), compat.Project{RepoFullName: "acme/infra", Path: fmt.Sprint(pull)}, workspace, user); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			waitFor(t, managerOf(ns, 1), compat.Project{RepoFullName: "acme/infra", Path: "2"}, lockcluster.PriorityNormal, 1)
			for _, node := range nodes.All {
				m, err := locking.New(dial(t, node.GRPC), locking.Config{OwnerID: "watcher", Namespace: ns})
				if err != nil {
					t.Fatal(err)
				}
				got, err := m.Metrics(t.Context())
				if err != nil || got.Locks != 20 || got.Waiting != 1 || got.OldestLock.IsZero() || got.OldestWait.Before(got.OldestLock) {
					t.Errorf("%s: got %+v, %v", node.ID, got, err)
				}
			}
			if _, err := managerOf(ns, 1).UnlockByPull(t.Context(), "acme/infra", 1); err != nil {
				t.Error(err)
			}
		},
		"a lock cannot be released by the key that it is listed under": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), compat.Project{RepoFullName: "group/sub/infra", Path: "a/b"})
			listed, err := managerOf(ns, 2).List(t.Context())
			if err != nil || len(listed) != 1 {
				t.Fatalf("listed %+v, %v", listed, err)
			}
			lock, err := managerOf(ns, 2).GetLock(t.Context(), listed[0].Project)
			if err != nil || lock == nil {
				t.Fatalf("got %+v, %v", lock, err)
			}
			mustUnlock(t, managerOf(ns, 2), lock)
		},
		"what is switched off grants every lock": func(t *testing.T, ns string) {
			turn(t, lockcluster.FeaturePriorities, false)
			defer turn(t, lockcluster.FeaturePriorities, true)
			got, err := managerOf(ns, 1).LockWithPriority(t.Context(), project, workspace, user, lockcluster.PriorityHigh)
			if got != nil || !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "lockcluster cluster feature enable priority-queuing") {
				t.Errorf("got %+v, %v", got, err)
			}
			if held, err := managerOf(ns, 1).List(t.Context()); err != nil || len(held) != 0 {
				t.Errorf("locks %+v, %v", held, err)
			}
		},
		"metrics are not served": func(t *testing.T, ns string) {
			mustLock(t, managerOf(ns, 1), project)
			served := ""
			for _, node := range nodes.All {
				res, err := http.Get("http://" + node.HTTP + "/metrics")
				if err != nil {
					t.Fatal(err)
				}
				body, err := io.ReadAll(res.Body)
				if err := errors.Join(err, res.Body.Close()); err != nil {
					t.Fatal(err)
				}
				served += string(body)
			}
			if !strings.Contains(served, `atlantis_lock_duration_seconds_bucket{mode="enhanced"`) {
				t.Error("no node has the series of the proposal")
			}
		},
	} {
		t.Run(name, func(t *testing.T) { test(t, namespaceOf(t)) })
	}
}

// releaseAll releases what pull requests 1 to n have, and those of them that wait then get.
func releaseAll(t *testing.T, ns string, n int) {
	t.Helper()
	m := managerOf(ns, 9)
	testutil.WaitFor(t, time.Minute, func() error {
		for pull := 1; pull <= n; pull++ {
			if _, err := m.UnlockByPull(t.Context(), "acme/infra", pull); err != nil {
				return err
			}
		}
		held, err := m.List(t.Context())
		if err == nil && len(held) > 0 {
			err = fmt.Errorf("%d locks are held", len(held))
		}
		return err
	})
}

// The backend that keeps its locks in Redis never goes through its keys, as the first one did for each lock
// that was read or released.
func TestRedisIsNotScanned(t *testing.T) {
	useEmbedded(t, "redis")
	ns := namespaceOf(t)
	for pull := 1; pull <= 20; pull++ {
		mustLock(t, managerOf(ns, pull), compat.Project{RepoFullName: "acme/infra", Path: fmt.Sprint(pull)})
	}
	lock := mustLock(t, managerOf(ns, 1), project)
	if got, err := managerOf(ns, 2).GetLock(t.Context(), lock.Project); err != nil || got == nil {
		t.Errorf("got %+v, %v", got, err)
	}
	if held, err := managerOf(ns, 2).List(t.Context()); err != nil || len(held) != 21 {
		t.Errorf("%d locks, %v", len(held), err)
	}
	mustUnlock(t, managerOf(ns, 1), lock)
	stats, err := redis.NewClient(&redis.Options{Addr: store.Addr}).Info(t.Context(), "commandstats").Result()
	if err != nil || !strings.Contains(stats, "cmdstat_eval") {
		t.Fatalf("got %q, %v", stats, err)
	}
	for _, command := range []string{"cmdstat_keys:", "cmdstat_scan:"} {
		if strings.Contains(stats, command) {
			t.Errorf("Redis was sent %s\n%s", command, stats)
		}
	}
}

// While the system that decides does not answer, no other one grants its locks, and the health check does not
// repeat what it found before.
func TestFailedSystemIsNotReplaced(t *testing.T) {
	testutil.Long(t)
	legacy := redistest.Start(t)
	moving := e2e.Setup{Nodes: 3, Args: func(string) []string { return []string{"--legacy-redis", "redis://" + legacy.Addr + "/0"} }}.Start(t)
	admin := dial(t, moving.GRPC()...)
	if _, err := untilKnown(t.Context(), admin.SetMode, lockcluster.ModeRequest{Mode: "blue-green"}); err != nil {
		t.Fatal(err)
	}
	m, err := locking.New(admin, locking.Config{Pull: pullRequest(1)})
	if err != nil {
		t.Fatal(err)
	}
	mustUnlock(t, m, mustLock(t, m, project))
	legacy.Pause(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	if lock, err := m.Lock(ctx, project, workspace, user); err == nil {
		t.Errorf("the lock was granted: %+v", lock)
	}
	for _, node := range moving.All {
		testutil.WaitFor(t, time.Minute, func() error {
			res, err := http.Get("http://" + node.HTTP + "/api/enhanced-locks/migration")
			if err != nil {
				return err
			}
			defer func() { _ = res.Body.Close() }()
			var status controller.Status
			if err := json.NewDecoder(res.Body).Decode(&status); err != nil || status.Legacy.Reachable {
				return fmt.Errorf("%s says %+v, %w", node.ID, status.Legacy, err)
			}
			return nil
		})
	}
	legacy.Resume(t)
	testutil.WaitFor(t, time.Minute, func() error {
		_, err := m.Lock(t.Context(), project, workspace, user)
		return err
	})
}
