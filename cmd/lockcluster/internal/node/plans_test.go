package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// overloaded is a node whose queue has room for urgent requests only.
type overloaded struct{ engine }

func (e overloaded) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if _, ok := req.(lockcluster.PutDocument); ok {
		return lockcluster.Result{}, lockcluster.ErrOverloaded
	}
	return e.engine.Do(ctx, id, req)
}

func TestForceReleaseWhileDocumentsAreRefused(t *testing.T) {
	settings := nodeSettings(t)
	if err := settings.Complete(); err != nil {
		t.Fatal(err)
	}
	r := startRunner(t, settings)
	testutil.WaitFor(t, 20*time.Second, r.node.Ready)
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/infra", Path: ".", Workspace: "default"}
	forceRelease := func(node engine) (bound bool) {
		t.Helper()
		acquire := lockcluster.Acquire{
			Key: key, Owner: lockcluster.Owner{Host: "github.com", Repo: key.Repo, Pull: 7},
			Value: []byte(`{"Pull":{"Num":7,"HeadCommit":"c1","BaseBranch":"main","HardenedNonPRRefCheckout":false,"Body":""}}`),
		}
		if res, err := r.node.Do(t.Context(), lockcluster.RequestID{}, acquire); err != nil || res.Status != lockcluster.StatusGranted {
			t.Fatalf("acquire: %s, %v", res.Status, err)
		}
		api := planBinder{locks{node, r.migration.controller, r.migration}, r.logger}
		force := lockcluster.ForceRelease{Namespace: key.Namespace, Text: key.Text(), Actor: "ann", Reason: "stuck"}
		if res, err := api.Do(t.Context(), lockcluster.RequestID{}, force); err != nil || res.Status != lockcluster.StatusReleased {
			t.Fatalf("force-release: %s, %v", res.Status, err)
		}
		view, _ := r.node.StaleView()
		return state.GetDocument(view, key.Namespace, "github.com::acme/infra::7") != nil
	}
	if forceRelease(overloaded{r.node}) {
		t.Error("an overloaded node stored a status")
	}

	off := lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: enhancedPrefix + "enabled", Value: "false"}}}
	testutil.WaitFor(t, 20*time.Second, func() error {
		if _, err := r.node.Do(t.Context(), lockcluster.RequestID{}, off); err != nil || r.migration.disabled() {
			return err
		}
		return errors.New("enhanced locking is still on")
	})
	if !forceRelease(r.node) {
		t.Error("with enhanced locking off, the plan was not tied to its lock")
	}
}
