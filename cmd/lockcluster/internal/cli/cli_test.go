package cli

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/migration/controller"
)

var update = flag.Bool("update", false, "write the golden files anew")

// command runs the command line in this process, without a cluster.
func command(t *testing.T, environ []string, arguments ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, diagnostics bytes.Buffer
	code = run(context.WithoutCancel(t.Context()), arguments, Streams{In: strings.NewReader(""), Out: &out, Err: &diagnostics}, environ)
	return code, out.String(), diagnostics.String()
}

// golden compares got with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; write it with -update", err)
	}
	if got != string(want) {
		t.Errorf("%s differs (write it anew with -update)\ngot:\n%s\nwant:\n%s", path, got, want)
	}
}

// The help of every command is what it was: flags and examples are what people
// put into scripts.
func TestHelp(t *testing.T) {
	var each func(cmd *cobra.Command, path []string)
	each = func(cmd *cobra.Command, path []string) {
		if cmd.Hidden || cmd.Name() == "help" || cmd.Name() == "completion" {
			return
		}
		t.Run(strings.Join(path, " "), func(t *testing.T) {
			code, out, diagnostics := command(t, nil, append(path[1:len(path):len(path)], "--help")...)
			if code != 0 || diagnostics != "" {
				t.Errorf("exit code %d, %s", code, diagnostics)
			}
			golden(t, "help/"+strings.Join(path, "-")+".txt", out)
		})
		for _, child := range cmd.Commands() {
			each(child, append(path[:len(path):len(path)], child.Name()))
		}
	}
	root := (&app{}).root()
	each(root, []string{root.Name()})
}

