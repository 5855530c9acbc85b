package controller

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

// A switch to the legacy system names what that system does not have, and a lock that does not
// expire there is no fault in the cluster's state.
func TestSwitchNamesWhatEnds(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.mustMode(lockcluster.ModeBlueGreen, nil)
	s.mustSwitch(lockcluster.SystemEnhanced)
	leased := acquire("acme/app", 0)
	leased.Owner, leased.TTL = lockcluster.Owner{ID: "runner"}, time.Hour
	s.want("n1", leased, lockcluster.StatusGranted)
	s.want("n1", lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{
		Namespace: lockcluster.DefaultNamespace, Workspace: "prod", Actor: "ops", Reason: "freeze",
	}}, lockcluster.StatusApplied)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	names := func(checks []string) bool {
		return slices.ContainsFunc(checks, func(c string) bool {
			return strings.Contains(c, "maintenances that end: 1, requests that do not wait any more: 0, locks that do not end by themselves while it decides: 1")
		})
	}
	for _, dry := range []bool{true, false} {
		_, c := s.leader()
		res, err := c.Switch(ctx, lockcluster.SwitchRequest{To: "legacy", DryRun: dry})
		if err != nil || !names(res.Checks) {
			t.Fatalf("dry run %v: %q, %v", dry, res.Checks, err)
		}
	}
	view, err := s.ctl("n1").View(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for image, sound := range map[bool]bool{true: true, false: false} {
		r, err := migration.ValidateView(view, lockcluster.DefaultNamespace, migration.ValidateOptions{Image: image})
		if err != nil || (r.Invariants == "") != sound {
			t.Errorf("as an image: %v; %q, %v", image, r.Invariants, err)
		}
	}
}

// A lock lasts as its owner has asked for it last, also if the legacy system decided then: after the switch back neither its
// lease nor its session ends it.
func TestLockLastsAsLegacyWasAskedLast(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.mustMode(lockcluster.ModeBlueGreen, nil)
	s.mustSwitch(lockcluster.SystemEnhanced)
	s.want("n1", lockcluster.SetConfig{Settings: []lockcluster.Setting{
		{Name: lockcluster.FeatureTimeouts.Setting(), Value: "true"}, {Name: lockcluster.FeatureBatches.Setting(), Value: "true"},
	}}, lockcluster.StatusApplied)
	s.want("n1", lockcluster.OpenSession{Namespace: lockcluster.DefaultNamespace, Session: "s1", TTL: time.Hour}, lockcluster.StatusApplied)
	leased, inSession := acquire("acme/app", 0), acquire("acme/web", 0)
	leased.Owner, inSession.Owner = lockcluster.Owner{ID: "ci"}, lockcluster.Owner{ID: "ci"}
	again := []lockcluster.Acquire{leased, inSession}
	leased.TTL = time.Hour
	s.want("n1", leased, lockcluster.StatusGranted)
	s.want("n1", lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{inSession}, Session: "s1"}, lockcluster.StatusGranted)

	s.mustSwitch(lockcluster.SystemLegacy)
	for _, req := range again {
		s.want("n1", req, lockcluster.StatusAlreadyHeld)
	}
	s.mustSwitch(lockcluster.SystemEnhanced)
	view, err := s.ctl("n1").View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, req := range again {
		held := state.GetLock(view, req.Key.Namespace, req.Key.Text())
		if held == nil || held.TTL != 0 || held.Session != "" || held.Kind != lockcluster.KindHeld {
			t.Errorf("%s: %+v, want a lock without an end", req.Key.Text(), held)
		}
	}
	state.Leases(view, func(l state.Lease) bool {
		if l.Kind == lockcluster.RecordLock {
			t.Errorf("%s has a lease", l.Key)
		}
		return true
	})
}

