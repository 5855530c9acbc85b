package agent_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// patience limits every wait. It is sized for a loaded machine.
const patience = 2 * time.Minute

var buildDir string

var buildCommand = sync.OnceValues(func() (string, error) {
	bin := filepath.Join(buildDir, "lockcluster")
	return bin, testutil.BuildCommand(testutil.Root(), bin)
})

func TestMain(m *testing.M) {
	var err error
	if buildDir, err = os.MkdirTemp("", "agent-test-"); err != nil {
		panic(err)
	}
	code := m.Run()
	e2e.RemoveBinary()
	_ = os.RemoveAll(buildDir)
	os.Exit(code)
}

func command(t testing.TB) string {
	t.Helper()
	bin, err := buildCommand()
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// fleet is a cluster, a fake forge, and stock Atlantis replicas under agents. Each replica is busy: the apply of a
// pull request in [busyRepo] is running on it.
type fleet struct {
	*atlantistest.Rig
	t     testing.TB
	nodes *e2e.Nodes
	busy  *fakeforge.Repo
	// idle starts replicas without that apply.
	idle bool
	// Flags for every agent and every Atlantis that is started afterwards. Later flags win.
	agentFlags, atlantisFlags []string
	// stopDelay is the flag that makes agents stop without waiting for a load balancer; nil: their default.
	stopDelay []string
	// wrap returns a prefix for a replica's command, and the data directory to use under it; nil: none.
	wrap func(name string) (prefix []string, dataDir string)

	mu       sync.Mutex // guards replicas
	replicas map[string]*replica
}

// replica is an agent with its Atlantis.
type replica struct {
	*atlantistest.Process
	addr  string
	apply *atlantistest.Hold // keeps it busy; nil if it was started idle
}

// newFleet starts one node and no replica. The grace period is 3 s.
func newFleet(t testing.TB, opts atlantistest.Options) *fleet {
	t.Helper()
	return fleetOn(t, e2e.Start(t, 1), opts)
}

func fleetOn(t testing.TB, nodes *e2e.Nodes, opts atlantistest.Options) *fleet {
	t.Helper()
	f := &fleet{
		Rig: atlantistest.New(t, opts), t: t, nodes: nodes, replicas: map[string]*replica{}, stopDelay: []string{"--stop-delay=0"},
		agentFlags: []string{"--endpoints=" + strings.Join(nodes.GRPC(), ","), "--grace=3s"},
	}
	var err error
	if f.busy, err = f.Forge.CreateRepo(busyRepo, fakeforge.Files{"atlantis.yaml": busyConfig}); err != nil {
		t.Fatal(err)
	}
	return f
}

// argv returns the command of a replica.
func (f *fleet) argv(name, addr string, agentFlags ...string) []string {
	prefix, dataDir := []string(nil), f.DataDir(name)
	if f.wrap != nil {
		prefix, dataDir = f.wrap(name)
	}
	return slices.Concat(prefix, []string{command(f.t), "agent", "--name=" + name, "--listen=" + addr}, f.stopDelay, f.agentFlags, agentFlags,
		[]string{"--", atlantistest.Binary(f.t), "server"}, f.Flags(dataDir), f.atlantisFlags)
}

// start starts a replica, or restarts one at its address, waits until it is ready, and directs webhooks to it if they go nowhere yet.
func (f *fleet) start(name string, agentFlags ...string) *replica {
	f.t.Helper()
	r := &replica{addr: testutil.FreeAddr(f.t)}
	if before := f.replica(name); before != nil {
		r.addr = before.addr
		before.endApply() // an agent does not start while an orphan uses its directory
	}
	r.Process = f.Start(name, r.addr, f.argv(name, r.addr, agentFlags...), f.Env())
	f.mu.Lock()
	f.replicas[name] = r
	f.mu.Unlock()
	testutil.WaitFor(f.t, patience, func() error {
		if status, body := call(f.t, http.MethodGet, r.URL+"/readyz", nil, ""); status != http.StatusOK {
			return fmt.Errorf("/readyz of %s: %d %s", name, status, body)
		}
		return nil
	})
	if f.Forge.Webhook() == "" {
		f.SendTo(r.URL)
	}
	if !f.idle {
		f.occupy(r)
	}
	return r
}

func (f *fleet) replica(name string) *replica {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.replicas[name]
}

// pair starts the replicas a and b.
func (f *fleet) pair() *fleet {
	f.t.Helper()
	f.start("a")
	f.start("b")
	return f
}

// sides waits until a pull request of a pair is ready, and returns its owner and the other replica, which gets the webhooks from now on.
func (f *fleet) sides(p *atlantistest.Pull) (owner, other *replica) {
	f.t.Helper()
	return f.sidesIn(p, agent.StateReady)
}

func (f *fleet) sidesIn(p *atlantistest.Pull, state string) (owner, other *replica) {
	f.t.Helper()
	owner, other = f.replica("a"), f.replica("b")
	if f.await(p, "", state).Owner == "b" {
		owner, other = other, owner
	}
	f.SendTo(other.URL)
	return owner, other
}

// run runs the command line against the cluster.
func (f *fleet) run(args ...string) string {
	f.t.Helper()
	out, err := f.nodes.Run(f.t.Context(), args...)
	if err != nil {
		f.t.Fatalf("lockcluster %s: %v", strings.Join(args, " "), err)
	}
	return string(out)
}

// pulls lists the pull requests of the test, without those that keep replicas busy.
func (f *fleet) pulls() ([]agent.Pull, error) { return f.pullsOf(atlantistest.RepoName) }

func (f *fleet) pullsOf(repo string) (pulls []agent.Pull, err error) {
	out, err := f.nodes.Run(f.t.Context(), "pulls", "list", "-o", "json")
	if err == nil {
		err = json.Unmarshal(out, &pulls)
	}
	return inRepo(repo, pulls), err
}

// await waits until a pull request has that state and owner; an empty name stands for any owner.
func (f *fleet) await(p *atlantistest.Pull, owner, state string) agent.Pull {
	f.t.Helper()
	return f.awaitPull(p, func(got agent.Pull) bool {
		return got.State == state && got.Owner != "" && (owner == "" || got.Owner == owner)
	})
}

func (f *fleet) awaitPull(p *atlantistest.Pull, wanted func(agent.Pull) bool) (found agent.Pull) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		pulls, err := f.pulls()
		for _, found = range pulls {
			if found.Pull == p.Number && wanted(found) {
				return nil
			}
		}
		return fmt.Errorf("#%d is not as expected: %+v (error: %w)", p.Number, pulls, err)
	})
	return found
}