// A wrong command line has exit code 2 and says what is wrong, without asking
// any cluster.
func TestUsage(t *testing.T) {
	for _, c := range []struct {
		line string
		env  string
		want string
	}{
		{line: "frobnicate", want: `unknown command "frobnicate"`},
		{line: "completion frobnicate", want: `unknown command "frobnicate" for "lockcluster completion"`},
		{line: "sever", want: `did you mean "server"?`},
		{line: "unlock", want: `did you mean "lockcluster locks release"?`},
		{line: "locks unlock a/b/./d/", want: `did you mean "release"?`},
		{line: "nodes", want: `did you mean "lockcluster cluster members"?`},
		{line: "backup", want: `did you mean "lockcluster cluster snapshot"?`},
		{line: "migrate", want: `did you mean "import"?`},
		{line: "cluster stats", want: `did you mean "status"?`},
		{line: "locks list extra", want: `unexpected "extra"`},
		{line: "locks acquir a/b/c/d/ --pull 3", want: `did you mean "acquire"?`},
		{line: "locks acquire a/b/c/d/ --pul 3", want: "did you mean --pull?"},
		{line: "locks acquire a/b/c/d/ --pull x", want: `--pull "x": want a whole number`},
		{line: "locks acquire a/b/c/d/ --pull 0", want: "above 0"},
		{line: "locks acquire pr/a/b/./default/ --pull 1", want: `write "a/b/./default/"`},
		{line: "cluster add n4 foo", want: `"foo": want host:port`},
		{line: "cluster add n4", want: "HOST:PORT is missing"},
		{line: "locks list --no-such-flag", want: "unknown flag: --no-such-flag"},
		{line: "version -o yaml", want: `--output "yaml": use table or json`},
		{line: "locks get", want: "KEY is missing\nusage: lockcluster locks get KEY"},
		{line: "locks list --pull 4", want: "--pull needs --repo"},
		{line: "locks list --repo a/b --pull 0", want: "--pull 0: want the number of a pull request, above 0"},
		{line: "locks list --pull 0", want: "above 0"},
		{line: "locks list --repo a/b --pull -1", want: "above 0"},
		{line: "locks list --namespace a/b", want: "namespace"},
		{line: "locks acquire acme/infra/./default/", want: "--owner ID or --pull N"},
		{line: "locks acquire acme --pull 1", want: "want repo/path/workspace/project"},
		{line: "locks acquire acme/infra/default --pull 1", want: "want repo/path/workspace/project"},
		{line: "locks acquire acme/infra/./default/ --pull 1 --owner x", want: "either"},
		{line: "locks acquire acme/infra/./default/ --host h", want: "--host goes with --pull"},
		{line: "locks acquire acme/infra/./default/ --pull 1 --ttl 5s", want: "never expires"},
		{line: "locks acquire acme/infra/./default/ --owner a --ttl -5s", want: "above 0"},
		{line: "locks acquire acme/infra/./default/ --pull 1 --repo other/repo", want: "does not begin with"},
		{line: "locks acquire a/b/c/d/ --pull 1 --repo a/b --path x --workspace d", want: `"a/b/x/d/"`},
		{line: "locks acquire a/b/c/d/ --pull 1 --path c", want: "--repo, --path and --workspace"},
		{line: "locks acquire a/b/c/d/ --pull 1 --wait --timeout 0s", want: "--timeout 0s: give a time above 0"},
		{line: "locks acquire a/b/c/d/ --pull 1 --priority high", want: "give --wait or --async, too"},
		{line: "locks acquire a/b/c/d/ --owner me --ttl 0", want: "without --ttl the lock never expires"},
		{line: "locks acquire a/b/c/d/ --pull 1 --priority urgent", want: "use low, normal, high or critical"},
		{line: "locks acquire a/b/c/d/ a/b/c/d/ --pull 1", want: "the batch has a lock twice"},
		{line: "locks ticket x", want: "want the number of a ticket"},
		{line: "locks cancel 0", want: "above 0"},
		{line: "locks queue acme", want: "want repo/path/workspace/project"},
		{line: "locks watch acme", want: "want repo/path/workspace/project"},
		{line: "locks extend a/b/c/d/", want: "--owner ID"},
		{line: "locks force-release a/b/c/d/", want: "--reason TEXT"},
		{line: "locks force-release a/b/c/d/ --reason x --token 7", want: "for example 1:42"},
		{line: "locks maintenance start", want: "--reason TEXT"},
		{line: "locks maintenance start --reason x --repo https://github.com/acme/infra", want: "full name"},
		{line: "locks maintenance start --reason x --repo infra", want: "full name"},
		{line: "locks release acme/infra/./default/", want: "--force"},
		{line: "locks release acme/infra/./default/ --pull 1 --force", want: "--force"},
		{line: "locks list --timeout 0s", want: "--timeout"},
		{line: "locks list --endpoints nowhere", want: "want host:port"},
		{line: "locks list", env: "LOCKCLUSTER_TIMEOUT=soon", want: "LOCKCLUSTER_TIMEOUT"},
		{line: "locks list", env: "LOCKCLUSTER_ENDPOINTS=,", want: "no endpoints"},
		{line: "import --from http://:CANARY@x", want: "boltdb:FILE"},
		{line: "import --from redis://h/CANARY", want: "the database"},
		{line: "import --from boltdb:x --on-conflict both", want: "--on-conflict"},
		{line: "import --from boltdb:x --wait 5m", want: "--wait is for --follow"},
		{line: "import", want: "--from is missing: say what to import, for example --from boltdb:"},
		{line: "import --from boltdb:x --follow --wait -1s", want: "--wait -1s"},
		{line: "export --to x.db", want: "boltdb:FILE"},
		{line: "export --to boltdb:x.db --data-dir d", want: "--offline and --data-dir"},
		{line: "dev --nodes 0", want: "--nodes 0"},
		{line: "dev --base-port 80", want: "--base-port 80"},
		{line: "dev --log-store paper", want: `--log-store "paper"`},
		{line: "server", want: "--node-id"},
		{line: "server --node-id n1", want: "--data-dir"},
		{line: "server --node-id n1 --data-dir d --resp-addr 0.0.0.0:7300", want: "--insecure"},
		{line: "server --nodeid n1", want: "unknown flag: --nodeid, did you mean --node-id?"},
		{line: "server --node-id n/1 --data-dir d --join 127.0.0.1:1", want: `"--node-id" flag: node id "n/1"`},
		{line: "server --node-id n1 --data-dir no-such", want: "--initial-cluster or --join"},
		{line: "server --node-id n1 --data-dir d --initial-cluster n1", want: `"--initial-cluster" flag: initial cluster: "n1": want id=host:port`},
		{line: "server --node-id n1 --data-dir d --initial-cluster n1=127.0.0.1:7000 --join 127.0.0.1:1", want: "--initial-cluster and --join"},
		{line: "server --node-id n1 --data-dir d --initial-cluster n1=127.0.0.1:7000 --resp-password-file /nowhere", want: "--resp-password-file"},
		{line: "server --node-id n1 --data-dir d --legacy-boltdb a --legacy-redis redis://h:1", want: "--legacy-boltdb and --legacy-redis are both given"},
		{line: "server --node-id n1 --data-dir d --legacy-boltdb a --legacy-attach borrow", want: `"--legacy-attach" flag: want own or follow`},
		{line: "server --node-id n1 --data-dir d --enhanced-locking-migration-mod shadow", want: "did you mean --enhanced-locking-migration-mode?"},
		{line: "server --node-id n1 --data-dir d --enhanced-locking-migration-mode purple", want: "--enhanced-locking-migration-mode: want legacy, shadow"},
		{line: "server --node-id n1 --data-dir d", env: "ATLANTIS_LOCK_TIMEOUT=30", want: "ATLANTIS_LOCK_TIMEOUT: want a time"},
		{line: "dev --legacy-boltdb /nowhere/at/all.db", want: "there is no directory /nowhere/at"},
		{line: "dev --legacy-boltdb testdata/help", want: "want an Atlantis's file"},
		{line: "dev --legacy-boltdb no-such.db", want: "--legacy-boltdb no-such.db: there is no such file; name the atlantis.db"},
		{line: "dev --legacy-boltdb dev.go", want: "dev.go: not a BoltDB file; name the atlantis.db"},
		{line: "config validate", want: "FILE is missing"},
		{line: "config validate no-such.yaml", want: "there is no such file: no-such.yaml: name the YAML file"},
		{line: "config validate testdata", want: "testdata is a directory: give the name of a file"},
		{line: "locks list --token-file no-such", want: "there is no such file: no-such: an administrator makes a token"},
		{line: "locks list --token-file testdata", want: "testdata is a directory"},
		{line: "locks list --ca-file no-such", want: `there is no such file: no-such: give the file that "lockcluster tls ca > ca.pem" makes`},
		{line: "locks list --cluster-key-file testdata", want: "testdata: is a directory: give the name of a file"},
		{line: "config mapping", env: "ATLANTIS_ENHANCED_LOCKING_ENABLE=true", want: `did you mean "ATLANTIS_ENHANCED_LOCKING_ENABLED"?`},
		{line: "config mapping --config no-such.yaml", want: "no-such.yaml"},
		{line: "cluster mode purple", want: `"purple" is no mode`},
		{line: "cluster mode shadow --percentage 10", want: "--percentage goes with mode gradual"},
		{line: "cluster mode --percentage 10", want: "--percentage goes with mode gradual"},
		{line: "cluster mode gradual --percentage 200", want: "use 0 to 100"},
		{line: "cluster mode gradual --canary x", want: "--canary"},
		{line: "cluster mode shadow --authority ada", want: `--authority "ada"`},
		{line: "cluster mode --dry-run", want: "--dry-run goes with a mode"},
		{line: "cluster switch purple", want: "enhanced or legacy"},
		{line: "cluster feature enable frobnication", want: "unknown feature flag; this version has priority-queuing"},
		{line: "cluster feature enable priority-queue", want: "priority-queu"},
		{line: "cluster feature enable redis-backend", want: "not available in this version"},
		{line: "config get enhanced-locking.enabeld", want: `did you mean "enhanced-locking.enabled"?`},
		{line: "config set enhanced-locking.enabled", want: "want NAME=VALUE"},
		{line: "config set enhanced-locking.migration.mode=purple", want: "want legacy"},
		{line: "config set enhanced-locking.migration.mode=shadow enhanced-locking.migration.traffic-percentage=10", want: "the mode is shadow"},
		{line: "config set feature-flags.redis-backend=true", want: "not available in this version"},
		{line: "locks validate --from x", want: "boltdb:FILE"},
		{line: "migration status now", want: `unexpected "now"`},
		{line: "migration stauts", want: `did you mean "status"?`},
		{line: "server", env: "LOCKCLUSTER_NODEID=n1", want: "did you mean LOCKCLUSTER_NODE_ID?"},
	} {
		code, out, diagnostics := command(t, []string{c.env}, strings.Fields(c.line)...)
		if code != 2 || out != "" || !strings.Contains(diagnostics, c.want) {
			t.Errorf("%s: exit code %d, %q, %q; want 2 and %q", c.line, code, out, diagnostics, c.want)
		}
	}
}