// A node that has not heard of a switch yet refuses nothing that the enhanced system has.
func TestNodeBehindASwitchRefusesNothing(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	before := s.ctl("n2").Migration()
	s.mustMode(lockcluster.ModeBlueGreen, nil)
	s.mustSwitch(lockcluster.SystemEnhanced)
	s.Eventually("n2 has heard of it", func() bool {
		m := s.ctl("n2").Migration()
		return m.Decides(lockcluster.DefaultNamespace) == lockcluster.SystemEnhanced
	})
	s.ctl("n2").NoteMigration(before)
	s.want("n2", lockcluster.SetMaintenance{Maintenance: lockcluster.Maintenance{
		Namespace: lockcluster.DefaultNamespace, Workspace: "prod", Actor: "ops", Reason: "freeze",
	}}, lockcluster.StatusApplied)
}

// Every node knows when there is no way back to the legacy system: another store is there, or none.
func TestWayBackIsChecked(t *testing.T) {
	s := newRedisSite(t, lockcluster.ModeBlueGreen)
	s.mustSwitch(lockcluster.SystemEnhanced)
	open := func() (open int) {
		for _, id := range []string{"n1", "n2", "n3"} {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			if s.ctl(id).CheckWayBack(ctx) == nil {
				open++
			}
			cancel()
		}
		return open
	}
	if n := open(); n != 3 {
		t.Errorf("%d of 3 nodes have a way back", n)
	}
	s.killRedis()
	s.startRedis(t, t.TempDir()) // another store at the address
	if n := open(); n != 0 {
		t.Errorf("%d nodes see a way back to another store", n)
	}
}

// The removal of a user frees the locks that are reserved for that user. If it arrives after the two systems were
// compared, the next request in the queue must not get a lock that the legacy system grants again.
func TestUserRemovedJustBeforeASwitch(t *testing.T) {
	for name, loseLeader := range map[string]bool{"leader stays": false, "leader lost after the commit": true} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, nil)
			s.begin(lockcluster.ModeBlueGreen)
			s.mustSwitch(lockcluster.SystemEnhanced)
			lock, ticket := s.waitBehindUser("ann")
			var removed sync.Once
			var lost atomic.Bool
			s.setHooks(func(node string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
				if !isChange(req, func(m *lockcluster.Migration) bool { return m.Active == lockcluster.SystemLegacy && !m.GateClosed }) {
					return next()
				}
				removed.Do(func() {
					if _, err := s.Node(node).Do(t.Context(), lockcluster.RequestID{}, lockcluster.RemoveUser{Name: "ann"}); err != nil {
						t.Error(err)
					}
				})
				res, err := next()
				if loseLeader && res.Status == lockcluster.StatusApplied && lost.CompareAndSwap(false, true) {
					s.handOver()
					s.leader() // the next leader has fenced the legacy system before this one continues
				}
				return res, err
			}, nil, nil)
			s.mustSwitch(lockcluster.SystemLegacy)

			view, err := s.Node(s.Leader()).View(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			first := state.GetTicket(view, lock.Key.Namespace, ticket).Result.Status
			want := lockcluster.StatusGranted
			if first == lockcluster.StatusGranted {
				want = lockcluster.StatusHeld
			}
			lock.Owner.Pull = 4
			if got := s.try("n1", lock); got != want.String() {
				t.Errorf("pull 3: %s, then pull 4: %s, want %s", first, got, want)
			}
		})
	}
}

