package front

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// stage is a front on a node of its own, and the owner of all pull requests.
type stage struct {
	pausedOwner
	t        *testing.T
	store    *ledger.Store
	atlantis *redis.Client
	seen     SeenLocks
}

func (s *stage) Owned(ledger.PullID) Pull { return s }
func (s *stage) Seen() *SeenLocks         { return &s.seen }

func newStage(t *testing.T) *stage {
	t.Helper()
	c, err := client.New(client.Config{Endpoints: e2e.Start(t, 1).GRPC(), ExactValues: true})
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	s := &stage{t: t, store: &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}}
	testutil.WaitFor(t, time.Minute, func() error { return s.store.SetDrained(t.Context(), "a", false) }) // until the node has registered its level
	s.atlantis = startFront(t, s.store, s)
	return s
}

func firstPull(repo string) compat.PullRequest {
	return compat.PullRequest{Num: 1, HeadCommit: "c", BaseRepo: compat.Repo{FullName: repo, VCSHost: compat.VCSHost{Hostname: "forge.example"}}}
}

func (s *stage) lock(repo string) {
	value, err := json.Marshal(compat.ProjectLock{Project: compat.Project{RepoFullName: repo, Path: "x"}, Pull: firstPull(repo), Workspace: "default"})
	must(s.t, err)
	must(s.t, s.atlantis.Set(s.t.Context(), "pr/"+repo+"/x/default/", value, 0).Err())
}

func TestScanListsLocksOrFails(t *testing.T) {
	s, both := newStage(t), []string{"acme/app", "acme/app2"}
	s.lock(both[0])
	s.lock(both[1])
	for pattern, want := range map[string][]string{
		"pr*": both, "pr/*": both, "pr/acme/*": both, "pr/acme/app*": both[:1], "pr/acme/app/*": both[:1], "pr/acme/app2/x/*": both[1:], "pr/acme/other/*": nil,
	} {
		keys, _, err := s.atlantis.Scan(t.Context(), 0, pattern, 0).Result()
		must(t, err)
		var got []string
		for _, key := range keys {
			l, err := compat.DecodeLock([]byte(s.atlantis.Get(t.Context(), key).Val()))
			must(t, err)
			got = append(got, l.Project.RepoFullName)
			if strings.Count(key, "/") < 4 {
				t.Errorf("Atlantis would migrate the key %q", key)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", pattern, got, want)
		}
	}
	for _, pattern := range []string{"*", "pr/*/app/*", `pr/acme/a\pp/*`, "pr/acme/ap?/*", "pr/acme/app"} {
		if s.atlantis.Scan(t.Context(), 0, pattern, 0).Err() == nil {
			t.Errorf("%s is accepted", pattern)
		}
	}
}

func TestPlanWithoutItsFormerLock(t *testing.T) {
	s, ctx, id := newStage(t), t.Context(), ledger.PullID{Host: "forge.example", Repo: "acme/app", Number: 1}
	lock := func() { s.lock(id.Repo) }
	release := func() {
		_, err := s.store.Write(ctx, ledger.Fence{}, lockcluster.ReleaseByPull{Namespace: s.store.Namespace, Repo: id.Repo, Pull: id.Number})
		must(t, err)
	}
	command := func(name string, result, want compat.ProjectPlanStatus, steps ...func()) {
		t.Helper()
		s.seen.Reset()
		s.atlantis.Get(ctx, id.Key())
		for _, step := range steps {
			step()
		}
		value, err := json.Marshal(compat.PullStatus{Pull: firstPull(id.Repo), Projects: []compat.ProjectStatus{{RepoRelDir: "x", Workspace: "default", Status: result}}})
		must(t, err)
		must(t, s.atlantis.Set(ctx, id.Key(), value, 0).Err())
		status, err := s.store.Status(ctx, id)
		must(t, err)
		if got := status.Decoded().Projects[0].Status; got != want {
			t.Errorf("%s: Atlantis reads %v, want %v", name, got, want)
		}
	}
	command("plan with on_apply", compat.Planned, compat.Planned)
	command("failed apply", compat.ApplyErrored, compat.ApplyErrored, lock)
	command("plan under the apply's lock", compat.Planned, compat.Planned)
	release()
	command("refused apply", compat.ApplyErrored, compat.PlanDiscarded)
	command("plan after the unlock", compat.Planned, compat.Planned)

	command("plan with on_plan", compat.Planned, compat.Planned, lock)
	command("plan that loses the lock that it had", compat.Planned, compat.PlanDiscarded, release)
	command("plan that loses the lock that it took", compat.Planned, compat.PlanDiscarded, lock, release)
	command("plan after locking was disabled", compat.Planned, compat.Planned)
}
