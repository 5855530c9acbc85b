package controller

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration"
)

// A detached legacy system stays detached: that a node which is started again
// still names it, and that nobody holds a lock at that moment, is no order to
// go back to it.
func TestDetachedStaysDetached(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.mustSwitch(lockcluster.SystemEnhanced)
	s.mustMode(lockcluster.ModeEnhanced, nil)
	s.want("n2", release("acme/app", 7), lockcluster.StatusReleased)
	var refused atomic.Bool
	s.restart("n1", func(cfg *Config) {
		cfg.Logger = slog.New(logHook{func(msg string) {
			if strings.HasPrefix(msg, "the legacy system of this node was not attached by itself") {
				refused.Store(true)
			}
		}})
	})
	s.Eventually("n1 is answered, after which it does not ask again", func() bool {
		return refused.Load() || s.ctl(s.Leader()).Migration().Legacy != ""
	})
	if m := s.ctl(s.Leader()).Migration(); m.Mode != lockcluster.ModeEnhanced || m.Legacy != "" {
		t.Errorf("after a restart the mode is %s, the legacy system %q", m.Mode, m.Legacy)
	}
	s.want("n2", acquire("acme/app", 8), lockcluster.StatusGranted)
}

// What the leader still has in hand of mode shadow is not thrown away by a
// switch that goes on without the legacy system.
func TestForcedSwitchFinishesShadowing(t *testing.T) {
	testutil.Long(t)
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.mustMode(lockcluster.ModeShadow, nil)
	s.lead("n2")
	held := make(chan struct{})
	s.setHooks(func(_ string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		if _, ok := req.(lockcluster.Shadow); ok {
			<-held
		}
		if isChange(req, func(m *lockcluster.Migration) bool { return m.GateClosed }) {
			time.AfterFunc(200*time.Millisecond, func() { close(held) })
		}
		return next()
	}, nil, nil)
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.mu.Lock()
	s.call = func(_, to, _ string, next func() error) error {
		if to == "n1" { // it has the legacy system
			return errors.New("no route to host")
		}
		return next()
	}
	s.mu.Unlock()
	if _, err := s.ctl("n2").Switch(t.Context(), lockcluster.SwitchRequest{To: "enhanced", Force: true, Timeout: 5 * time.Second}); err != nil {
		t.Fatalf("switch: %v", err)
	}
	s.want("n2", acquire("acme/app", 8), lockcluster.StatusHeld)
}

// After a backup was restored the two systems are compared before anything is
// decided: the restored copy does not know what the legacy system has granted
// since.
func TestRestoreInModeGradual(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.mustMode(lockcluster.ModeGradual, nil) // 0 percent
	s.lead("n1")
	var backup bytes.Buffer
	node := s.Node("n1")
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.mustMode(lockcluster.ModeGradual, func(r *lockcluster.ModeRequest) { all := uint32(100); r.Percentage = &all })
	s.want("n2", release("acme/app", 7), lockcluster.StatusReleased)
	if _, err := node.SaveSnapshot(t.Context(), &backup); err != nil { // all shares are the enhanced system's, the key is free
		t.Fatal(err)
	}
	s.mustMode(lockcluster.ModeGradual, func(r *lockcluster.ModeRequest) { none := uint32(0); r.Percentage = &none })
	s.want("n2", acquire("acme/app", 8), lockcluster.StatusGranted) // by the legacy system
	if _, err := node.RestoreSnapshot(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	s.want("n2", acquire("acme/app", 9), lockcluster.StatusHeld)
}

// A file that was followed and then taken is the cluster's after a restart, too.
func TestTakenFileStaysTaken(t *testing.T) {
	testutil.Long(t)
	s := newSite(t, nil)
	follow := func(cfg *Config) {
		cfg.Attached.Open = func(ctx context.Context) (backends.Backend, error) {
			return migration.OpenFollowed(ctx, s.file, lockcluster.DefaultNamespace)
		}
	}
	s.inMode(lockcluster.ModeLegacy)
	s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.restart("n1", follow) // from here on a followed file
	s.Eventually("the file can be read", func() bool {
		_, err := s.ctl("n1").legacy.local(t.Context())
		return err == nil
	})
	s.Eventually("the switch takes the file", func() bool {
		_, err := s.switchTo(lockcluster.SystemEnhanced)
		return err == nil
	})
	s.mustSwitch(lockcluster.SystemLegacy)
	s.restart("n1", follow)
	s.want("n2", acquire("acme/app", 8), lockcluster.StatusHeld)
	s.mustSwitch(lockcluster.SystemEnhanced)
	s.restart("n1", follow)
	s.Eventually("no Atlantis can open the file", func() bool {
		b, err := backends.Open(t.Context(), backends.Options{Backend: KindBoltDB, Path: s.file})
		if err == nil {
			_ = b.Close()
		}
		return errors.Is(err, backends.ErrInUse)
	})
}

// A switch that fails before it has closed the gate gives a followed file back: Atlantis would not start again.
func TestFileIsGivenBackAfterASwitchThatFailsEarly(t *testing.T) {
	var fail atomic.Pointer[context.CancelFunc]
	configs := map[string]func(*Config){}
	for _, id := range []string{"n1", "n2", "n3"} {
		configs[id] = func(cfg *Config) {
			cfg.step = func(name string) {
				if cancel := fail.Load(); cancel != nil && name == "begin" {
					(*cancel)()
				}
			}
		}
	}
	s := newSite(t, configs)
	s.inMode(lockcluster.ModeLegacy)
	s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.restart("n1", func(cfg *Config) {
		configs["n2"](cfg)
		cfg.Attached.Open = func(ctx context.Context) (backends.Backend, error) {
			return migration.OpenFollowed(ctx, s.file, lockcluster.DefaultNamespace)
		}
	})
	s.Eventually("a new leader leaves the deciding to Atlantis", func() bool {
		if s.ctl(s.Leader()).Leads() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_ = s.Node(s.Leader()).TransferLeader(ctx, s.Followers()[0]) // seen in the next round
			return false
		}
		return s.status().Legacy.Followed
	})
	s.Eventually("the switch begins and fails", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var begun atomic.Bool
		stop := context.CancelFunc(func() { begun.Store(true); cancel() })
		fail.Store(&stop)
		defer fail.Store(nil)
		res, err := s.ctl(s.Leader()).Switch(ctx, lockcluster.SwitchRequest{To: "enhanced", Timeout: 10 * time.Second})
		if err == nil { // another leader has carried it on
			t.Logf("it has switched: %+v", res)
			s.mustSwitch(lockcluster.SystemLegacy)
		}
		return begun.Load() && err != nil
	})
	s.Eventually("an Atlantis can open the file", func() bool {
		b, err := backends.Open(t.Context(), backends.Options{Backend: KindBoltDB, Path: s.file})
		if err == nil {
			_ = b.Close()
		}
		return err == nil
	})
}

