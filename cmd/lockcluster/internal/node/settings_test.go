package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration/controller"
)

const (
	locksPrefix     = "locks."
	enhancedPrefix  = "enhanced-locking."
	featurePrefix   = enhancedPrefix + "feature-flags."
	migrationPrefix = enhancedPrefix + "migration."
	criteriaPrefix  = migrationPrefix + "switch-criteria."
)

// effects shows, for each setting that can be changed, that the node behaves
// differently with another value. Each returns what was seen.
var effects = map[string]func(s *settingSite) string{
	locksPrefix + "timeout": func(s *settingSite) string {
		s.set(locksPrefix+"timeout", "100ms", locksPrefix+"retries", "0")
		return s.undecided("locks.timeout allows 100ms")
	},
	locksPrefix + "retries": func(s *settingSite) string {
		s.set(locksPrefix+"timeout", "100ms", locksPrefix+"retries", "2")
		return s.undecided("that time 2 times again")
	},

	enhancedPrefix + "retries": (*settingSite).retried,
	enhancedPrefix + "enabled": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow")
		s.set(enhancedPrefix+"enabled", "false")
		return s.mode(lockcluster.ModeLegacy)
	},
	migrationPrefix + "mode": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow")
		return s.mode(lockcluster.ModeShadow)
	},
	migrationPrefix + "validation-mode": func(s *settingSite) string {
		s.set(migrationPrefix+"validation-mode", "true")
		return s.mode(lockcluster.ModeShadow)
	},
	migrationPrefix + "active-system": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "blue-green")
		s.decidedBy(lockcluster.SystemLegacy, "default")
		s.set(migrationPrefix+"active-system", "enhanced")
		return s.decidedBy(lockcluster.SystemEnhanced, "default")
	},
	migrationPrefix + "traffic-percentage": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "gradual")
		s.decidedBy(lockcluster.SystemLegacy, "default")
		s.set(migrationPrefix+"traffic-percentage", "100")
		return s.decidedBy(lockcluster.SystemEnhanced, "default")
	},
	migrationPrefix + "canary-criteria": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "gradual", migrationPrefix+"canary-criteria", "[{workspace: staging}]")
		s.decidedBy(lockcluster.SystemLegacy, "default")
		return s.decidedBy(lockcluster.SystemEnhanced, "staging")
	},

	migrationPrefix + "validation-enabled": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow", migrationPrefix+"validation-enabled", "false")
		s.acquire("default")
		st := s.shadowed()
		return s.expect(st.Shadow.Compared == 0 && st.Shadow.Skipped == 1, "%d operations repeated, %d compared", st.Shadow.Operations, st.Shadow.Compared)
	},
	migrationPrefix + "comparison-logging": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow", migrationPrefix+"comparison-logging", "false")
		s.diverge()
		st := s.shadowed()
		return s.expect(st.Shadow.Total == 1 && len(st.Mismatches) == 0, "%d difference counted, %d kept", st.Shadow.Total, len(st.Mismatches))
	},

	migrationPrefix + "fallback-enabled": func(s *settingSite) string {
		s.set(migrationPrefix+"fallback-enabled", "false")
		return s.refused(migrationPrefix+"automatic-rollback", "true", "fallback-enabled false forbids it")
	},
	migrationPrefix + "automatic-rollback": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "blue-green", migrationPrefix+"active-system", "enhanced", migrationPrefix+"rollback-check-interval", "100ms")
		s.set(migrationPrefix+"automatic-rollback", "true")
		s.eventually("the cluster rolls back", func() bool {
			s.run.migration.recorder.Observe(lockcluster.SystemEnhanced, "acquire", time.Millisecond, true)
			return s.run.migration.controller.Migration().Active == lockcluster.SystemLegacy
		})
		return s.run.migration.controller.Migration().Reason
	},
	migrationPrefix + "rollback-threshold": func(s *settingSite) string {
		s.fail()
		return s.unfit("", migrationPrefix+"rollback-threshold", "1") + " at threshold 1, before: " + s.unfit("failed", migrationPrefix+"rollback-threshold", "")
	},
	migrationPrefix + "rollback-min-samples": func(s *settingSite) string {
		s.fail()
		return s.unfit("", migrationPrefix+"rollback-min-samples", "1000000") + " of a million samples, before: " + s.unfit("failed", migrationPrefix+"rollback-min-samples", "")
	},
	migrationPrefix + "rollback-p95-ratio": func(s *settingSite) string {
		s.eventually("the figures have arrived", func() bool {
			s.run.migration.recorder.Observe(lockcluster.SystemLegacy, "acquire", time.Millisecond, false)
			s.run.migration.recorder.Observe(lockcluster.SystemEnhanced, "acquire", time.Second, false)
			s.run.migration.monitor.Sample()
			return s.run.migration.monitor.Baseline(lockcluster.SystemLegacy).Count > 0
		})
		return s.unfit("times the", migrationPrefix+"rollback-p95-ratio", "2")
	},
	migrationPrefix + "rollback-window":         func(s *settingSite) string { return s.policy("rollback-window", "30s", "30s") },
	migrationPrefix + "rollback-check-interval": func(s *settingSite) string { return s.policy("rollback-check-interval", "3s", "3s") },
	migrationPrefix + "rollback-cooldown":       func(s *settingSite) string { return s.policy("rollback-cooldown", "1h", "1h0m0s") },

	migrationPrefix + "health-check-enabled": func(s *settingSite) string {
		s.fail()
		why := s.switchRefused("the health check finds the enhanced system unfit")
		s.set(migrationPrefix+"health-check-enabled", "false")
		s.switchAllowed()
		return "without it a switch is let through; with it: " + why
	},
	criteriaPrefix + "min-validation-time": func(s *settingSite) string {
		s.set(criteriaPrefix+"min-validation-time", "1h")
		return s.switchRefused("in mode shadow (want 1h")
	},
	criteriaPrefix + "min-successful-operations": func(s *settingSite) string {
		s.set(criteriaPrefix+"min-successful-operations", "7")
		return s.switchRefused("0 operations compared (want 7)")
	},
	criteriaPrefix + "max-error-rate": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow", criteriaPrefix+"max-error-rate", "0.01")
		s.diverge()
		s.shadowed()
		return s.switchRefused("of the operations failed or differed (want at most 0.01)")
	},
	criteriaPrefix + "no-divergence": func(s *settingSite) string {
		s.set(migrationPrefix+"mode", "shadow")
		s.diverge()
		s.shadowed()
		s.set(migrationPrefix+"mode", "blue-green")
		why := s.switchRefused("1 divergences that nobody has explained")
		s.set(criteriaPrefix+"no-divergence", "false")
		s.switchAllowed()
		return "without it a switch is let through; with it: " + why
	},

	enhancedPrefix + "metrics": func(s *settingSite) string {
		s.set(enhancedPrefix+"metrics", "false")
		w := httptest.NewRecorder()
		s.eventually("the figures are turned off", func() bool {
			w = httptest.NewRecorder()
			s.run.migration.api().ServeHTTP(w, httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, "/api/enhanced-locks/compatibility/metrics", nil))
			return w.Code != http.StatusOK
		})
		before := len(s.run.migration.recorder.Totals(lockcluster.SystemLegacy))
		s.acquire("default")
		return s.expect(len(s.run.migration.recorder.Totals(lockcluster.SystemLegacy)) == before && strings.Contains(w.Body.String(), "feature disabled: enhanced-metrics"),
			"nothing is counted; %d %s", w.Code, strings.TrimSpace(w.Body.String()))
	},
	featurePrefix + bridge.FeatureDebug: func(s *settingSite) string {
		before := s.get("/debug/pprof/heap?debug=1") + s.get("/debug/goroutines")
		s.set(featurePrefix+bridge.FeatureDebug, "true")
		heap, goroutines := s.get("/debug/pprof/heap?debug=1"), s.get("/debug/goroutines")
		s.set(featurePrefix+bridge.FeatureDebug, "false")
		return s.expect(before == "404404" && heap == "200" && goroutines == "200" && s.get("/debug/goroutines") == "404",
			"status %s before, %s and %s while it is on", before, heap, goroutines)
	},
	lockcluster.FeaturePriorities.Setting(): func(s *settingSite) string {
		return s.feature(lockcluster.FeaturePriorities, lockcluster.StatusWaiting, func(req lockcluster.Acquire) lockcluster.Request { return s.wait(req, "other") })
	},
	lockcluster.FeatureAsync.Setting(): func(s *settingSite) string {
		s.set(lockcluster.FeaturePriorities.Setting(), "true")
		return s.feature(lockcluster.FeatureAsync, lockcluster.StatusWaiting, func(req lockcluster.Acquire) lockcluster.Request {
			wait := s.wait(req, "other")
			wait.Async = true
			return wait
		})
	},
	lockcluster.FeatureBatches.Setting(): func(s *settingSite) string {
		return s.feature(lockcluster.FeatureBatches, lockcluster.StatusGranted, func(req lockcluster.Acquire) lockcluster.Request {
			second := req
			second.Key.Project = "second"
			return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{req, second}}
		})
	},
	lockcluster.FeatureTimeouts.Setting(): func(s *settingSite) string {
		return s.feature(lockcluster.FeatureTimeouts, lockcluster.StatusRenewed, func(req lockcluster.Acquire) lockcluster.Request {
			return lockcluster.Extend{Namespace: req.Key.Namespace, Text: req.Key.Text()}
		})
	},
	lockcluster.FeatureEvents.Setting(): func(s *settingSite) string {
		s.lease("one")
		before := s.events()
		s.set(lockcluster.FeatureEvents.Setting(), "true")
		s.lease("two")
		return s.expect(before == 0 && s.events() == 1, "%d events before, %d with it", before, s.events())
	},
	lockcluster.FeatureDeadlocks.Setting(): func(s *settingSite) string {
		s.set(lockcluster.FeaturePriorities.Setting(), "true")
		without := s.deadlock()
		s.set(lockcluster.FeatureDeadlocks.Setting(), "true")
		with := s.deadlock()
		return s.expect(without.Status == lockcluster.StatusWaiting && with.Status == lockcluster.StatusDeadlock, "without: %s, with: %s, %s", without.Status, with.Status, with.Text)
	},
	lockcluster.DeadlockPolicySetting: func(s *settingSite) string {
		s.set(lockcluster.FeaturePriorities.Setting(), "true", lockcluster.FeatureDeadlocks.Setting(), "true")
		newest := s.deadlock()
		s.set(lockcluster.DeadlockPolicySetting, "oldest")
		oldest := s.deadlock()
		return s.expect(newest.Status == lockcluster.StatusDeadlock && oldest.Status != lockcluster.StatusDeadlock, "the newest request: %s; with policy oldest: %s", newest.Status, oldest.Status)
	},
	featurePrefix + "health-checks": func(s *settingSite) string {
		s.redis.Pause(s.t)
		defer s.redis.Resume(s.t)
		s.eventually("the node reports the legacy system", func() bool { return s.run.migration.legacy.last(s.t.Context()) != nil })
		s.set(featurePrefix+"health-checks", "false")
		s.eventually("the node no longer reports it", func() bool { return s.run.migration.legacy.last(s.t.Context()) == nil })
		return "a legacy system that does not answer is no longer reported"
	},
}

