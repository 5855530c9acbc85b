package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// embeddedArguments are those of a node without a cluster.
func embeddedArguments(t *testing.T, dir, backend string) []string {
	t.Helper()
	return []string{
		"server", "--node-id", "n1", "--data-dir", dir, "--enhanced-locking-backend", backend,
		"--grpc-addr", testutil.FreeAddr(t), "--http-addr", testutil.FreeAddr(t), "--resp-addr", testutil.FreeAddr(t),
	}
}

// A node with backend boltdb serves alone, keeps its locks over a stop, and refuses what needs a
// cluster or a second lock system with what to do instead.
func TestServerOnBoltDB(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "n1")
	arguments := embeddedArguments(t, dir, "boltdb")
	s := startServer(t, arguments...)
	s.waitServing(t)
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc).want(t, 0, "acquired")
	if code := s.stop(t, os.Interrupt); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	s = startServer(t, arguments...)
	s.waitServing(t)
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "2", "--endpoints", s.grpc).want(t, 3, "pull request #1")
	for _, c := range []struct{ command, want string }{
		{"cluster add n2 127.0.0.1:7001", "members and leaders are for backend raft"},
		{"cluster remove n1", "members and leaders are for backend raft"},
		{"cluster transfer-leader", "members and leaders are for backend raft"},
		{"cluster switch legacy", "serves one lock system: use backend raft"},
		{"cluster mode shadow", "serves one lock system: use backend raft"},
	} {
		lockclusterCommand(t, append(strings.Fields(c.command), "--endpoints", s.grpc)...).want(t, 1, c.want)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	lockclusterCommand(t, "cluster", "snapshot", "save", backup, "--endpoints", s.grpc).want(t, 0, "locks")
	lockclusterCommand(t, "locks", "release", key, "--pull", "1", "--endpoints", s.grpc).want(t, 0, "released")
	lockclusterCommand(t, "cluster", "snapshot", "restore", backup, "--yes", "--endpoints", s.grpc).want(t, 0, "restored 1 lock")
	lockclusterCommand(t, "locks", "acquire", key, "--pull", "2", "--endpoints", s.grpc).want(t, 3, "pull request #1")
	s.stop(t, os.Interrupt)

	raft := serverArguments(t, dir)
	lockclusterCommand(t, raft...).want(t, 2, "holds the locks of enhanced-locking.backend boltdb")
	raft[4] = filepath.Join(t.TempDir(), "n1")
	s = startServer(t, raft...)
	s.waitServing(t)
	lockclusterCommand(t, "cluster", "snapshot", "restore", backup, "--yes", "--endpoints", s.grpc).want(t, 0, "restored 1 lock")
	s.stop(t, os.Interrupt)
	lockclusterCommand(t, embeddedArguments(t, raft[4], "boltdb")...).want(t, 2, "holds the locks of a Raft node")
}

// A node with backend boltdb that is killed while clients compete for locks has lost none that it
// has acknowledged when it is back, and has granted none to two of them.
func TestServerOnBoltDBIsKilled(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	arguments := embeddedArguments(t, filepath.Join(t.TempDir(), "n1"), "boltdb")
	const rounds, clients, acknowledgedMin = 8, 8, 100
	holders := newHolders()
	for round := range rounds {
		s := startServer(t, arguments...)
		s.waitServing(t)
		holders.check(t, s.resp)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for c := range clients {
			wg.Go(func() { holders.compete(ctx, s.resp, round, c+1) })
		}
		before := holders.count()
		testutil.WaitFor(t, startTimeout, func() bool { return holders.count() >= before+acknowledgedMin })
		s.stop(t, syscall.SIGKILL)
		cancel()
		wg.Wait()
	}
	s := startServer(t, arguments...)
	s.waitServing(t)
	holders.check(t, s.resp)
	t.Logf("%d locks acknowledged in %d rounds", holders.count(), rounds)
}

// holders notes which pull request was told that it has which lock.
type holders struct {
	mu     sync.Mutex // guards what follows
	pulls  map[string]int
	double []string
}

func newHolders() *holders { return &holders{pulls: map[string]int{}} }

func (h *holders) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.pulls)
}

// compete goes through the locks of a round that all clients want, as fast as it is answered.
func (h *holders) compete(ctx context.Context, addr string, round, pull int) {
	client := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, ReadTimeout: 5 * time.Second})
	defer client.Close()
	for i := 0; ctx.Err() == nil; i++ {
		repo := fmt.Sprintf("org/r%d-%d", round, i)
		value := fmt.Sprintf(`{"Project":{"RepoFullName":%q,"Path":"."},"Pull":{"Num":%d,"BaseRepo":{"FullName":%q,"VCSHost":{"Hostname":"github.com","Type":0}}},`+
			`"User":{"Username":"u"},"Workspace":"default","Time":"2026-01-02T03:04:05Z"}`, repo, pull, repo)
		err := client.Set(ctx, "pr/"+repo+"/./default/", value, 0).Err()
		switch {
		case err == nil:
			h.note(repo, pull)
		case !strings.HasPrefix(err.Error(), "LOCKED "):
			return // the node is gone
		}
	}
}

func (h *holders) note(repo string, pull int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if other := h.pulls[repo]; other != 0 {
		h.double = append(h.double, fmt.Sprintf("%s to #%d and #%d", repo, other, pull))
	}
	h.pulls[repo] = pull
}

// check finds every acknowledged lock with its holder.
func (h *holders) check(t *testing.T, addr string) {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: addr})
	defer client.Close()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, d := range h.double {
		t.Errorf("granted twice: %s", d)
	}
	for repo, pull := range h.pulls {
		value, err := client.Get(t.Context(), "pr/"+repo+"/./default/").Result()
		if err != nil || !strings.Contains(value, fmt.Sprintf(`"Num":%d,`, pull)) {
			t.Errorf("%s was acknowledged to #%d, now it has %.120q, %v", repo, pull, value, err)
		}
	}
	if t.Failed() {
		t.FailNow()
	}
}

// Two processes serve the locks of one Redis, and one after the other is killed while clients of
// both compete: no lock is granted to two of them, and none that was acknowledged is lost.
func TestServersOnRedisAreKilled(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	store := redistest.Start(t)
	var arguments [2][]string
	var servers [2]*serverRun
	for i := range servers {
		arguments[i] = append(embeddedArguments(t, "", "redis"), "--enhanced-locking-redis-addr", store.Addr)
		arguments[i][2] = fmt.Sprintf("n%d", i+1)
		servers[i] = startServer(t, arguments[i]...)
		servers[i].waitServing(t)
	}
	const rounds, clients, acknowledgedMin = 6, 8, 100
	holders := newHolders()
	for round := range rounds {
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for c := range clients {
			wg.Go(func() { holders.compete(ctx, servers[c%2].resp, round, c+1) })
		}
		before := holders.count()
		testutil.WaitFor(t, startTimeout, func() bool { return holders.count() >= before+acknowledgedMin })
		killed := round % 2
		servers[killed].stop(t, syscall.SIGKILL)
		before = holders.count()
		testutil.WaitFor(t, startTimeout, func() bool { return holders.count() >= before+acknowledgedMin }) // the other goes on
		cancel()
		wg.Wait()
		holders.check(t, servers[1-killed].resp)
		servers[killed] = startServer(t, arguments[killed]...)
		servers[killed].waitServing(t)
		holders.check(t, servers[killed].resp)
	}
	t.Logf("%d locks acknowledged in %d rounds", holders.count(), rounds)
}
