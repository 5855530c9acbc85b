package agent_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// securedCluster is three nodes with a cluster key, and one token of role client for all agents.
type securedCluster struct {
	*e2e.Nodes
	client      *client.Client // an administrator's
	credentials []string       // flags of an agent
}

func startSecuredCluster(t testing.TB, nodeFlags ...string) *securedCluster {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	key, ca, token := filepath.Join(dir, "key"), filepath.Join(dir, "ca.pem"), filepath.Join(dir, "token")
	check(os.WriteFile(key, []byte(auth.NewKey().Text()+"\n"), 0o600))
	certificates, err := auth.Open(auth.Options{KeyFile: key})
	check(err)
	c := &securedCluster{credentials: []string{"--ca-file=" + ca, "--token-file=" + token}}
	c.Nodes = e2e.Setup{
		Nodes: 3, CLI: []string{"LOCKCLUSTER_CLUSTER_KEY_FILE=" + key},
		Args: func(string) []string { return append([]string{"--cluster-key-file", key}, nodeFlags...) },
	}.Start(t)
	_, err = c.Run(t.Context(), "user", "add", "atlantis", "--role=client", "--out="+token)
	check(err)
	pem, err := c.Run(t.Context(), "tls", "ca")
	check(err)
	check(os.WriteFile(ca, pem, 0o600))
	c.client, err = client.New(client.Config{Endpoints: c.GRPC(), TLS: certificates.AdminConfig(), ExactValues: true})
	check(err)
	t.Cleanup(func() { _ = c.client.Close() })
	return c
}

func (c *securedCluster) fleet(t testing.TB, opts atlantistest.Options) *fleet {
	t.Helper()
	f := fleetOn(t, c.Nodes, opts)
	f.agentFlags = append(f.agentFlags, c.credentials...)
	return f
}

// runInBackground runs the lockcluster command until the test ends, and waits until it has logged a text.
func runInBackground(t testing.TB, ready string, args ...string) *testutil.Log {
	t.Helper()
	log := &testutil.Log{}
	cmd := exec.CommandContext(t.Context(), command(t), args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = testutil.Environ(), log, log
	cmd.SysProcAttr = testutil.DieWithParent()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _ = cmd.Wait(); t.Failed() {
			out := log.String()
			t.Logf("output of lockcluster %s (end):\n%s", args[0], out[max(0, len(out)-6000):])
		}
	})
	testutil.WaitFor(t, patience, func() bool { return strings.Contains(log.String(), ready) })
	return log
}

// sizeFrom returns the number in an environment variable, or the size for a short run.
func sizeFrom(t testing.TB, variable string, short int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return short
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q: use a positive number", variable, text)
	}
	return n
}

// loadAverage describes the machine's load in the last minute, to go with a measured figure.
func loadAverage() string {
	text, _ := os.ReadFile("/proc/loadavg")
	minute, _, _ := strings.Cut(string(text), " ")
	return "load average " + minute
}
