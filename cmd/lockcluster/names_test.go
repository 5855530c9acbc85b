package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Nodes that have DNS names for addresses find each other again under new IP addresses: one
// that moves alone, and all at once. Nothing is told to the cluster.
func TestNamesOutliveAddresses(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root can give the nodes an /etc/hosts of their own")
	}
	hosts := filepath.Join(t.TempDir(), "hosts")
	net := func() string { return fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(255)) }
	nets := []string{net(), net(), net()}
	ports := testutil.FreePorts(t, 2)
	at := map[int]string{} // the IP address of each node
	writeHosts := func() {
		t.Helper()
		text := "127.0.0.1 localhost\n"
		for i, ip := range at {
			text += fmt.Sprintf("%s lock%d.test\n", ip, i)
		}
		if err := os.WriteFile(hosts, []byte(text), 0o644); err != nil { // the same file, which the nodes see
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	nodes := map[int]*serverRun{}
	start := func(i int) {
		t.Helper()
		ip, name := at[i], fmt.Sprintf("lock%d.test", i)
		arguments := []string{
			"server", "--node-id", fmt.Sprintf("n%d", i), "--data-dir", filepath.Join(dir, fmt.Sprint(i)), "--insecure",
			"--raft-addr", fmt.Sprintf("%s:%d", ip, ports[0]), "--raft-advertise", fmt.Sprintf("%s:%d", name, ports[0]),
			"--grpc-addr", fmt.Sprintf("%s:%d", ip, ports[1]), "--grpc-advertise", fmt.Sprintf("%s:%d", name, ports[1]),
			"--http-addr", ip + ":0", "--resp-addr", ip + ":0",
			"--initial-cluster", strings.ReplaceAll("n1=lock1.test:P,n2=lock2.test:P,n3=lock3.test:P", "P", fmt.Sprint(ports[0])),
		}
		script := `mount --bind "$0" /etc/hosts && exec "$@"`
		nodes[i] = startServerAs(t, exec.Command("unshare", append([]string{"--mount", "bash", "-c", script, hosts, binary}, arguments...)...), arguments...)
	}
	serving := func(pull int) {
		t.Helper()
		testutil.WaitFor(t, startTimeout, func() error {
			endpoints := fmt.Sprintf("%s:%d,%s:%d", at[1], ports[1], at[2], ports[1])
			a := lockclusterCommand(t, "locks", "acquire", fmt.Sprintf("org/app%d/./default", pull), "--pull", "1", "--endpoints", endpoints, "--timeout", "5s")
			if a.code != 0 {
				return fmt.Errorf("%s\n%s", a, nodes[1].log)
			}
			if a = lockclusterCommand(t, "cluster", "status", "--endpoints", endpoints); strings.Count(a.stdout, " yes ") != 3 || !strings.Contains(a.stdout, fmt.Sprintf("\n%d lock", pull)) {
				return fmt.Errorf("want %d locks and three nodes that answer: %s", pull, a)
			}
			return nil
		})
	}
	for i := 1; i <= 3; i++ {
		at[i] = nets[0] + fmt.Sprint(i)
	}
	writeHosts()
	for i := 1; i <= 3; i++ {
		start(i)
	}
	if out := nodes[1].log.String(); strings.Contains(out, "unshare") {
		t.Skipf("SKIPPED: no mount namespace here: %s", out)
	}
	serving(1)

	nodes[3].stop(t, syscall.SIGTERM)
	at[3] = nets[1] + "3"
	writeHosts()
	start(3)
	serving(2)

	for i := 1; i <= 3; i++ {
		nodes[i].stop(t, syscall.SIGTERM)
		at[i] = nets[2] + fmt.Sprint(i)
	}
	writeHosts()
	for i := 1; i <= 3; i++ {
		start(i)
	}
	serving(3)
}