// Each setting either changes what a node does, or is refused with the reason why it
// cannot.
func TestEverySettingHasAnEffect(t *testing.T) {
	testutil.Long(t)
	known := map[string]bool{}
	for _, setting := range bridge.Settings() {
		known[setting.Name] = true
		t.Run(setting.Name, func(t *testing.T) {
			effect := effects[setting.Name]
			switch {
			case setting.NodeOnly:
				for _, choice := range []string{"raft", "boltdb", "redis"} {
					t.Log(backendEffect(t, choice))
				}
			case setting.NoEffect != "" || !setting.Available():
				other := map[string]string{"true": "false", "false": "true"}[setting.Default]
				_, err := bridge.Changes(bridge.Site{Nodes: 3}, nil, []bridge.Assignment{{Name: setting.Name, Value: other}})
				if err == nil || !strings.Contains(err.Error(), setting.NoEffect+setting.Missing) {
					t.Fatalf("=%s: got %v, want a refusal with the reason", other, err)
				}
				t.Logf("refused: %v", err)
			case effect == nil:
				t.Fatal("no effect is known: give it one here, or say in the registry why it has none")
			default:
				t.Parallel()
				t.Log(effect(newSettingSite(t)))
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(effects)) {
		if !known[name] {
			t.Errorf("%s is no setting", name)
		}
	}
}

// backendEffect starts a node with a backend and finds the place where that keeps a lock.
func backendEffect(t *testing.T, backend string) string {
	t.Helper()
	yaml := enhancedPrefix + "backend: " + backend
	var redis *redistest.Server
	if backend == "redis" {
		redis = redistest.Start(t)
		yaml += "\n" + enhancedPrefix + "redis-addr: " + redis.Addr
	}
	v, err := bridge.Load([]byte(yaml), "node.yaml", nil)
	if err != nil {
		t.Fatal(err)
	}
	settings := nodeSettings(t)
	settings.Settings = v
	if err := settings.Complete(); err != nil {
		t.Fatal(err)
	}
	s := &settingSite{t: t, run: startRunner(t, settings)}
	s.acquire("default")
	if redis != nil {
		raw := redis.Client()
		defer raw.Close()
		records, err := raw.HLen(t.Context(), "{lockcluster:enhanced}:records").Result()
		return s.expect(err == nil && records > 0, "backend redis keeps its locks at the address: %d records", records)
	}
	place := map[string]string{"raft": "node.json", "boltdb": enhancedFile}[backend]
	files, err := filepath.Glob(filepath.Join(settings.DataDir, place))
	return s.expect(err == nil && len(files) == 1 && (s.run.raft != nil) == (backend == "raft"), "backend %s keeps its locks in %v", backend, files)
}

// settingSite is a running node with a real Redis as its legacy system.
type settingSite struct {
	t     *testing.T
	run   *runner
	redis *redistest.Server
	pulls int
}

func newSettingSite(t *testing.T) *settingSite {
	t.Helper()
	r := redistest.Start(t)
	return startSite(t, r, "redis://"+r.Addr)
}

func startSite(t *testing.T, r *redistest.Server, url string) *settingSite {
	t.Helper()
	s := &settingSite{t: t, redis: r}
	settings := nodeSettings(t)
	settings.LegacyRedis = url
	if err := settings.Complete(); err != nil {
		t.Fatal(err)
	}
	s.run = startRunner(t, settings)
	s.eventually("the legacy system decides", func() bool {
		st, err := s.run.migration.controller.Status(t.Context())
		return err == nil && st.Ready && st.Mode == "legacy"
	})
	return s
}

// nodeSettings are those of a cluster of one node.
func nodeSettings(t *testing.T) config.Server {
	t.Helper()
	addr := func() string { return testutil.FreeAddr(t) }
	raft := addr()
	return config.Server{
		NodeID: "n1", DataDir: t.TempDir(), RaftAddr: raft, GRPCAddr: addr(), HTTPAddr: addr(), RESPAddr: addr(),
		InitialCluster: "n1=" + raft, LogStore: "wal", SendEarly: true, ElectionTimeout: time.Second, LogFormat: "text", LogLevel: "info",
	}
}

func startRunner(t *testing.T, settings config.Server) *runner {
	t.Helper()
	r := &runner{settings: settings, logger: slog.New(slog.NewTextHandler(io.Discard, nil)), registry: newRegistry()}
	t.Cleanup(func() { _ = r.stop() })
	if err := r.start(); err != nil {
		t.Fatal(err)
	}
	return r
}

// get returns the status of a page of the node's HTTP server.
func (s *settingSite) get(path string) string {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+s.run.server.HTTPAddr()+path, nil)
	if err != nil {
		s.t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()
	return fmt.Sprint(resp.StatusCode)
}

func (s *settingSite) eventually(what string, done func() bool) {
	s.t.Helper()
	testutil.WaitFor(s.t, 30*time.Second, func() error {
		if !done() {
			return errors.New(what)
		}
		return nil
	})
}

func (s *settingSite) expect(ok bool, format string, args ...any) string {
	s.t.Helper()
	text := fmt.Sprintf(format, args...)
	if !ok {
		s.t.Fatalf("no effect: %s", text)
	}
	return text
}

func (s *settingSite) try(assignments ...string) error {
	req := controller.SettingsRequest{}
	for i := 0; i < len(assignments); i += 2 {
		req.Assignments = append(req.Assignments, bridge.Assignment{Name: assignments[i], Value: assignments[i+1]})
	}
	_, err := s.run.migration.controller.SetSettings(s.t.Context(), req)
	return err
}

// set changes settings, given as names and values, and waits until the node goes by them.
func (s *settingSite) set(assignments ...string) {
	s.t.Helper()
	if err := s.try(assignments...); err != nil {
		s.t.Fatal(err)
	}
	settings, err := s.run.migration.controller.Settings(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	want := fmt.Sprintf("%+v", bridge.Decode(settings))
	s.eventually("the node goes by the settings", func() bool { return fmt.Sprintf("%+v", *s.run.migration.options.Load()) == want })
}

func (s *settingSite) refused(name, value, want string) string {
	s.t.Helper()
	err := s.try(name, value)
	return s.expect(err != nil && strings.Contains(err.Error(), want), "%s=%s is refused: %v", name, value, err)
}

func (s *settingSite) next(workspace string) lockcluster.Acquire {
	s.pulls++
	repo := fmt.Sprintf("org/app%d", s.pulls)
	return lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: repo, Path: ".", Workspace: workspace},
		Owner: lockcluster.Owner{Repo: repo, Pull: s.pulls}, User: "u",
	}
}

func (s *settingSite) acquire(workspace string) lockcluster.Acquire {
	s.t.Helper()
	req := s.next(workspace)
	if res, err := s.run.locks().Do(s.t.Context(), lockcluster.RequestID{}, req); err != nil || res.Status != lockcluster.StatusGranted {
		s.t.Fatalf("acquire: %s %s %v", res.Status, res.Text, err)
	}
	return req
}

// lease takes a lock for owner, in a namespace that the legacy system does not cover.
func (s *settingSite) lease(owner string) lockcluster.Acquire {
	s.t.Helper()
	req := s.next("default")
	req.Key.Namespace, req.Owner, req.TTL = "db1", lockcluster.Owner{ID: owner}, time.Hour
	if res := s.do(req); res.Status != lockcluster.StatusGranted {
		s.t.Fatalf("acquire: %s %s", res.Status, res.Text)
	}
	return req
}

func (s *settingSite) do(req lockcluster.Request) lockcluster.Result {
	s.t.Helper()
	res, err := s.run.locks().Do(s.t.Context(), lockcluster.RequestID{}, req)
	if err != nil {
		s.t.Fatal(err)
	}
	return res
}

// wait returns a request that waits for the lock of req.
func (s *settingSite) wait(req lockcluster.Acquire, owner string) lockcluster.AcquireBatch {
	req.Owner = lockcluster.Owner{ID: owner}
	return lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{req}, Wait: true, Timeout: time.Hour}
}

// feature shows that a request about a lock that is held is refused without a feature, and
// answered with want when that is on.
func (s *settingSite) feature(f lockcluster.Feature, want lockcluster.Status, request func(lockcluster.Acquire) lockcluster.Request) string {
	s.t.Helper()
	req := request(s.lease("holder"))
	off := s.do(req)
	s.set(f.Setting(), "true")
	on := s.do(req)
	return s.expect(off.Status == lockcluster.StatusRefused && strings.Contains(off.Text, "feature disabled: "+string(f)) && on.Status == want,
		"off: %s; on: %s", off.Text, on.Status)
}

// deadlock has two owners wait for each other, and returns the answer to the second.
func (s *settingSite) deadlock() lockcluster.Result {
	s.t.Helper()
	a, b := s.lease("a"), s.lease("b")
	s.do(s.wait(a, "b"))
	defer func() {
		for _, req := range []lockcluster.Acquire{a, b, a, b} {
			s.do(lockcluster.Release{Namespace: "db1", Text: req.Key.Text()})
		}
	}()
	return s.do(s.wait(b, "a"))
}

// events counts the events that are kept.
func (s *settingSite) events() (n int) {
	s.run.node.StaleRead(func(r state.Reader, _ uint64) {
		if err := state.Events(r, state.CompactedIndex(r), func(lockcluster.Event) bool { n++; return true }); err != nil {
			s.t.Error(err)
		}
	})
	return n
}

// undecided takes a lock while the legacy system does not answer.
func (s *settingSite) undecided(want string) string {
	s.t.Helper()
	s.redis.Pause(s.t)
	defer s.redis.Resume(s.t)
	ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer cancel()
	_, err := s.run.locks().Do(ctx, lockcluster.RequestID{}, s.next("default"))
	return s.expect(err != nil && ctx.Err() == nil && strings.Contains(err.Error(), want), "%v", err)
}

func (s *settingSite) mode(want lockcluster.Mode) string {
	s.t.Helper()
	m := s.run.migration.controller.Migration()
	return s.expect(m.Mode == want, "the mode is %s", m.Mode)
}

// decidedBy takes a lock and finds out which system has granted it.
func (s *settingSite) decidedBy(want lockcluster.System, workspace string) string {
	s.t.Helper()
	count := func() uint64 { return s.run.migration.recorder.Totals(want)["acquire"].Count }
	before := count()
	s.acquire(workspace)
	return s.expect(count() == before+1, "a lock of workspace %s is decided by the %s system", workspace, want)
}

// shadowed waits until the enhanced system has repeated everything.
func (s *settingSite) shadowed() (st controller.Status) {
	s.t.Helper()
	s.eventually("the enhanced system has caught up", func() bool {
		var err error
		st, err = s.run.migration.controller.Status(s.t.Context())
		return err == nil && st.Shadow.Compared+st.Shadow.Skipped == st.Shadow.Operations
	})
	return st
}

// diverge has the two systems answer a release differently: somebody has deleted the
// lock from the legacy Redis.
func (s *settingSite) diverge() {
	s.t.Helper()
	req := s.acquire("default")
	s.shadowed()
	raw := s.redis.Client()
	defer raw.Close()
	if n, err := raw.Del(s.t.Context(), "pr/"+req.Key.Text()).Result(); n != 1 || err != nil {
		s.t.Fatalf("delete the lock behind the cluster's back: %d, %v", n, err)
	}
	if _, err := s.run.locks().Do(s.t.Context(), lockcluster.RequestID{}, lockcluster.Release{Namespace: req.Key.Namespace, Text: req.Key.Text(), Guard: lockcluster.Guard{Owner: &req.Owner}}); err != nil {
		s.t.Fatal(err)
	}
}

// fail has operations of the enhanced system fail until the leader's figures show it.
func (s *settingSite) fail() {
	s.t.Helper()
	s.eventually("the figures have arrived", func() bool {
		for range 20 {
			s.run.migration.recorder.Observe(lockcluster.SystemEnhanced, "acquire", time.Millisecond, true)
		}
		return s.run.migration.monitor.Window(lockcluster.SystemEnhanced, time.Minute).Errors >= 60
	})
}

// unfit waits for what the figures say about the enhanced system under a setting.
func (s *settingSite) unfit(want, name, value string) (why string) {
	s.t.Helper()
	s.set(name, value)
	s.eventually("the policy follows", func() bool {
		why = s.run.migration.rollback.Unfit()
		return (why == "") == (want == "") && strings.Contains(why, want)
	})
	if why == "" {
		return "nothing speaks against the enhanced system"
	}
	return why
}

// policy waits until the automatic rollback goes by a setting. What each field of its
// policy does is proved in package health.
func (s *settingSite) policy(name, value, want string) string {
	s.t.Helper()
	s.set(migrationPrefix+name, value)
	var p fmt.Stringer
	s.eventually("the policy follows", func() bool {
		policy := s.run.migration.rollback.Status().Policy
		p = map[string]time.Duration{"rollback-window": policy.Window, "rollback-check-interval": policy.CheckInterval, "rollback-cooldown": policy.Cooldown}[name]
		return p.String() == want
	})
	return "the automatic rollback goes by " + p.String()
}

func (s *settingSite) dryRun() error {
	_, err := s.run.migration.controller.Switch(s.t.Context(), lockcluster.SwitchRequest{To: "enhanced", DryRun: true})
	return err
}

func (s *settingSite) switchRefused(want string) string {
	s.t.Helper()
	err := s.dryRun()
	return s.expect(err != nil && strings.Contains(err.Error(), want), "a switch is refused: %v", err)
}

func (s *settingSite) switchAllowed() {
	s.t.Helper()
	if err := s.dryRun(); err != nil {
		s.t.Fatal(err)
	}
}

// The settings of the automatic rollback allow only what it can use. Its figures reach back [health.HorizonMax].
func TestRollbackUsesWhatSettingsAllow(t *testing.T) {
	for name, values := range map[string]struct{ good, bad []string }{
		"rollback-check-interval": {[]string{"100ms", "10m"}, []string{"99ms", "11m", "0s"}},
		"rollback-window":         {[]string{"4s", health.HorizonMax.String()}, []string{"3s", (health.HorizonMax + 1).String(), "0s"}},
		"rollback-p95-ratio":      {[]string{"0", "1", "1000"}, []string{"0.5", "1001"}},
		"rollback-threshold":      {[]string{"0.000001", "1"}, []string{"0", "1.1"}},
		"rollback-min-samples":    {[]string{"1", "1000000"}, []string{"0"}},
		"rollback-cooldown":       {[]string{"0s", "1000h"}, []string{"-1s"}},
	} {
		for _, value := range values.good {
			if _, err := bridge.NormalizeAll([]bridge.Assignment{{Name: migrationPrefix + name, Value: value}}); err != nil {
				t.Errorf("%s=%s: %v", name, value, err)
			}
		}
		for _, value := range values.bad {
			if _, err := bridge.NormalizeAll([]bridge.Assignment{{Name: migrationPrefix + name, Value: value}}); err == nil {
				t.Errorf("%s=%s is allowed", name, value)
			}
		}
	}
}
