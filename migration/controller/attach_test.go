package controller

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration"
	pb "github.com/lockcluster/lockcluster/migration/controller/controllerpb"
)

// restart starts a node again, configured by change.
func (s *site) restart(id string, change func(*Config)) {
	s.t.Helper()
	_ = s.ctl(id).Close()
	s.Down(id)
	if s.configs == nil {
		s.configs = map[string]func(*Config){}
	}
	s.configs[id] = change
	s.Up(id)
	s.start(id)
}

// A node that was started again with another legacy system does not take that
// for the one which is attached.
func TestAnotherLegacySystemIsNotTakenForTheAttached(t *testing.T) {
	testutil.Long(t)
	none := func(cfg *Config) { cfg.Attached = nil }
	s := newSite(t, map[string]func(*Config){
		// A system that every node reaches: for the controller this is a Redis.
		"n1": func(cfg *Config) { cfg.Attached.Kind = KindRedis },
		"n2": none, "n3": none,
	})
	s.Eventually("the store is attached", func() bool { return s.ctl("n1").Migration().Mode == lockcluster.ModeLegacy })
	s.lead("n1")
	s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.restart("n2", func(cfg *Config) { cfg.Attached = s.bolt(filepath.Join(t.TempDir(), "other.db")) })
	s.Eventually("n2 leads", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = s.Node(s.Leader()).TransferLeader(ctx, "n2") // seen below
		return s.Leader() == "n2" && s.ctl("n2").currentTerm() != nil
	})
	if got := s.try("n2", acquire("acme/app", 8)); got == lockcluster.StatusGranted.String() {
		t.Error("the lock of pull 7 was granted to pull 8, from another store")
	}
	s.lead("n1")
	s.want("n3", acquire("acme/app", 8), lockcluster.StatusHeld)
}

// A cluster without locks goes on serving while its nodes are started again with a Redis
// one by one: a leader without it could not decide. When all have it, it is attached.
func TestRedisIsAttachedWhenAllNodesHaveIt(t *testing.T) {
	none := func(cfg *Config) { cfg.Attached = nil }
	s := newSite(t, map[string]func(*Config){"n1": none})
	s.inMode(lockcluster.ModeEnhanced)
	s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.want("n1", release("acme/app", 7), lockcluster.StatusReleased)
	old := &redisSite{port: testutil.FreePort(t)}
	old.startRedis(t, t.TempDir())
	t.Cleanup(old.killRedis)
	s.lead("n1")
	asked := make(chan struct{}, 1)
	s.setHooks(nil, func(_, _, method string, next func() error) error {
		err := next()
		if method == pb.ControllerService_Control_FullMethodName {
			select {
			case asked <- struct{}{}:
			default:
			}
		}
		return err
	}, nil)
	s.restart("n2", atRedis(old.port))
	<-asked
	s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.want("n3", release("acme/app", 7), lockcluster.StatusReleased)
	s.lead("n2")
	ask := lockcluster.ModeRequest{Mode: "legacy", Authority: "legacy", DryRun: true}
	if res, err := s.ctl("n2").SetMode(t.Context(), ask); err != nil || len(res.Notes) != 1 || !strings.HasPrefix(res.Notes[0], "1 of 3 nodes") {
		t.Errorf("who attaches it by hand is not told which nodes lack it: %+v, %v", res, err)
	}
	s.restart("n3", atRedis(old.port))
	s.restart("n1", atRedis(old.port))
	s.inMode(lockcluster.ModeLegacy)
	s.want("n3", acquire("acme/app", 7), lockcluster.StatusGranted)
}

// A cluster without locks goes on serving while the file of a node cannot be opened, and
// attaches it when it can.
func TestFileIsAttachedWhenItCanBeOpened(t *testing.T) {
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) { cfg.Attached = nil }})
	s.inMode(lockcluster.ModeEnhanced)
	s.file = filepath.Join(t.TempDir(), "hidden", "atlantis.db")
	var told atomic.Bool
	s.restart("n1", func(cfg *Config) {
		cfg.Logger = slog.New(logHook{func(msg string) {
			if msg == "what this node was started with has no effect yet" {
				told.Store(true)
			}
		}})
	})
	s.Eventually("n1 is answered", func() bool { return told.Load() || s.ctl(s.Leader()).Migration().Legacy != "" })
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	s.want("n2", release("acme/app", 7), lockcluster.StatusReleased)
	if err := os.Mkdir(filepath.Dir(s.file), 0o700); err != nil {
		t.Fatal(err)
	}
	s.inMode(lockcluster.ModeLegacy)
}