// A cluster that has gone on without its old store gives that its present locks when somebody wants to go back, as the
// refused switch says.
func TestWayBackToADetachedStore(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.want("n1", acquire("acme/old", 7), lockcluster.StatusGranted)
	s.mustSwitch(lockcluster.SystemEnhanced)
	s.mustMode(lockcluster.ModeEnhanced, nil)
	s.want("n1", release("acme/old", 7), lockcluster.StatusReleased)
	s.want("n1", acquire("acme/new", 8), lockcluster.StatusGranted)
	refused := func(text string, ask func(ctx context.Context) error) {
		t.Helper()
		s.Eventually("it is refused: "+text, func() bool { // and not because the leader has changed
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := ask(ctx)
			if err == nil {
				t.Fatal("it is not refused")
			}
			return strings.Contains(err.Error(), text)
		})
	}
	refused("cluster mode blue-green --authority enhanced", func(ctx context.Context) error {
		_, err := s.ctl("n1").Switch(ctx, lockcluster.SwitchRequest{To: "legacy"})
		return err
	})
	ask := lockcluster.ModeRequest{Mode: "blue-green", Authority: "enhanced"}
	refused("1 records of the legacy system would be lost", func(ctx context.Context) error {
		_, err := s.ctl("n1").SetMode(ctx, ask)
		return err
	})
	ask.Force = true
	s.must("attach it", func(*Controller) error { // n1 has it
		_, err := s.ctl("n1").SetMode(t.Context(), ask)
		return err
	})
	s.mustSwitch(lockcluster.SystemLegacy)
	if old, now := s.holder("n2", acquire("acme/old", 9)), s.holder("n2", acquire("acme/new", 9)); old != "" || now != "#8" {
		t.Errorf("the old lock is held by %q, the new one by %q", old, now)
	}
}

// Why the present system decides is known after an election, too.
func TestReasonOutlastsTheLeader(t *testing.T) {
	s := newSite(t, nil)
	s.begin(lockcluster.ModeBlueGreen)
	s.must("switch", func(c *Controller) error {
		_, err := c.Switch(t.Context(), lockcluster.SwitchRequest{To: "enhanced", Reason: "the trial is over", Timeout: 10 * time.Second})
		return err
	})
	for _, id := range []string{"n1", "n2", "n3"} {
		s.lead(id)
		if got := s.ctl(id).Migration().Reason; got != "the trial is over" {
			t.Errorf("%s leads, and the reason is %q", id, got)
		}
	}
}
