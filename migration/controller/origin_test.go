package controller

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
)

// A change that a follower sends on is that of the user who has asked for it, not of the follower.
func TestFollowerSendsOrigin(t *testing.T) {
	s := newSite(t, nil)
	s.leader()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	ctx = lockcluster.WithOrigin(ctx, &lockcluster.Origin{User: "ann"})
	if _, err := s.ctl(s.Followers()[0]).SetMode(ctx, lockcluster.ModeRequest{Mode: lockcluster.ModeShadow.String()}); err != nil {
		t.Fatal(err)
	}
	if who, _ := s.senders.Load(reflect.TypeFor[lockcluster.SetMigration]()); who != "ann" {
		t.Errorf("the change is that of %v", who)
	}
}

// In mode gradual the log learns who has asked for a lock, and a lease that the enhanced system has granted can be extended.
func TestGradualModeKnowsSendersAndLeases(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.want("n1", lockcluster.SetConfig{Settings: []lockcluster.Setting{{Name: lockcluster.FeatureTimeouts.Setting(), Value: "true"}}}, lockcluster.StatusApplied)
	before := s.ctl(s.Leader()).Migration()
	s.mustMode(lockcluster.ModeGradual, func(r *lockcluster.ModeRequest) { all := uint32(100); r.Percentage = &all })
	leased := acquire("acme/app", 0)
	leased.Owner, leased.TTL = lockcluster.Owner{ID: "ci"}, time.Hour
	ctx, cancel := context.WithTimeout(lockcluster.WithOrigin(t.Context(), &lockcluster.Origin{User: "ann"}), 20*time.Second)
	defer cancel()
	if res, err := s.ctl("n1").Do(ctx, lockcluster.RequestID{}, leased); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%s %s, %v", res.Status, res.Text, err)
	}
	if who, _ := s.senders.Load(reflect.TypeFor[lockcluster.Routed]()); who != "ann" {
		t.Errorf("the lock was taken by %v", who)
	}
	extend := lockcluster.Extend{Namespace: leased.Key.Namespace, Text: leased.Key.Text(), Guard: lockcluster.Guard{Owner: &leased.Owner}}
	s.want("n2", extend, lockcluster.StatusRenewed)

	behind := s.Followers()[0] // as if it had not applied the change of the mode yet
	s.Eventually("it has the mode", func() bool { m := s.ctl(behind).Migration(); return m.Mode == lockcluster.ModeGradual && !m.GateClosed })
	s.ctl(behind).NoteMigration(before)
	s.want(behind, extend, lockcluster.StatusRenewed)
}
