package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// The kinds of legacy system.
const (
	kindBolt  = "boltdb"
	kindRedis = "redis"
)

// legacyHost is the node that has the BoltDB file.
const legacyHost = "n1"

// legacyCluster is a cluster of three nodes with a legacy system attached.
type legacyCluster struct {
	*Nodes
	kind   string
	file   string         // of kindBolt
	redis  *redisProcess  // of kindRedis
	client *client.Client // asks any node
	net    *network       // where the nodes run; nil: on the loopback

	proxies map[string]*holdingProxy // by node id, between it and the Redis; nil: there are none
}

// startLegacyCluster starts one in mode legacy. tags are build tags of the node, empty
// for those that users have.
func startLegacyCluster(t *testing.T, kind, tags string, env ...string) *legacyCluster {
	t.Helper()
	r := &legacyCluster{kind: kind}
	r.start(t, tags, env...)
	return r
}

func (r *legacyCluster) start(t *testing.T, tags string, env ...string) {
	t.Helper()
	s := Setup{Nodes: 3, Env: env, Place: r.net.place()}
	if tags != "" {
		s.Build = "-tags=" + tags
	}
	if r.kind == kindBolt {
		r.file = filepath.Join(t.TempDir(), "atlantis.db")
		if _, err := migration.WriteBolt(t.Context(), nil, migration.ExportOptions{File: r.file}); err != nil { // without locks
			t.Fatal(err)
		}
		s.Args = func(id string) []string {
			if id != legacyHost {
				return nil
			}
			return []string{"--legacy-boltdb", r.file}
		}
	} else {
		r.redis = startRedis(t, r.net.legacyHost())
		s.Args = func(id string) []string {
			addr := r.redis.addr
			if r.proxies != nil {
				r.proxies[id] = startProxy(t, addr)
				addr = r.proxies[id].addr
			}
			return []string{"--legacy-redis", "redis://" + addr + "/0"}
		}
	}
	r.Nodes = s.Start(t)
	r.client = r.dial(t, r.GRPC()...)
	testutil.WaitFor(t, time.Minute, func() error {
		s, err := r.migration(t.Context())
		if err == nil && (s.Mode != "legacy" || !s.Ready || !s.Legacy.Reachable) {
			err = fmt.Errorf("mode %s, ready %v, legacy system %+v", s.Mode, s.Ready, s.Legacy)
		}
		return err
	})
}

func (r *legacyCluster) dial(t testing.TB, endpoints ...string) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// migrationStatus is the part of `migration status` that tests need.
type migrationStatus struct {
	Mode       string
	Active     string `json:"active_system"`
	Epoch      uint64
	GateClosed bool `json:"gate_closed"`
	Reason     string
	Leader     string
	Ready      bool
	Legacy     struct {
		Reachable bool
		Problem   string
		systemStatus
	}
	Enhanced     systemStatus
	MirrorBehind int `json:"mirror_behind"`
	ShadowQueue  int `json:"shadow_queue"`
	Shadow       struct {
		Operations, Compared, Skipped, Outages, Total, Unexplained uint64
	}
	Mismatches []struct {
		Operation, Key, Difference string
		Legacy, Enhanced           struct{ Status string }
	}
	Switches []struct {
		From, To, Reason, Error string
		GateClosedMS            float64 `json:"gate_closed_ms"`
		Carried                 int
	}
}

type systemStatus struct {
	Locks        int
	CommandLocks int `json:"command_locks"`
	Documents    int
	Digest       string
}

// migration asks for the status of the migration.
func (r *legacyCluster) migration(ctx context.Context) (s migrationStatus, err error) {
	return migrationAt(ctx, r.client)
}

func migrationAt(ctx context.Context, c *client.Client) (s migrationStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	b, err := c.MigrationStatus(ctx)
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal(b, &s)
}

// mustMigration is migration for a cluster that must answer.
func (r *legacyCluster) mustMigration(t testing.TB) migrationStatus {
	t.Helper()
	s, err := r.migration(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// switchTo switches to a system with the command line.
func (r *legacyCluster) switchTo(t testing.TB, to string) lockcluster.SwitchResult {
	t.Helper()
	out, err := r.Run(t.Context(), "cluster", "switch", to, "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var res lockcluster.SwitchResult
	if err := json.Unmarshal(out, &res); err != nil {
		t.Fatal(err)
	}
	return res
}

// mode changes the mode with the command line.
func (r *legacyCluster) mode(t testing.TB, args ...string) lockcluster.ModeResult {
	t.Helper()
	var out []byte
	testutil.WaitFor(t, time.Minute, func() (err error) { // the leader may be lost meanwhile
		out, err = r.Run(t.Context(), append([]string{"cluster", "mode", "-o", "json"}, args...)...)
		if err != nil && !strings.Contains(err.Error(), "may or may not have happened") {
			t.Fatal(err)
		}
		return err
	})
	var res lockcluster.ModeResult
	if err := json.Unmarshal(out, &res); err != nil {
		t.Fatal(err)
	}
	return res
}

// leadBy has another node lead than the given one, and returns it.
func (r *legacyCluster) leadBy(t testing.TB, not string) (leader *Node) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		if leader = r.Leader(t); leader.ID != not {
			return nil
		}
		_, err := r.Run(t.Context(), "cluster", "transfer-leader") // to whom has caught up
		return fmt.Errorf("%s leads: %w", not, err)
	})
	return leader
}

// redisProcess is a redis-server that keeps what it has acknowledged.
type redisProcess struct {
	addr, dir string
	cmd       *exec.Cmd
	end       chan struct{}
}

// startRedis starts a redis-server at an address of this machine. It is stopped
// when the test ends.
func startRedis(t testing.TB, host string) *redisProcess {
	t.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil {
		fmt.Fprintln(os.Stderr, "NOT RUN: redis-server is not installed; `make test` installs it (apt-get install redis-server)")
		t.Skip("redis-server is not installed")
	}
	p := &redisProcess{addr: net.JoinHostPort(host, strconv.Itoa(testutil.FreePort(t))), dir: t.TempDir()}
	t.Cleanup(p.kill)
	p.start(t)
	return p
}

func (p *redisProcess) start(t testing.TB) {
	t.Helper()
	host, port, _ := strings.Cut(p.addr, ":")
	p.cmd = exec.Command("redis-server", "--port", port, "--bind", host, "--protected-mode", "no", "--save", "", "--appendonly", "yes",
		"--appendfsync", "always", "--dir", p.dir)
	p.cmd.SysProcAttr = testutil.DieWithParent()
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	end, cmd := make(chan struct{}), p.cmd
	go func() {
		_ = cmd.Wait()
		close(end)
	}()
	p.end = end
	c := redis.NewClient(&redis.Options{Addr: p.addr, DisableIdentity: true})
	defer c.Close()
	testutil.WaitFor(t, 30*time.Second, func() error { return c.Ping(t.Context()).Err() })
}

func (p *redisProcess) kill() {
	if p.cmd != nil {
		_ = p.cmd.Process.Kill()
		<-p.end
	}
}