// A group of commands alone shows its help; version works in both forms.
func TestWithoutCluster(t *testing.T) {
	if code, out, _ := command(t, nil, "cluster"); code != 0 || !strings.Contains(out, "transfer-leader") {
		t.Errorf("cluster: exit code %d, %s", code, out)
	}
	if code, out, _ := command(t, nil, "version"); code != 0 || !strings.HasPrefix(out, "lockcluster ") {
		t.Errorf("version: exit code %d, %s", code, out)
	}
	if code, out, _ := command(t, nil, "version", "-o", "json"); code != 0 || !strings.Contains(out, `"go_version"`) {
		t.Errorf("version -o json: exit code %d, %s", code, out)
	}
}

// Without any node every command fails in words within the time that was given,
// and early if nothing listens at any address.
func TestUnreachable(t *testing.T) {
	testutil.Long(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // takes connections and says nothing
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { silent.Close() })
	file := filepath.Join(t.TempDir(), "backup")
	source := "boltdb:" + filepath.Join("..", "..", "..", "..", "migration", "testdata", "atlantis-0.47.1.db")
	for _, line := range []string{
		"cluster status", "cluster members", "locks list", "locks get a/b/./d/", "locks acquire a/b/./d/ --pull 1",
		"cluster snapshot save " + file, "import --quarantine-dir= --from " + source, "cluster add n4 127.0.0.1:1",
		"cluster mode", "cluster mode shadow", "cluster switch enhanced", "cluster feature list", "cluster feature enable health-checks",
		"config get", "config set enhanced-locking.migration.mode=shadow", "migration status", "migration report", "migration compare",
		"export --to boltdb:" + file, "locks validate", "locks release a/b/./d/ --force", "cluster remove n1",
		"locks acquire a/b/./d/ --pull 1 --wait", "locks acquire a/b/./d/ --pull 1 --async", "locks ticket 1", "locks cancel 1", "locks queue", "locks queue a/b/./d/",
		"locks extend a/b/./d/ --owner x", "locks force-release a/b/./d/ --reason x", "locks maintenance list", "locks maintenance end", "locks watch", "cluster transfer-leader",
	} {
		for _, endpoint := range []string{"127.0.0.1:1", silent.Addr().String()} {
			t.Run(line+" "+endpoint, func(t *testing.T) {
				t.Parallel()
				begin := time.Now()
				code, _, diagnostics := command(t, nil, append(strings.Fields(line), "--endpoints", endpoint, "--timeout", "300ms")...)
				if code != 1 || !strings.Contains(diagnostics, "no node answers at "+endpoint+": is the cluster running?") || !strings.Contains(diagnostics, "gRPC addresses") {
					t.Errorf("exit code %d, %s", code, diagnostics)
				}
				if d := time.Since(begin); d > 30*time.Second {
					t.Errorf("gave up after %v", d)
				}
			})
		}
	}
	begin := time.Now()
	code, _, diagnostics := command(t, nil, "locks", "list", "--endpoints", "127.0.0.1:1,127.0.0.1:2", "--timeout", "10m")
	if d := time.Since(begin); code != 1 || d > time.Minute {
		t.Errorf("exit code %d after %v: %s", code, d, diagnostics)
	}
}