// After an attachment that was given up nothing is attached: a switch must not
// overwrite the locks of a system that nobody has said anything about.
func TestSwitchAfterAnAttachmentThatWasGivenUp(t *testing.T) {
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) { cfg.Attached = nil }})
	s.inMode(lockcluster.ModeEnhanced)
	s.want("n1", acquire("acme/enhanced", 1), lockcluster.StatusGranted)
	old := acquire("acme/app", 7)
	s.inFile(func(b backends.Backend) {
		if res, err := b.Do(t.Context(), backends.Fence{}, time.Now(), old); err != nil || res.Status != lockcluster.StatusGranted {
			t.Fatalf("%s %v", res.Status, err)
		}
	})
	s.restart("n1", nil)
	s.lead("n1")
	s.setHooks(func(_ string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		res, err := next()
		if isChange(req, func(m *lockcluster.Migration) bool { return m.GateClosed }) {
			return res, errors.Join(lockcluster.ErrOutcomeUnknown, context.DeadlineExceeded)
		}
		return res, err
	}, nil, nil)
	_, err := s.ctl("n1").SetMode(t.Context(), lockcluster.ModeRequest{Mode: "legacy", Authority: "legacy", Force: true, Timeout: 5 * time.Second})
	if err == nil {
		t.Fatal("the mode was changed without its gate")
	}
	s.setHooks(nil, nil, nil)
	s.inMode(lockcluster.ModeEnhanced)
	for _, to := range []lockcluster.System{lockcluster.SystemLegacy, lockcluster.SystemEnhanced} {
		if _, err := s.switchTo(to); !errors.Is(err, lockcluster.ErrRefused) {
			t.Errorf("switch to %s: %v, want a refusal", to, err)
		}
	}
	_ = s.ctl("n1").Close()
	s.inFile(func(b backends.Backend) {
		_ = b.Read(t.Context(), func(r state.Reader) {
			if state.GetLock(r, old.Key.Namespace, old.Key.Text()) == nil {
				t.Error("the lock in the file is gone")
			}
		})
	})
}

// Attaching a legacy system that is to decide is refused where it would take a lock from its
// holder, also if the node that has the system does not lead.
func TestAttachingTakesNoLockInSilence(t *testing.T) {
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) { cfg.Attached = nil }})
	s.inMode(lockcluster.ModeEnhanced)
	s.want("n1", acquire("acme/app", 8), lockcluster.StatusGranted)
	s.inFile(func(b backends.Backend) {
		if res, err := b.Do(t.Context(), backends.Fence{}, time.Now(), acquire("acme/app", 7)); err != nil || res.Status != lockcluster.StatusGranted {
			t.Fatalf("%s %v", res.Status, err)
		}
	})
	s.restart("n1", nil)
	s.lead("n2")
	ask := lockcluster.ModeRequest{Mode: "legacy", Authority: "legacy", Timeout: 5 * time.Second, DryRun: true}
	const lost = `: "acme/app/./default/" of pull request #8 of acme/app`
	if res, err := s.ctl("n1").SetMode(t.Context(), ask); err != nil || res.Lost != 1 || !strings.HasSuffix(strings.Join(res.Notes, ""), lost) {
		t.Errorf("a dry run, which is to show what would be lost: %+v, %v", res, err)
	}
	ask.DryRun = false
	if _, err := s.ctl("n1").SetMode(t.Context(), ask); !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "1 records of the enhanced system would be lost") {
		t.Errorf("got %v", err)
	}
	s.want("n3", acquire("acme/app", 9), lockcluster.StatusHeld)
	ask.DryRun, ask.Force = true, true
	if res, err := s.ctl("n1").SetMode(t.Context(), ask); err != nil || res.Lost != 1 {
		t.Errorf("got %+v, %v", res, err)
	}
}

