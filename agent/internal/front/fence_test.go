package front

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"reflect"
	"strings"
	"sync"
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

// unlockScript is Atlantis's script with the digest [compat.UnlockScriptSHA].
const unlockScript = `local value = redis.call("GET", KEYS[1])
if not value then
  return nil
end

local ok, lock = pcall(cjson.decode, value)
if not ok then
  return redis.error_reply("failed to deserialize current lock")
end

if not lock["Pull"] or tonumber(lock["Pull"]["Num"]) ~= tonumber(ARGV[1]) then
  return nil
end

redis.call("DEL", KEYS[1])
return value
`

func TestMain(m *testing.M) {
	defer e2e.RemoveBinary()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pausedOwner is a replica that does not notice a takeover.
type pausedOwner struct {
	unowned
	fence ledger.Fence
}

func (o pausedOwner) Fence() ledger.Fence         { return o.fence }
func (o pausedOwner) Owned(ledger.PullID) Pull    { return o }
func (pausedOwner) Queueing(context.Context) bool { return false }
func (pausedOwner) Probing() []ledger.PullID      { return nil }

func (pausedOwner) Writers(ledger.PullID) []ledger.Command { return nil }

func startFront(t *testing.T, store *ledger.Store, owners Owners) *redis.Client {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	f := New(t.Context(), Config{Store: store, Owners: owners, Log: slog.New(slog.DiscardHandler)})
	var serving sync.WaitGroup
	serving.Go(func() { f.Serve(t.Context(), l) })
	t.Cleanup(serving.Wait)
	atlantis := redis.NewClient(&redis.Options{Addr: l.Addr().String()})
	t.Cleanup(func() { _ = atlantis.Close() })
	return atlantis
}

// After a takeover, the former owner's Atlantis can neither change a lock or the status, nor read the status,
// which would let it start an apply.
func TestFormerOwnerIsFenced(t *testing.T) {
	c, err := client.New(client.Config{Endpoints: e2e.Start(t, 1).GRPC(), ExactValues: true})
	must(t, err)
	defer c.Close()
	ctx, store := t.Context(), &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}
	id := ledger.PullID{Host: "forge.example", Repo: "acme/infra", Number: 1}
	var former pausedOwner
	testutil.WaitFor(t, time.Minute, func() error { // until the node has registered its level
		former.fence, err = store.Claim(ctx, id, ledger.Owner{}, ledger.Replica{Name: "a", Boot: "A"})
		return err
	})
	atlantis := startFront(t, store, former)

	pull := compat.PullRequest{Num: id.Number, BaseRepo: compat.Repo{FullName: id.Repo, VCSHost: compat.VCSHost{Hostname: id.Host}}}
	key := func(dir string) string { return compat.LockKeyPrefix + id.Repo + "/" + dir + "/default/" }
	set := func(key string, record any) error {
		value, err := json.Marshal(record)
		must(t, err)
		return atlantis.Set(ctx, key, value, 0).Err()
	}
	setLock := func(dir string) error {
		return set(key(dir), compat.ProjectLock{Project: compat.Project{RepoFullName: id.Repo, Path: dir}, Pull: pull, Workspace: "default"})
	}
	setStatus := func(s compat.ProjectPlanStatus) error {
		return set(id.Key(), compat.PullStatus{Pull: pull, Projects: []compat.ProjectStatus{{RepoRelDir: "x", Workspace: "default", Status: s}}})
	}
	must(t, setLock("x"))
	must(t, setLock("y"))
	must(t, setStatus(compat.Planned))
	must(t, atlantis.Get(ctx, id.Key()).Err())
	must(t, atlantis.Get(ctx, key("x")).Err()) // a DEL releases the grant that was read

	_, err = store.Claim(ctx, id, ledger.Owner{Revision: former.fence.Revision}, ledger.Replica{Name: "b", Boot: "B"})
	must(t, err)
	before, err := store.Statuses(ctx)
	must(t, err)
	fenced := func(what string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), ledger.ErrFenced.Error()) {
			t.Errorf("%s by the former owner: got %v, want ErrFenced", what, err)
		}
	}
	fenced("SET of the status", setStatus(compat.Applied))
	must(t, setStatus(compat.PlanErrored)) // concealed, and not stored either
	fenced("GET of the status", atlantis.Get(ctx, id.Key()).Err())
	fenced("DEL of the status", atlantis.Del(ctx, id.Key()).Err())
	fenced("SET of a lock", setLock("z"))
	fenced("DEL of a lock", atlantis.Del(ctx, key("x")).Err())
	fenced("the unlock script", atlantis.Eval(ctx, unlockScript, []string{key("y")}, id.Number).Err())
	after, err := store.Statuses(ctx)
	must(t, err)
	if !reflect.DeepEqual(after, before) {
		t.Error("the former owner changed a lock or the status")
	}
}
