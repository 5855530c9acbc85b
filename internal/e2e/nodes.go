package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Node is one node process and where it listens.
type Node struct {
	ID                     string
	Raft, GRPC, HTTP, RESP string
	dir, log               string
	command                []string // starts the program, where the node runs
	args, env              []string

	mu  sync.Mutex
	cmd *exec.Cmd
	end chan struct{} // closed when cmd has ended
}

// Nodes is a cluster of node processes on this machine.
type Nodes struct {
	All []*Node
	bin string
	env []string // more environment for the command line
	tls *tls.Config
}

// binaries are the commands that were built, by the argument of the build.
var binaries struct {
	mu    sync.Mutex // guards what follows; held while one is built
	dir   string
	built map[string]string
	root  string // of the module
}

// build builds the command with an argument for go build, "" for none, once per test process.
func build(arg string) (string, error) {
	binaries.mu.Lock()
	defer binaries.mu.Unlock()
	if binaries.root == "" {
		root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/lockcluster/lockcluster").Output()
		if err != nil {
			return "", fmt.Errorf("find the module: %w", err)
		}
		binaries.root = strings.TrimSpace(string(root))
	}
	if err := lookAtSources(binaries.root); err != nil { // each time: go test sees it within a test only
		return "", err
	}
	if bin, ok := binaries.built[arg]; ok {
		return bin, nil
	}
	if binaries.dir == "" {
		var err error
		if binaries.dir, err = os.MkdirTemp("", "lockcluster-e2e-"); err != nil {
			return "", err
		}
		binaries.built = map[string]string{}
	}
	bin := filepath.Join(binaries.dir, strconv.Itoa(len(binaries.built)), "lockcluster")
	var flags []string
	if arg != "" {
		flags = []string{arg}
	}
	if err := testutil.BuildCommand(binaries.root, bin, flags...); err != nil {
		return "", err
	}
	binaries.built[arg] = bin
	return bin, nil
}

// lookAtSources has go test run the tests again when the command has changed. It keeps the results
// of tests by the files that they look at, and does not see those that go build reads.
func lookAtSources(root string) error {
	return filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch name := entry.Name(); {
		case errors.Is(err, fs.ErrNotExist): // somebody has removed it meanwhile
			return nil
		case err != nil:
			return err
		case entry.IsDir() && path != root && (name[0] == '.' || name == "testdata" || name == "docs"):
			return filepath.SkipDir
		case !entry.IsDir() && !strings.HasSuffix(name, "_test.go"):
			_, _ = os.Stat(path)
		}
		return nil
	})
}

// RemoveBinary removes what was built; for TestMain.
func RemoveBinary() {
	binaries.mu.Lock()
	defer binaries.mu.Unlock()
	if binaries.dir != "" {
		_ = os.RemoveAll(binaries.dir)
		binaries.dir, binaries.built = "", nil
	}
}

