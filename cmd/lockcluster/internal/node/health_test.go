package node

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cmd/lockcluster/internal/config"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func httpBody(t *testing.T, r *runner, path string) (code int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+r.server.HTTPAddr()+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(b)
}

// wantHealth waits until /readyz, the Redis role, the page and the status agree. An empty problem means healthy.
func wantHealth(t *testing.T, r *runner, ready bool, problem string) {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: r.settings.RESPAddr})
	defer client.Close()
	testutil.WaitFor(t, 20*time.Second, func() error {
		code, readyz := httpBody(t, r, "/readyz")
		info, err := client.Info(t.Context(), "replication").Result()
		if err != nil || (code == http.StatusOK) != ready || strings.Contains(info, "role:master") != ready {
			return fmt.Errorf("want ready %t: /readyz %d %q, INFO %q, %w", ready, code, readyz, info, err)
		}
		status, err := membership{r}.Status(t.Context(), false)
		if err != nil {
			return err
		}
		_, page := httpBody(t, r, "/")
		if strings.Contains(page, "<strong>Healthy</strong>") != (problem == "") || (readyz == "ok\n") != (problem == "") {
			return fmt.Errorf("want problem %q: /readyz %q, page %s", problem, readyz, page)
		}
		if status.Leader == "" {
			status.Notes = append(status.Notes, "no leader") // a field, not a note
		}
		for where, text := range map[string]string{"/readyz": readyz, "page": page, "status": strings.Join(status.Notes, "\n")} {
			if !strings.Contains(text, problem) {
				return fmt.Errorf("%s lacks %q: %s", where, problem, text)
			}
		}
		return nil
	})
}

func startConfigured(t *testing.T, yaml string) *settingSite {
	t.Helper()
	settings := nodeSettings(t)
	var err error
	if settings.Settings, err = bridge.Load([]byte(yaml), "node.yaml", nil); err != nil {
		t.Fatal(err)
	}
	if err := settings.Complete(); err != nil {
		t.Fatal(err)
	}
	return &settingSite{t: t, run: startRunner(t, settings)}
}

// A node that refuses every lock for want of a store is not ready.
func TestHealthWithoutStore(t *testing.T) {
	testutil.Long(t)
	wantHealth(t, startConfigured(t, migrationPrefix+"mode: shadow").run, false, "mode shadow needs a legacy store")

	s := startConfigured(t, enhancedPrefix+"enabled: false")
	testutil.WaitFor(t, 20*time.Second, func() bool { return !s.run.migration.controller.Needed() })
	wantHealth(t, s.run, false, "enhanced locking is turned off")
	s.set(enhancedPrefix+"enabled", "true")
	wantHealth(t, s.run, true, "")
}

// An automatic rollback is a warning until the next switch, and so is a legacy store that a rollback could not reach.
func TestHealthAfterAutomaticRollback(t *testing.T) {
	testutil.Long(t)
	s := newSettingSite(t)
	wantHealth(t, s.run, true, "")
	effects[migrationPrefix+"automatic-rollback"](s)
	wantHealth(t, s.run, true, "rolled back to the legacy system automatically")
	s.set(migrationPrefix+"automatic-rollback", "false")
	if _, err := s.run.migration.controller.Switch(t.Context(), lockcluster.SwitchRequest{To: "enhanced", Force: true}); err != nil {
		t.Fatal(err)
	}
	wantHealth(t, s.run, true, "")
	s.redis.Kill()
	wantHealth(t, s.run, true, "there is no way back")
}

// A Redis that comes back empty is a warning, also once locks are granted again.
func TestHealthAfterRedisLostLocks(t *testing.T) {
	testutil.Long(t)
	store := redistest.Start(t)
	s := startConfigured(t, enhancedPrefix+"enabled: true\n"+enhancedPrefix+"backend: redis\n"+enhancedPrefix+"redis-addr: "+store.Addr)
	s.acquire("default")
	wantHealth(t, s.run, true, "")
	raw := store.Client()
	defer raw.Close()
	if err := raw.FlushAll(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	s.acquire("default")
	wantHealth(t, s.run, true, "Redis lost acknowledged writes")
}

// startThree starts a cluster of three nodes and waits until all are healthy.
func startThree(t *testing.T) (nodes []*runner) {
	t.Helper()
	var members []string
	all := []config.Server{nodeSettings(t), nodeSettings(t), nodeSettings(t)}
	for i := range all {
		all[i].NodeID = fmt.Sprint("n", i+1)
		members = append(members, all[i].NodeID+"="+all[i].RaftAddr)
	}
	for _, settings := range all {
		settings.InitialCluster = strings.Join(members, ",")
		if err := settings.Complete(); err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, startRunner(t, settings))
	}
	for _, r := range nodes {
		wantHealth(t, r, true, "")
	}
	return nodes
}

// A node without a quorum fails the Redis role check.
func TestHealthWithoutQuorum(t *testing.T) {
	testutil.Long(t)
	nodes := startThree(t)
	for _, r := range nodes[1:] {
		if err := r.node.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	wantHealth(t, nodes[0], false, "no leader")
}

// A lock that a DEL has left is reported on the page of every node, until it is released.
func TestKeptLockIsShown(t *testing.T) {
	testutil.Long(t)
	nodes := startThree(t)
	client := redis.NewClient(&redis.Options{Addr: nodes[0].settings.RESPAddr})
	defer client.Close()
	s := &settingSite{t: t, run: nodes[0]}
	lock := s.next("default")
	key := "pr/" + lock.Key.Text()
	testutil.WaitFor(t, 20*time.Second, func() error { // a lock is in doubt only while it is young
		s.do(lock)
		if err := client.Del(t.Context(), key).Err(); err == nil || !strings.HasPrefix(err.Error(), "UNKNOWN") {
			return fmt.Errorf("DEL without a GET: %w", err)
		}
		return nil
	})
	nodes[0].forgetReleased(t.Context())
	wantHealth(t, nodes[0], true, "unlock may have left its lock")
	for _, r := range nodes {
		testutil.WaitFor(t, 20*time.Second, func() error {
			_, page := httpBody(t, r, "/")
			for _, want := range []string{"Node n1: an unlock may have left", "Still held after an unlock", "<strong>" + lock.Key.Text() + "</strong>"} {
				if !strings.Contains(page, want) {
					return fmt.Errorf("the page of %s lacks %q: %s", r.settings.NodeID, want, page)
				}
			}
			return nil
		})
	}
	if _, metrics := httpBody(t, nodes[0], "/metrics"); !strings.Contains(metrics, "\nlockcluster_locks_left_after_unlock 1\n") {
		t.Error("lockcluster_locks_left_after_unlock is not 1")
	}
	s.do(lockcluster.Release{Namespace: lock.Key.Namespace, Text: lock.Key.Text()})
	lock.Owner.Pull++
	s.do(lock) // the next holder's grant is not in doubt
	for _, r := range nodes {
		wantHealth(t, r, true, "")
	}
}