// A switch that is committed is reported as made, also if the next leader has raised the epoch before this one continues.
func TestCommittedSwitchIsNotCalledRefused(t *testing.T) {
	s := newSite(t, nil)
	s.begin(lockcluster.ModeBlueGreen)
	s.mustSwitch(lockcluster.SystemEnhanced)
	var lost atomic.Bool
	s.setHooks(func(node string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		res, err := next()
		commit := isChange(req, func(m *lockcluster.Migration) bool { return m.Active == lockcluster.SystemLegacy && !m.GateClosed })
		if commit && res.Status == lockcluster.StatusApplied && lost.CompareAndSwap(false, true) {
			s.handOver()
			s.Eventually("the old leader has the next epoch", func() bool { return s.ctl(node).Migration().Epoch > res.Token.Epoch })
		}
		return res, err
	}, nil, nil)
	s.must("switch to legacy", func(*Controller) error {
		_, err := s.switchTo(lockcluster.SystemLegacy)
		if err != nil && lost.Load() {
			t.Fatalf("the switch was committed: %v", err)
		}
		return err
	})
	s.want("n1", acquire("acme/app", 1), lockcluster.StatusGranted)
	s.want("n2", acquire("acme/app", 2), lockcluster.StatusHeld)
}

// A leader that continues after its successor has switched back leaves the settings as that one has stored them.
func TestLateLeaderKeepsNewerSettings(t *testing.T) {
	s := newSite(t, nil)
	s.begin(lockcluster.ModeBlueGreen)
	s.mustSwitch(lockcluster.SystemEnhanced)
	var lost atomic.Bool
	var late atomic.Pointer[string]
	s.setHooks(func(node string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		if set, ok := req.(lockcluster.SetConfig); ok && late.Load() != nil && *late.Load() == node && s.Leader() != node {
			t.Errorf("the old leader stores %v", set.Settings)
		}
		res, err := next()
		commit := isChange(req, func(m *lockcluster.Migration) bool { return m.Active == lockcluster.SystemLegacy && !m.GateClosed })
		if commit && res.Status == lockcluster.StatusApplied && lost.CompareAndSwap(false, true) {
			s.handOver()
			s.mustSwitch(lockcluster.SystemEnhanced)
			s.Eventually("the old leader has the switch back", func() bool { return s.Node(node).AwaitCurrent(t.Context()) == nil })
			late.Store(&node)
		}
		return res, err
	}, nil, nil)
	s.mustSwitch(lockcluster.SystemLegacy)
}

// waitBehindUser adds a user, reserves a lock for a batch of that user, and queues pull 3 for it. It returns the request
// and the ticket of pull 3.
func (s *site) waitBehindUser(user string) (lockcluster.Acquire, uint64) {
	s.t.Helper()
	s.Eventually("all nodes have registered", func() bool { return s.Node(s.Leader()).Level() == command.LevelMax })
	token := bytes.Repeat([]byte{7}, lockcluster.TokenHashSize)
	s.want("n1", lockcluster.SetConfig{Settings: []lockcluster.Setting{
		{Name: lockcluster.FeaturePriorities.Setting(), Value: "true"},
		{Name: lockcluster.FeatureTimeouts.Setting(), Value: "true"},
		{Name: lockcluster.FeatureBatches.Setting(), Value: "true"},
	}}, lockcluster.StatusApplied)
	s.want("n1", lockcluster.PutUser{Name: user, Condition: lockcluster.PutIfAbsent, Role: lockcluster.RoleClient, Token: token}, lockcluster.StatusApplied)
	lock := func(path string, pull int) lockcluster.Acquire {
		l := acquire("acme/app", pull)
		l.Key.Path = path
		return l
	}
	wait := func(ctx context.Context, locks ...lockcluster.Acquire) uint64 {
		s.t.Helper()
		res, err := s.ctl("n1").Do(ctx, lockcluster.RequestID{}, lockcluster.AcquireBatch{Locks: locks, Wait: true, Timeout: time.Hour})
		if err != nil || res.Status != lockcluster.StatusWaiting {
			s.t.Fatalf("%s %s, %v", res.Status, res.Text, err)
		}
		return res.Ticket
	}
	s.want("n1", lock("b", 1), lockcluster.StatusGranted)
	wait(lockcluster.WithOrigin(s.t.Context(), &lockcluster.Origin{User: user, Token: command.TokenHint(token)}), lock("a", 2), lock("b", 2))
	return lock("a", 3), wait(s.t.Context(), lock("a", 3))
}