func nameOf(p *atlantistest.Pull) string { return atlantistest.RepoName + "#" + strconv.Itoa(p.Number) }

var pidField = regexp.MustCompile(`"atlantis_pid":(\d+)`)

// signalAtlantis signals Atlantis, but not its agent.
func (r *replica) signalAtlantis(t testing.TB, sig syscall.Signal) {
	t.Helper()
	found := pidField.FindStringSubmatch(r.Output())
	if found == nil {
		t.Fatalf("%s has not logged the process id of Atlantis", r.Name)
	}
	pid, _ := strconv.Atoi(found[1])
	if err := syscall.Kill(pid, sig); err != nil {
		t.Fatal(err)
	}
	if sig == syscall.SIGKILL { // the agent waits for orphaned applies
		r.endApply()
	}
}

// stop sends SIGTERM, ends the apply that keeps the replica busy, and waits for the agent to exit.
func (r *replica) stop(t testing.TB) {
	t.Helper()
	r.Signal(syscall.SIGTERM)
	r.endApply()
	testutil.WaitFor(t, patience, r.Exited)
}

var httpClient = &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}

// call returns the status and body of a response, or 0 and the error.
func call(t testing.TB, method, url string, header http.Header, body string) (status int, text string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if header != nil {
		req.Header = header
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	answer, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, string(answer)
}