// A mistyped name is told from a cluster that is down.
func TestNameThatDoesNotExist(t *testing.T) {
	const name = "nohost.invalid"
	var missing *net.DNSError
	if _, err := net.DefaultResolver.LookupHost(t.Context(), name); !errors.As(err, &missing) || !missing.IsNotFound {
		t.Skip("this machine has no name server that says so:", err)
	}
	if code, _, diagnostics := command(t, nil, "locks", "list", "--endpoints", name+":7100", "--timeout", "300ms"); code != 1 || !strings.Contains(diagnostics, name+" cannot be resolved") {
		t.Errorf("exit code %d, %s", code, diagnostics)
	}
}

// A command that only asks ends within --timeout, also where something answers that
// is no node, and then says so.
func TestTimeoutIsForAll(t *testing.T) {
	testutil.Long(t)
	page := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(page.Close)
	const timeout = 10 * time.Second // and who waits that long for two things takes twice as long
	for _, line := range []string{"locks list", "cluster mode", "cluster status", "locks get a/b/./d/"} {
		for endpoint, want := range map[string]string{
			"127.0.0.1:1":                 "is the cluster running?",
			page.Listener.Addr().String(): "something answers there that is not lockcluster's gRPC; the default gRPC port is 7100",
		} {
			t.Run(line+" "+endpoint, func(t *testing.T) {
				t.Parallel()
				begin := time.Now()
				code, _, diagnostics := command(t, nil, append(strings.Fields(line), "--endpoints", endpoint, "--timeout", timeout.String())...)
				if d := time.Since(begin); code != 1 || d > 2*timeout || !strings.Contains(diagnostics, want) {
					t.Errorf("exit code %d after %v: %s", code, d, diagnostics)
				}
			})
		}
	}
}

