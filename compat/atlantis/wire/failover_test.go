package wire

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/runatlantis/atlantis/server/core/redis"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// nodesName is the DNS name that has the addresses of all nodes.
const nodesName = "locks.example.com"

// machines are three nodes with a cluster key. Each has an address of its own, and all use the same ports, like
// nodes on three machines.
type machines struct {
	bin, dir  string
	hosts     []string
	port      int // of the Redis servers
	processes []*exec.Cmd
}

func startMachines(t *testing.T) *machines {
	t.Helper()
	m := &machines{bin: buildBinary(t), dir: t.TempDir(), port: freeBasePort(t), processes: make([]*exec.Cmd, 3)}
	network := fmt.Sprintf("127.%d.%d.", 1+rand.IntN(250), rand.IntN(250))
	for i := range m.processes {
		m.hosts = append(m.hosts, network+strconv.Itoa(i+1))
	}
	t.Setenv("LOCKCLUSTER_CLUSTER_KEY_FILE", filepath.Join(m.dir, "cluster.key"))
	t.Setenv("LOCKCLUSTER_ENDPOINTS", strings.Join(m.servers(1), ","))
	m.command(t, "keygen", filepath.Join(m.dir, "cluster.key"))
	for i := range m.processes {
		m.start(t, i)
	}
	t.Cleanup(func() {
		for _, p := range m.processes {
			_ = p.Process.Kill()
			_ = p.Wait()
		}
	})
	for i := range m.processes {
		m.waitReady(t, i)
	}
	return m
}

// servers returns the addresses of all nodes at a port above that of the Redis servers.
func (m *machines) servers(above int) (list []string) {
	for _, host := range m.hosts {
		list = append(list, fmt.Sprintf("%s:%d", host, m.port+above))
	}
	return list
}

// command runs the lockcluster command and returns what it prints.
func (m *machines) command(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), m.bin, args...).Output()
	if err != nil {
		t.Fatalf("lockcluster %s: %v", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out))
}

// start starts a node with the flags of the README.
func (m *machines) start(t *testing.T, i int) {
	t.Helper()
	var initial []string
	for j, addr := range m.servers(3) {
		initial = append(initial, fmt.Sprintf("n%d=%s", j+1, addr))
	}
	id := fmt.Sprintf("n%d", i+1)
	cmd := exec.Command(m.bin, "server", "--node-id", id, "--data-dir", filepath.Join(m.dir, id),
		"--cluster-key-file", filepath.Join(m.dir, "cluster.key"), "--tls-names", nodesName, "--initial-cluster", strings.Join(initial, ","),
		"--resp-addr", m.servers(0)[i], "--grpc-addr", m.servers(1)[i], "--http-addr", m.servers(2)[i], "--raft-addr", m.servers(3)[i])
	cmd.Env = testutil.Environ()
	log, err := os.OpenFile(filepath.Join(m.dir, id+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	m.processes[i] = cmd
}

func (m *machines) waitReady(t *testing.T, i int) {
	t.Helper()
	client := http.Client{Timeout: time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // it only asks whether the node is there
	}}
	testutil.WaitFor(t, time.Minute, func() error {
		resp, err := client.Get("https://" + m.servers(2)[i] + "/readyz")
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("node %d is not ready: %s", i+1, resp.Status)
		}
		return nil
	})
}

// user takes and releases locks all the time through one Atlantis, while another Atlantis tries to take each of them too.
type user struct {
	t            *testing.T
	first, rival *worker
	stop         atomic.Bool
	mu           sync.Mutex
	kept         map[string]int // locks that were not released
	done         []int          // locks that each goroutine has taken since the last event
	longest      time.Duration  // that one lock could not be taken or released since then
	lastErr      string         // why
	again        int            // locks that had to be released again since then
}