// inFile calls f with the file of a site, which nobody has open.
func (s *site) inFile(f func(b backends.Backend)) {
	s.t.Helper()
	b, err := backends.Open(s.t.Context(), backends.Options{Backend: KindBoltDB, Path: s.file, Create: true})
	if err != nil {
		s.t.Fatal(err)
	}
	defer b.Close()
	f(b)
}

// A release whose answer was lost is not made again where another pull request
// has got the lock since.
func TestLostAnswerToARelease(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.lead("n1")
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
	lost := false
	s.setHooks(nil, func(from, _, method string, next func() error) error {
		err := next()
		if from == "n2" && method == pb.ControllerService_Decide_FullMethodName && !lost {
			lost = true
			s.want("n1", acquire("acme/app", 8), lockcluster.StatusGranted)
			return errors.New("connection reset by peer")
		}
		return err
	}, nil)
	s.try("n2", lockcluster.Release{Namespace: lockcluster.DefaultNamespace, Text: acquire("acme/app", 7).Key.Text()})
	s.want("n3", acquire("acme/app", 9), lockcluster.StatusHeld)
}

// Who starts a node again with a setting does not mean to change a cluster that is in use: neither the legacy system nor
// nobody decides afterwards, and the cluster's settings stay.
func TestSettingsOfANodeChangeNoClusterInUse(t *testing.T) {
	testutil.Long(t)
	t.Run("switched to the enhanced system", func(t *testing.T) {
		s := newSite(t, nil)
		s.inMode(lockcluster.ModeLegacy)
		_, c := s.leader()
		if _, err := c.Switch(t.Context(), lockcluster.SwitchRequest{To: "enhanced"}); err != nil {
			t.Fatal(err)
		}
		s.restartConfigured("n2", map[string]string{"locks.timeout": "60s"})
		_, c = s.leader()
		if m := c.Migration(); m.Decides(lockcluster.DefaultNamespace) != lockcluster.SystemEnhanced {
			t.Errorf("now %+v", m)
		}
	})
	t.Run("without a legacy system", func(t *testing.T) {
		s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) { cfg.Attached = nil }})
		s.inMode(lockcluster.ModeEnhanced)
		s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
		s.restartConfigured("n2", map[string]string{"enhanced-locking.enabled": "false"})
		if settings, err := s.ctl("n1").Settings(t.Context()); err != nil || len(settings) > 0 {
			t.Errorf("settings %v, %v", settings, err)
		}
	})
	// The log holds nothing that shows the use: a legacy system has the locks, or there are none at the moment.
	t.Run("the legacy system decides", func(t *testing.T) {
		s := newSite(t, nil)
		s.inMode(lockcluster.ModeLegacy)
		s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)
		s.restartConfigured("n1", toEnhanced)
		if m := s.ctl(s.Leader()).Migration(); m.Mode != lockcluster.ModeLegacy {
			t.Errorf("now %+v", m)
		}
	})
	t.Run("without locks", func(t *testing.T) {
		s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) { cfg.Attached = nil }})
		s.inMode(lockcluster.ModeEnhanced)
		s.restartConfigured("n2", map[string]string{"enhanced-locking.enabled": "false"})
		if settings, err := s.ctl("n1").Settings(t.Context()); err != nil || len(settings) > 0 {
			t.Errorf("settings %v, %v", settings, err)
		}
	})
}

// toEnhanced are the settings of a cluster that is to decide from its start, with Atlantis's store as the way back.
var toEnhanced = map[string]string{"enhanced-locking.migration.mode": "blue-green", "enhanced-locking.migration.active-system": "enhanced"}

// A new cluster takes the settings of its nodes also if the one with the legacy system has none.
func TestStartSettingsOfAnotherNodeThanTheLegacyHost(t *testing.T) {
	s := newSite(t, map[string]func(*Config){"n2": func(cfg *Config) { cfg.Settings = toEnhanced }})
	s.inMode(lockcluster.ModeBlueGreen)
}