// binaryWith builds the command once per test process and returns its path.
func binaryWith(t testing.TB, arg string) string {
	t.Helper()
	bin, err := build(arg)
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// Start starts n nodes with extra arguments for each and waits until they
// serve. They are stopped when the test ends; their logs are shown if it failed.
func Start(t testing.TB, n int, extra ...string) *Nodes {
	t.Helper()
	return Setup{Nodes: n, Args: func(string) []string { return extra }}.Start(t)
}

// Setup is a cluster to be started.
type Setup struct {
	Nodes int
	Build string                   // an argument for go build; empty: the command that users have
	Args  func(id string) []string // more arguments for a node; nil: none
	Env   []string                 // more environment for each node
	CLI   []string                 // more environment for the command line
	TLS   *tls.Config              // of the load's clients; nil: the nodes do not encrypt
	// Server is the program that the nodes start with, such as an earlier release; empty: the one that is built.
	Server string
	// Place says where a node runs: the address it listens on, and the command
	// that starts its process there; nil: on this machine's loopback.
	Place func(id string) (host string, enter []string)
}

// Start is the function of that name for a setup.
func (s Setup) Start(t testing.TB) *Nodes {
	t.Helper()
	c := &Nodes{bin: binaryWith(t, s.Build), env: s.CLI, tls: s.TLS}
	dir := t.TempDir()
	ports := testutil.FreePorts(t, 4*s.Nodes)
	var initial []string
	for i := range s.Nodes {
		id := fmt.Sprintf("n%d", i+1)
		host, enter := "127.0.0.1", []string(nil)
		if s.Place != nil {
			host, enter = s.Place(id)
		}
		addr := func(k int) string { return fmt.Sprintf("%s:%d", host, ports[4*i+k]) }
		node := &Node{
			ID: id, Raft: addr(0), GRPC: addr(1), HTTP: addr(2), RESP: addr(3),
			dir: filepath.Join(dir, id), log: filepath.Join(dir, id+".log"), command: append(enter, cmp.Or(s.Server, c.bin)), env: s.Env,
		}
		c.All = append(c.All, node)
		initial = append(initial, id+"="+node.Raft)
	}
	t.Cleanup(func() { c.stop(t) })
	for _, node := range c.All {
		node.args = []string{
			"server", "--node-id", node.ID, "--data-dir", node.dir, "--raft-addr", node.Raft, "--grpc-addr", node.GRPC,
			"--http-addr", node.HTTP, "--resp-addr", node.RESP, "--initial-cluster", strings.Join(initial, ","),
		}
		if s.Place != nil {
			node.args = append(node.args, "--insecure") // its network reaches no other machine
		}
		if s.Args != nil {
			node.args = append(node.args, s.Args(node.ID)...)
		}
		node.Start(t)
	}
	c.WaitServing(t)
	return c
}

func (c *Nodes) stop(t testing.TB) {
	for _, node := range c.All {
		node.Kill()
		if t.Failed() {
			b, _ := os.ReadFile(node.log)
			t.Logf("log of %s (end):\n%s", node.ID, b[max(0, len(b)-6000):])
		}
	}
}

// GRPC returns the gRPC addresses of all nodes.
func (c *Nodes) GRPC() []string {
	var addrs []string
	for _, n := range c.All {
		addrs = append(addrs, n.GRPC)
	}
	return addrs
}

// dial returns a client of some nodes.
func (c *Nodes) dial(endpoints ...string) (*client.Client, error) {
	return client.New(client.Config{Endpoints: endpoints, TLS: c.tls})
}

// Node returns the node of that id.
func (c *Nodes) Node(t testing.TB, id string) *Node {
	t.Helper()
	for _, n := range c.All {
		if n.ID == id {
			return n
		}
	}
	t.Fatalf("no node %q", id)
	return nil
}

// Status is the part of `cluster status -o json` that tests need.
type Status struct {
	Leader  string `json:"leader"`
	Term    uint64 `json:"term"`
	Mode    string `json:"mode"`
	Active  string `json:"active_system"`
	Epoch   uint64 `json:"epoch"`
	Members []struct {
		ID           string `json:"id"`
		Role         string `json:"role"`
		Reachable    bool   `json:"reachable"`
		AppliedIndex uint64 `json:"applied_index"`
		StateHash    string `json:"state_hash"`
	} `json:"members"`
}

// Run runs the command line against the cluster and returns what it prints.
func (c *Nodes) Run(ctx context.Context, args ...string) ([]byte, error) {
	return c.runAt(ctx, c.GRPC(), args...)
}

// runAt is Run with only some nodes to ask.
func (c *Nodes) runAt(ctx context.Context, endpoints []string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, c.bin, args...)
	cmd.Env = append(append(testutil.Environ(), c.env...), "LOCKCLUSTER_ENDPOINTS="+strings.Join(endpoints, ","))
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("lockcluster %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return out, nil
}

// Status asks the cluster for its status.
func (c *Nodes) Status(ctx context.Context) (Status, error) { return c.statusAt(ctx, c.All...) }

// statusAt asks some of the nodes for the status.
func (c *Nodes) statusAt(ctx context.Context, nodes ...*Node) (Status, error) {
	var s Status
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var endpoints []string
	for _, n := range nodes {
		endpoints = append(endpoints, n.GRPC)
	}
	out, err := c.runAt(ctx, endpoints, "cluster", "status", "-o", "json")
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal(out, &s)
}

// Leader returns the leader, waiting until there is one.
func (c *Nodes) Leader(t testing.TB) *Node {
	t.Helper()
	var id string
	testutil.WaitFor(t, time.Minute, func() error {
		s, err := c.Status(t.Context())
		if err == nil && s.Leader == "" {
			err = fmt.Errorf("no leader")
		}
		id = s.Leader
		return err
	})
	return c.Node(t, id)
}

// WaitServing waits until every node is reachable and there is a leader.
func (c *Nodes) WaitServing(t testing.TB) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		s, err := c.Status(t.Context())
		if err != nil {
			return err
		}
		if s.Leader == "" || len(s.Members) != len(c.All) {
			return fmt.Errorf("leader %q, %d members", s.Leader, len(s.Members))
		}
		for _, m := range s.Members {
			if !m.Reachable {
				return fmt.Errorf("%s is not reachable", m.ID)
			}
		}
		return nil
	})
}

// Start starts the node's process; it must not run.
func (n *Node) Start(t testing.TB) {
	t.Helper()
	out, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	argv := slices.Concat(n.command, n.args)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(testutil.Environ(), n.env...), out, out
	cmd.SysProcAttr = testutil.DieWithParent()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	end := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(end)
	}()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cmd, n.end = cmd, end
}

// Signal sends sig to the node's process.
func (n *Node) Signal(sig os.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cmd != nil {
		_ = n.cmd.Process.Signal(sig)
	}
}

// ended reports whether the process has ended.
func (n *Node) ended() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	select {
	case <-n.end:
		return true
	default:
		return false
	}
}

// DataDir returns the node's data directory.
func (n *Node) DataDir() string { return n.dir }

// Kill ends the process with SIGKILL and waits until it is gone.
func (n *Node) Kill() {
	n.Signal(syscall.SIGKILL)
	n.mu.Lock()
	end := n.end
	n.mu.Unlock()
	if end != nil {
		<-end
	}
}

// Stop ends the process with SIGTERM and waits until it is gone.
func (n *Node) Stop(t testing.TB) {
	t.Helper()
	n.Signal(syscall.SIGTERM)
	testutil.WaitFor(t, time.Minute, n.ended)
}
