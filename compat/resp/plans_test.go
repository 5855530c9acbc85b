package resp

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const statusKey = "github.com::acme/app::7"

// statusJSON is a status of pull request 7 whose projects are planned.
func statusJSON(dirs ...string) string {
	var projects []string
	for _, dir := range dirs {
		projects = append(projects, fmt.Sprintf(`{"Workspace":"default","RepoRelDir":%q,"ProjectName":"","PolicyStatus":null,"Status":1}`, dir))
	}
	var lock struct{ Pull json.RawMessage }
	_ = json.Unmarshal([]byte(lockJSON("acme/app", "a", "default", "", 7, "github.com")), &lock)
	return fmt.Sprintf(`{"Projects":[%s],"Pull":%s}`, strings.Join(projects, ","), lock.Pull)
}

func expectStatuses(t *testing.T, value string, want map[string]compat.ProjectPlanStatus) {
	t.Helper()
	var status compat.PullStatus
	err := json.Unmarshal([]byte(value), &status)
	got := map[string]compat.ProjectPlanStatus{}
	for _, p := range status.Projects {
		got[p.RepoRelDir] = p.Status
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("statuses %v (error: %v), want %v", got, err, want)
	}
}

func TestPlanEndsWithItsLock(t *testing.T) {
	ns, ctx := lockcluster.DefaultNamespace, t.Context()
	sys := newSystem(t)
	c := newClient(t, mustOpen(t, sys))
	key, value := testLock("acme/app", "a", 7)
	c.Set(ctx, key, value, 0)
	written := statusJSON("a", "lockless")
	if err := c.Set(ctx, statusKey, written, 0).Err(); err != nil || c.Get(ctx, statusKey).Val() != written {
		t.Fatalf("the status does not come back as written (error: %v)", err)
	}

	sys.mustDo(t, lockcluster.Release{Namespace: ns, Text: strings.TrimPrefix(key, lockPrefix)})
	want := map[string]compat.ProjectPlanStatus{"a": compat.PlanDiscarded, "lockless": compat.Planned}
	expectStatuses(t, c.Get(ctx, statusKey).Val(), want)
	expectStatuses(t, fmt.Sprint(c.MGet(ctx, statusKey).Val()[0]), want)
}

func TestIncompleteStatusKeepsProjects(t *testing.T) {
	ctx := t.Context()
	sys := newSystem(t)
	c := newClient(t, mustOpen(t, sys))
	// The other project is stored between the server's read and its write.
	between := func() {
		_, _ = sys.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: statusKey, Value: []byte(statusJSON("a"))})
	}
	c.Ping(ctx)
	sys.afterRead.Store(&between)
	if err := c.Set(ctx, statusKey, statusJSON("b"), 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "ERR the pull status omits") {
		t.Fatalf("SET without project a: %v", err)
	}
	expectStatuses(t, c.Get(ctx, statusKey).Val(), map[string]compat.ProjectPlanStatus{"a": compat.Planned, "b": compat.PlanDiscarded})

	c.Del(ctx, statusKey)
	if err := c.Set(ctx, statusKey, statusJSON("b"), 0).Err(); err != nil {
		t.Fatalf("SET after DEL: %v", err)
	}
	expectStatuses(t, c.Get(ctx, statusKey).Val(), map[string]compat.ProjectPlanStatus{"b": compat.Planned})
}

// unlisted is a legacy store, which must not be listed.
type unlisted struct{ state.Reader }

func (unlisted) Unsteady() bool                                 { return true }
func (unlisted) Scan(string, string, func(string, []byte) bool) { panic("listed") }

func TestLocksOfALegacyStoreAreLookedUp(t *testing.T) {
	sys := newSystem(t)
	c := newClient(t, mustOpen(t, sys))
	for dir, pull := range map[string]int{"a": 7, "b": 8} {
		key, value := testLock("acme/app", dir, pull)
		c.Set(t.Context(), key, value, 0)
	}
	locks := locksOf(unlisted{sys.mem.View()}, lockcluster.DefaultNamespace, pullOf(statusKey), []byte(statusJSON("a", "b", "free")))
	if len(locks) != 1 || locks[0].Key.Path != "a" {
		t.Fatalf("found %d locks, want that of project a", len(locks))
	}
}
