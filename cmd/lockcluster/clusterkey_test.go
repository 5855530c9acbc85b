package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// newKey makes a cluster key in a new file.
func newKey(t *testing.T) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "cluster.key")
	lockclusterCommand(t, "keygen", path).want(t, 0, "wrote a new cluster key")
	return path
}

// startThree starts the nodes of a new cluster, each with a cluster key; empty: with none.
func startThree(t *testing.T, keyFiles ...string) (nodes []*serverRun, dataDirs []string) {
	t.Helper()
	var arguments [][]string
	var founders []string
	for i := range keyFiles {
		id, dir := fmt.Sprintf("n%d", i+1), filepath.Join(t.TempDir(), "data")
		a := serverArguments(t, dir)
		founders = append(founders, strings.Replace(a[len(a)-1], "n1=", id+"=", 1))
		arguments, dataDirs = append(arguments, append(a, "--node-id", id)), append(dataDirs, dir)
	}
	for i, file := range keyFiles {
		more := []string{"--initial-cluster", strings.Join(founders, ",")}
		if file != "" {
			more = append(more, "--cluster-key-file", file)
		}
		nodes = append(nodes, startServer(t, append(arguments[i], more...)...))
	}
	return nodes, dataDirs
}

// A node does not go on alone beside the others of its cluster, whatever cluster key the command is given.
func TestRecoverBesideNodesWithAKey(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	key := newKey(t)
	nodes, dirs := startThree(t, key, key, key)
	testutil.WaitFor(t, startTimeout, func() error {
		a := lockclusterCommand(t, "cluster", "status", "--endpoints", nodes[0].grpc, "--cluster-key-file", key)
		if a.code != 0 || strings.Count(a.stdout, " yes ") != len(nodes) {
			return fmt.Errorf("%s", a)
		}
		return nil
	})
	nodes[0].stop(t, os.Interrupt)
	for keyFile, want := range map[string]string{
		key: "start this node as it is", newKey(t): "has another cluster key", "": "give --cluster-key-file",
	} {
		lockclusterCommand(t, "cluster", "recover", "--data-dir", dirs[0], "--yes", "--cluster-key-file="+keyFile, "n1=127.0.0.1:7000").want(t, 1, want)
	}
	// What does not say what it is may be a node that hangs.
	for _, node := range nodes[1:] {
		if err := node.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}
	lockclusterCommand(t, "cluster", "recover", "--data-dir", dirs[0], "--yes", "--cluster-key-file", key, "n1=127.0.0.1:7000").want(t, 1, "does not say what it is")
	// --yes was refused, so it is not advised.
	lockclusterCommand(t, "cluster", "recover", "--data-dir", dirs[0], "--cluster-key-file", key, "n1=127.0.0.1:7000").want(t, 2, "on a terminal without --yes")
}

// Nodes that have no cluster key in common say so, in the log and in the status, and do not advise what would harm:
// "cluster recover".
func TestNodesWithoutACommonKey(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	key, other := newKey(t), newKey(t)
	nodes, _ := startThree(t, key, other, "")
	testutil.WaitFor(t, startTimeout, func() error {
		a := lockclusterCommand(t, "cluster", "status", "--endpoints", nodes[0].grpc, "--cluster-key-file", key)
		if a.code != 1 || strings.Count(a.stdout, "no: it has another cluster key, or none") != 2 || !strings.Contains(a.stderr, "tls check") || strings.Contains(a.stderr, "recover") {
			return fmt.Errorf("the status does not say why the nodes do not find each other: %s", a)
		}
		return nil
	})
	endpoints := []string{nodes[0].grpc, nodes[1].grpc, nodes[2].grpc}
	a := lockclusterCommand(t, "tls", "check", "--endpoints", strings.Join(endpoints, ","), "--cluster-key-file", key).want(t, 3, "at "+nodes[1].grpc)
	if strings.Count(a.stdout, "another cluster key") != 2 || strings.Contains(a.stdout, "missing address") {
		t.Errorf("tls check does not say which nodes have another key: %s", a)
	}
	for _, more := range [][]string{{"--cluster-key-file", other}, nil} {
		joining := append(serverArguments(t, filepath.Join(t.TempDir(), "n4")), "--node-id", "n4", "--initial-cluster", "", "--join", "127.0.0.1:1,"+nodes[0].grpc+",127.0.0.1:1")
		nodes = append(nodes, startServer(t, append(joining, more...)...))
	}
	for i, n := range nodes {
		want := "no leader: this node and others have no cluster key in common"
		if i >= 3 {
			want = "not joined yet"
		}
		testutil.WaitFor(t, startTimeout, func() error {
			for line := range strings.Lines(n.log.String()) {
				if strings.Contains(line, want) && strings.Contains(line, "lockcluster tls check") {
					return nil
				}
			}
			return fmt.Errorf("node %d does not say that the keys differ: %s", i, n.log)
		})
		if strings.Contains(n.log.String(), "cluster recover") {
			t.Errorf("node %d advises to recover: %s", i, n.log)
		}
	}
}

