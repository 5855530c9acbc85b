package leases_test

import (
	"context"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/leases"
)

// A node may stop to lead while it counts the leases of a state that was replaced.
func TestLeadershipEndsDuringRescan(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	started, ended := make(chan struct{}), make(chan struct{})
	session := state.Lease{Namespace: "default", Kind: lockcluster.RecordSession, Key: "a", TTL: time.Hour, Epoch: 1}
	scans := 0 // the first one is of Run
	e := leases.New(func(context.Context, lockcluster.Expire) bool { return false }, func(yield func(state.Lease) bool) {
		if scans++; scans == 1 {
			close(started)
			return
		}
		cancel()
		<-ended
		yield(session)
	})
	go func() {
		defer close(ended)
		e.Run(ctx, 1)
	}()
	<-started
	e.Rescan()
	e.Changed([]state.LeaseChange{{Lease: session, Armed: true}})
	if e.Extend("default", lockcluster.RecordSession, "a") {
		t.Error("a node that does not lead has extended a lease")
	}
}