// A switch that the configuration of a new cluster asks for, and that is refused, is given up for good: it must not happen by
// itself at a later start, when the reason has gone.
func TestRefusedStartModeIsGivenUp(t *testing.T) {
	file := filepath.Join(t.TempDir(), "atlantis.db")
	db, err := bolt.Open(file, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucket([]byte("runLocks"))
		if err != nil {
			return err
		}
		return b.Put([]byte("acme/app/./default/"), []byte("{")) // would be left behind
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) {
		cfg.Attached.Open = func(ctx context.Context) (backends.Backend, error) {
			return backends.Open(ctx, backends.Options{Backend: KindBoltDB, Path: file})
		}
		cfg.Settings = map[string]string{
			"enhanced-locking.migration.mode": "blue-green", "enhanced-locking.migration.active-system": "enhanced", "locks.timeout": "60s",
		}
	}})
	s.inMode(lockcluster.ModeLegacy)
	s.Eventually("the configuration is taken over", func() bool { return s.ctl(s.Leader()).setting(settingConfigured) == configuredDone })
	settings, err := s.ctl("n1").Settings(t.Context())
	if err != nil || !maps.Equal(settings, map[string]string{"locks.timeout": "60s"}) {
		t.Errorf("settings %v, %v", settings, err)
	}
	s.inMode(lockcluster.ModeLegacy)
}

// A new cluster whose legacy system cannot be used yet gets the mode of its configuration when that can be used.
func TestStartModeWaitsForTheLegacySystem(t *testing.T) {
	var up atomic.Bool
	var tries atomic.Int64
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) {
		open := cfg.Attached.Open
		cfg.RequestTimeout = 200 * time.Millisecond
		cfg.Attached.Open = func(ctx context.Context) (backends.Backend, error) {
			if !up.Load() {
				tries.Add(1)
				time.Sleep(3 * cfg.RequestTimeout) // no other change can begin meanwhile
				return nil, errors.New("no answer")
			}
			return open(ctx)
		}
		cfg.Settings = toEnhanced
	}})
	s.Eventually("the legacy system is tried again", func() bool { return tries.Load() > 1 })
	up.Store(true)
	s.inMode(lockcluster.ModeBlueGreen)
}

// An Atlantis that has the file refuses the switch that the configuration of a new cluster asks for. A setting that is changed
// after it has gone must not carry that out.
func TestStartModeIsRefusedByAnAtlantis(t *testing.T) {
	file := filepath.Join(t.TempDir(), "atlantis.db")
	atlantis, err := bolt.Open(file, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = atlantis.Update(func(tx *bolt.Tx) error {
		_, err := tx.CreateBucket([]byte("runLocks"))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	s := newSite(t, map[string]func(*Config){"n1": func(cfg *Config) {
		cfg.Attached.Open = func(ctx context.Context) (backends.Backend, error) {
			return migration.OpenFollowed(ctx, file, lockcluster.DefaultNamespace)
		}
		cfg.Settings = toEnhanced
	}})
	s.Eventually("the configuration is taken over", func() bool { return s.ctl(s.Leader()).setting(settingConfigured) == configuredDone })
	if err := atlantis.Close(); err != nil {
		t.Fatal(err)
	}
	req := SettingsRequest{Assignments: []bridge.Assignment{{Name: "locks.timeout", Value: "60s"}}}
	if res, err := s.ctl("n1").SetSettings(t.Context(), req); err != nil || res.Mode != lockcluster.ModeLegacy.String() {
		t.Errorf("%+v, %v", res, err)
	}
}

// restartConfigured starts a node again with settings, and waits until it has said that they do not count.
func (s *site) restartConfigured(id string, settings map[string]string) {
	s.t.Helper()
	var log testutil.Log
	s.restart(id, func(cfg *Config) { cfg.Settings, cfg.Logger = settings, slog.New(slog.NewTextHandler(&log, nil)) })
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	go s.ctl(id).OnSettings(ctx, func(map[string]string) {})
	s.Eventually("the node says that its settings do not count", func() bool { return strings.Contains(log.String(), "have no effect") })
}