// An empty word is no key and no node, which needs no cluster to tell.
func TestEmptyWords(t *testing.T) {
	for _, words := range [][]string{{"locks", "get", ""}, {"locks", "release", "", "--force"}, {"cluster", "remove", ""}, {"cluster", "add", "", "h:1"}} {
		if code, _, diagnostics := command(t, nil, words...); code != 2 {
			t.Errorf("%q: exit code %d, %s", words, code, diagnostics)
		}
	}
}

// The environment names the cluster of a command's user. It does not change where the
// program itself connects, as "dev --legacy-boltdb" does to the nodes that it has started.
func TestEnvironmentLeavesTheProgramsOwnConnections(t *testing.T) {
	f := clientFlags{endpoints: []string{"127.0.0.1:8101"}, timeout: time.Second}
	if err := f.complete([]string{"LOCKCLUSTER_ENDPOINTS=10.0.0.1:7100", "LOCKCLUSTER_TIMEOUT=1m"}); err != nil {
		t.Fatal(err)
	}
	if len(f.endpoints) != 1 || f.endpoints[0] != "127.0.0.1:8101" || f.timeout != time.Second {
		t.Errorf("got %v, %v", f.endpoints, f.timeout)
	}
}

// How long to wait for answers is not how long requests may wait at a closed gate.
func TestEnvironmentLeavesTheGateAlone(t *testing.T) {
	var f clientFlags
	new(app).addGateFlags(pflag.NewFlagSet("", pflag.ContinueOnError), &f)
	if err := f.complete([]string{"LOCKCLUSTER_TIMEOUT=10m"}); err != nil || f.timeout != controller.ChangeTimeout {
		t.Errorf("got %v, %v", f.timeout, err)
	}
}