// Whoever gives a token is its user, though the environment names the cluster key: that only says which nodes to trust.
func TestTokenCountsMoreThanTheKey(t *testing.T) {
	t.Parallel()
	keyFile, token := newKey(t), filepath.Join(t.TempDir(), "token")
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--cluster-key-file", keyFile)...)
	environ := []string{"LOCKCLUSTER_CLUSTER_KEY_FILE=" + keyFile, "LOCKCLUSTER_ENDPOINTS=" + s.grpc}
	run := func(environ []string, words ...string) answer {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), binary, words...)
		var stdout, stderr bytes.Buffer
		cmd.Stdout, cmd.Stderr, cmd.Env = &stdout, &stderr, environ
		_ = cmd.Run() // the exit code tells
		return answer{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
	}
	testutil.WaitFor(t, startTimeout, func() error {
		a := run(environ, "user", "add", "ann", "--role", "viewer")
		if a.code != 0 {
			return fmt.Errorf("%s", a)
		}
		return os.WriteFile(token, []byte(a.stdout), 0o600)
	})
	take := []string{"locks", "acquire", key, "--pull", "1"}
	for name, a := range map[string]answer{
		"token as flag":           run(environ, append(take, "--token-file", token)...),
		"both as flags":           run(environ[1:], append(take, "--token-file", token, "--cluster-key-file", keyFile)...),
		"both in the environment": run(append([]string{"LOCKCLUSTER_TOKEN_FILE=" + token}, environ...), take...),
	} {
		if a.code != 1 || !strings.Contains(a.stderr, "user ann is viewer") {
			t.Errorf("%s: want a refusal to the user ann, got %s", name, a)
		}
	}
	run(environ, "tls", "check", "--token-file", token).want(t, 0, "n1")
	run(environ, take...).want(t, 0, "acquired")
}

// A new cluster that finds nothing but the audit log of another one records all that is done in it. The old records stay.
func TestAuditLogOfANewCluster(t *testing.T) {
	t.Parallel()
	keyFile, dir := newKey(t), filepath.Join(t.TempDir(), "n1")
	arguments := append(serverArguments(t, dir), "--cluster-key-file", keyFile)
	for _, pulls := range []int{10, 1} { // the second log is shorter
		s := startServer(t, arguments...)
		access := []string{"--endpoints", s.grpc, "--cluster-key-file", keyFile}
		for pull := range pulls {
			text := fmt.Sprintf("acme/infra/%d-%d/default", pulls, pull)
			testutil.WaitFor(t, startTimeout, func() error {
				if a := lockclusterCommand(t, append(access, "locks", "acquire", text, "--pull", "1")...); a.code != 0 {
					return fmt.Errorf("%s", a)
				}
				return nil
			})
		}
		a := lockclusterCommand(t, append(access, "audit")...).want(t, 0, fmt.Sprintf("acme/infra/%d-%d/default", pulls, pulls-1))
		if pulls == 1 && strings.Contains(a.stdout, "acme/infra/10-") {
			t.Errorf("it shows the records of the other cluster: %s", a)
		}
		lockclusterCommand(t, append(access, "audit", "--follow", "--after", "5000000")...).want(t, 2, "is that an index of another cluster?")
		if code := s.stop(t, os.Interrupt); code != 0 {
			t.Fatalf("exit code %d", code)
		}
		for _, name := range []string{"node.json", "raft"} {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	old, err := filepath.Glob(filepath.Join(dir, "audit", "before-*", "*.jsonl"))
	if err != nil || len(old) != 1 {
		t.Fatalf("files of the other cluster: %q, %v", old, err)
	}
	if b, err := os.ReadFile(old[0]); err != nil || !strings.Contains(string(b), "acme/infra/10-9/default") {
		t.Errorf("%s, %v", b, err)
	}
}
