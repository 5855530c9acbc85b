package front

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// recordingOwner reports each stored status.
type recordingOwner struct {
	pausedOwner
	stored chan Stored
}

func (o recordingOwner) Owned(ledger.PullID) Pull { return o }
func (o recordingOwner) Stored(s Stored)          { o.stored <- s }

// What Atlantis writes under the API's host name belongs to the pull request of the webhook.
func TestAliasReachesTheStoredKey(t *testing.T) {
	t.Parallel()
	c, err := client.New(client.Config{Endpoints: e2e.Start(t, 1).GRPC(), ExactValues: true})
	must(t, err)
	defer c.Close()
	ctx, store := t.Context(), &ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}
	id := ledger.PullID{Host: "acme.visualstudio.com", Repo: "acme/team/infra", Number: 1}
	alias := ledger.PullID{Host: "dev.azure.com", Repo: id.Repo, Number: 1}
	owner := recordingOwner{stored: make(chan Stored, 10)}
	testutil.WaitFor(t, time.Minute, func() error { // until the node has registered its level
		owner.fence, err = store.Claim(ctx, id, ledger.Owner{}, ledger.Replica{Name: "a", Boot: "A"})
		return err
	})
	atlantis := startFront(t, store, owner)
	pull := compat.PullRequest{Num: 1, BaseRepo: compat.Repo{FullName: id.Repo, VCSHost: compat.VCSHost{Hostname: alias.Host, Type: compat.VCSAzureDevops}}}
	key := func(dir string) string { return compat.LockKeyPrefix + id.Repo + "/" + dir + "/default/" }
	for _, dir := range []string{"x", "dropped"} {
		value, _ := json.Marshal(compat.ProjectLock{Project: compat.Project{RepoFullName: id.Repo, Path: dir}, Pull: pull, Workspace: "default"})
		must(t, atlantis.Set(ctx, key(dir), value, 0).Err())
	}
	must(t, atlantis.Eval(ctx, unlockScript, []string{key("dropped")}, 1).Err())
	value, _ := json.Marshal(compat.PullStatus{Pull: pull, Projects: []compat.ProjectStatus{{RepoRelDir: "x", Workspace: "default", Status: compat.Planned}}})
	must(t, atlantis.Set(ctx, alias.Key(), value, 0).Err())
	must(t, atlantis.Get(ctx, alias.Key()).Err())
	if released := (<-owner.stored).Released; len(released) != 1 {
		t.Errorf("handed over %q, want the lock that the plan did not take again", released)
	}

	status, err := store.Status(ctx, id)
	must(t, err)
	if host := status.Decoded().Pull.BaseRepo.VCSHost.Hostname; host != id.Host {
		t.Errorf("the status under %s has the host %q", id.Key(), host)
	}
	if key, _ := pullstatus.KeyOf(&status.Locks[0]); key != id.Key() {
		t.Errorf("a forced release would discard the plan in %s", key)
	}
	must(t, atlantis.Del(ctx, alias.Key()).Err())
	left, err := store.Statuses(ctx)
	if err != nil || len(left) > 0 {
		t.Errorf("%d statuses are left (%v)", len(left), err)
	}
}
