package state

import (
	"bytes"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// A request that cancels a batch hands its reserved lock to the next in the queue. It is decided only when the gate is open.
func TestClosedGateLetsNoLockBeGranted(t *testing.T) {
	const ns = lockcluster.DefaultNamespace
	token := bytes.Repeat([]byte{7}, lockcluster.TokenHashSize)
	ann := &lockcluster.Origin{User: "ann", Token: command.TokenHint(token)}
	enable := func(f lockcluster.Feature) lockcluster.Request {
		return lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: f.Setting(), Value: "true"}}}
	}
	key := func(path string) lockcluster.Key {
		return lockcluster.Key{Namespace: ns, Repo: "acme/infra", Path: path, Workspace: "default"}
	}
	wait := func(pull int, paths ...string) lockcluster.Request {
		r := lockcluster.AcquireBatch{Wait: true}
		for _, path := range paths {
			r.Locks = append(r.Locks, lockcluster.Acquire{Key: key(path), Owner: lockcluster.Owner{Repo: "acme/infra", Pull: pull}})
		}
		return r
	}
	for name, cancel := range map[string]lockcluster.Request{
		"user removed":       lockcluster.RemoveUser{Name: "ann"},
		"user demoted":       lockcluster.PutUser{Name: "ann", Role: lockcluster.RoleViewer},
		"deadlock detection": enable(lockcluster.FeatureDeadlocks),
	} {
		t.Run(name, func(t *testing.T) {
			NewMem().Update(1, 1, func(tx Tx) {
				a := Begin(tx, Env{Index: 1, Term: 1, Level: command.LevelMax, Now: time.UnixMilli(1_700_000_000_000)})
				defer a.End()
				want := func(by *lockcluster.Origin, req lockcluster.Request, want lockcluster.Status) {
					t.Helper()
					if got := a.Do(command.Command{Origin: by, Request: req}); got.Status != want {
						t.Fatalf("%T: %s %s, want %s", req, got.Status, got.Text, want)
					}
				}
				gate := func(closed bool) lockcluster.Request {
					return lockcluster.SetMigration{ExpectedEpoch: a.migration().Epoch, Next: lockcluster.Migration{
						Mode: lockcluster.ModeBlueGreen, Active: lockcluster.SystemEnhanced, GateClosed: closed, Legacy: "redis", Namespace: ns,
					}}
				}
				want(nil, enable(lockcluster.FeaturePriorities), lockcluster.StatusApplied)
				want(nil, enable(lockcluster.FeatureBatches), lockcluster.StatusApplied)
				want(nil, gate(true), lockcluster.StatusApplied)
				want(nil, lockcluster.PutUser{Name: "ann", Role: lockcluster.RoleClient, Token: token}, lockcluster.StatusApplied) // no request waits
				want(nil, gate(false), lockcluster.StatusApplied)
				want(nil, wait(1, "b"), lockcluster.StatusGranted)
				want(nil, wait(2, "c"), lockcluster.StatusGranted)
				want(nil, wait(1, "c"), lockcluster.StatusWaiting)
				want(ann, wait(2, "a", "b"), lockcluster.StatusWaiting) // reserves a, and closes a cycle
				want(nil, wait(3, "a"), lockcluster.StatusWaiting)
				free := key("a")

				want(nil, gate(true), lockcluster.StatusApplied)
				if got := a.Do(command.Command{Request: cancel}); got.Status != lockcluster.StatusNotActive || GetLock(tx, ns, free.Text()) != nil {
					t.Fatalf("behind the closed gate: %s, lock granted: %v", got.Status, GetLock(tx, ns, free.Text()) != nil)
				}
				want(nil, enable(lockcluster.FeatureEvents), lockcluster.StatusApplied) // a switch stores settings, too
				want(nil, gate(false), lockcluster.StatusApplied)
				want(nil, cancel, lockcluster.StatusApplied)
				if held := GetLock(tx, ns, free.Text()); held == nil || held.Owner.Pull != 3 {
					t.Errorf("after the gate has opened the lock is %+v, want it held by pull 3", held)
				}
			})
		})
	}
}