// try repeats a request until it succeeds.
func (u *user) try(o order, f func(report) bool) (rep report) {
	began, why := time.Now(), ""
	for rep = u.first.call(o); !f(rep); rep = u.first.call(o) {
		if why = rep.Err; time.Since(began) > 3*time.Minute {
			u.t.Errorf("%s %s: %s", o.Op, o.Path, why)
			u.stop.Store(true)
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if d := time.Since(began); d > u.longest {
		u.longest, u.lastErr = d, why
	}
	return rep
}

func answered(rep report) bool { return rep.Err == "" }

// run takes lock after lock, and releases nine of ten.
func (u *user) run(g int) {
	for pull := 1; !u.stop.Load(); pull++ {
		o := order{Op: "trylock", Repo: "acme/infra", Path: fmt.Sprintf("g%d/p%d", g, pull), Pull: pull}
		// Where the answer to the first attempt was lost, the next one finds the lock.
		if rep := u.try(o, answered); !rep.Acquired && rep.Pull != pull {
			u.t.Errorf("nobody has %s, and pull request %d does not get it: %+v", o.Path, pull, rep)
			return
		}
		other := o
		other.Pull += 1_000_000
		if rep := u.rival.call(other); rep.Acquired || rep.Err == "" && rep.Pull != pull {
			u.t.Errorf("%s of pull request %d was granted twice, or is lost: %+v", o.Path, pull, rep)
		}
		if pull%10 != 0 {
			u.release(o)
		}
		u.mu.Lock()
		u.done[g]++
		if pull%10 == 0 {
			u.kept[o.Path] = pull
		}
		u.mu.Unlock()
	}
}

// release releases a lock until it is free. Atlantis does not look at the answer to its DEL, and reports a lock as
// released that the node has kept, because it could not tell whether that DEL was a repeated one.
func (u *user) release(o order) {
	o.Op = "unlock"
	if rep := u.try(o, answered); rep.Pull != o.Pull {
		u.t.Errorf("%s of pull request %d is lost: %+v", o.Path, o.Pull, rep)
	}
	for u.try(o, answered).Pull != 0 {
		u.mu.Lock()
		u.again++
		u.mu.Unlock()
	}
}

// after waits until each goroutine has taken 50 more locks, and logs for how long one could not.
func (u *user) after(event string, limit time.Duration) {
	u.t.Helper()
	u.mu.Lock()
	clear(u.done)
	u.longest, u.lastErr, u.again = 0, "", 0
	u.mu.Unlock()
	testutil.WaitFor(u.t, 2*limit, func() error {
		u.mu.Lock()
		defer u.mu.Unlock()
		for g, n := range u.done {
			if n < 50 {
				return fmt.Errorf("%s: goroutine %d has taken %d locks since", event, g, n)
			}
		}
		return nil
	})
	u.mu.Lock()
	defer u.mu.Unlock()
	u.t.Logf("%s: a lock could not be taken or released for at most %.1f s; %d were released again; last error: %s", event, u.longest.Seconds(), u.again, u.lastErr)
	if u.longest > limit {
		u.t.Errorf("%s: that is longer than %s", event, limit)
	}
}

// An Atlantis whose --redis-host has the addresses of all nodes goes on with the next node when one dies, and no lock
// is lost or granted twice. With LOCKCLUSTER_CLUSTER_ADDRESSES=1 the same is measured with --redis-cluster-addresses.
func TestNodeDies(t *testing.T) {
	testutil.Long(t)
	m := startMachines(t)
	if err := os.Mkdir(filepath.Join(m.dir, "ca"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(m.dir, "ca", "ca.pem"), []byte(m.command(t, "tls", "ca")), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_DIR", filepath.Join(m.dir, "ca"))
	config := redis.Config{Password: m.command(t, "user", "add", "atlantis", "--role", "client"), TLSEnabled: true}
	byName, byList := config, config
	byName.Hostname, byName.Port = nodesName, m.port
	byList.ClusterAddresses = m.servers(0)

	t.Run("one name, as from /etc/hosts", func(t *testing.T) { m.fail(t, byName, false, 30*time.Second) })
	t.Run("one name, as from most DNS servers", func(t *testing.T) { m.fail(t, byName, true, 30*time.Second) })
	t.Run("cluster addresses", func(t *testing.T) {
		if os.Getenv("LOCKCLUSTER_CLUSTER_ADDRESSES") == "" {
			t.Skip("it takes a minute or two: set LOCKCLUSTER_CLUSTER_ADDRESSES=1")
		}
		m.fail(t, byList, false, 90*time.Second)
	})
}

// fail kills the first node while locks are taken and released. With rotate the DNS server changes the order of the
// addresses, and the first node then hangs too. Without, Atlantis would connect to it again and again: the kernel
// accepts connections for a process that hangs.
func (m *machines) fail(t *testing.T, config redis.Config, rotate bool, limit time.Duration) {
	t.Setenv(dnsEnv, startDNS(t, nodesName, m.hosts, rotate))
	const goroutines = 8
	u := &user{t: t, first: startWorker(t, config), rival: startWorker(t, config), kept: map[string]int{}, done: make([]int, goroutines)}
	var running sync.WaitGroup
	defer running.Wait()
	defer u.stop.Store(true)
	for g := range goroutines {
		running.Go(func() { u.run(g) })
	}
	u.after("all nodes run", limit)

	m.command(t, "cluster", "transfer-leader", "n1")
	if err := m.processes[0].Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = m.processes[0].Wait()
	u.after("kill -9 of the leader", limit)
	m.start(t, 0)
	m.waitReady(t, 0)
	u.after("it is back", limit)

	if rotate {
		m.command(t, "cluster", "transfer-leader", "n1")
		if err := m.processes[0].Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		defer m.processes[0].Process.Signal(syscall.SIGCONT)
		u.after("the leader hangs", limit)
		if err := m.processes[0].Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		m.waitReady(t, 0)
	}

	u.stop.Store(true)
	running.Wait()
	listed := u.rival.call(order{Op: "list"})
	if listed.Err != "" || len(listed.Pulls) != len(u.kept) {
		t.Errorf("%d locks are there, want %d: %s", len(listed.Pulls), len(u.kept), listed.Err)
	}
	for path, pull := range u.kept {
		if rep := u.rival.call(order{Op: "get", Repo: "acme/infra", Path: path}); rep.Pull != pull {
			t.Errorf("%s of pull request %d: %+v", path, pull, rep)
		}
	}
	t.Logf("%d acknowledged locks are all there", len(u.kept))
	for path := range u.kept {
		u.rival.call(order{Op: "unlock", Repo: "acme/infra", Path: path})
	}
}
