package wire

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/runatlantis/atlantis/server/core/redis"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Two Atlantis processes, each with a token of its own, work on nodes that encrypt everything and want to know
// who they are. One with a wrong token, or without TLS, is told at start what is wrong. One with a viewer's
// token lists the locks, and takes none.
func TestSecuredNodes(t *testing.T) {
	testutil.Long(t)
	tg := launchCluster(t, "--secure")
	testutil.WaitFor(t, time.Minute, func() error { // it is written when all nodes serve
		_, err := os.Stat(filepath.Join(tg.dir, "atlantis.token"))
		return err
	})
	t.Setenv("SSL_CERT_DIR", filepath.Join(tg.dir, "ca"))
	t.Setenv("LOCKCLUSTER_CLUSTER_KEY_FILE", filepath.Join(tg.dir, "cluster.key"))
	token := func(name, role string) string {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), tg.bin, "user", "add", name, "--role", role, "-o", "json", "--endpoints", strings.Join(tg.grpc, ",")).Output()
		if err != nil {
			t.Fatal(err)
		}
		var user struct{ Token string }
		if err := json.Unmarshal(out, &user); err != nil {
			t.Fatal(err)
		}
		return user.Token
	}
	config := func(i int, password string) redis.Config {
		c := tg.config(t, i)
		c.Password, c.TLSEnabled = password, true
		return c
	}
	first, second := startWorker(t, config(0, token("first", "client"))), startWorker(t, config(1, token("second", "client")))
	lock := order{Op: "trylock", Repo: "acme/infra", Path: "network", Pull: 1}
	if rep := first.call(lock); !rep.Acquired {
		t.Fatalf("the first gets no lock: %+v", rep)
	}
	lock.Pull = 2
	if rep := second.call(lock); rep.Acquired || rep.Pull != 1 || rep.Err != "" {
		t.Errorf("the second is told %+v", rep)
	}
	viewer := startWorker(t, config(2, token("viewer", "viewer")))
	if rep := viewer.call(order{Op: "list"}); len(rep.Pulls) != 1 || rep.Err != "" {
		t.Errorf("a viewer lists %+v", rep)
	}
	lock.Path = "free"
	if rep := viewer.call(lock); rep.Acquired || !strings.Contains(rep.Err, "takes the role client") {
		t.Errorf("a viewer takes a lock: %+v", rep)
	}
	plain := tg.config(t, 0)
	for name, c := range map[string]struct {
		config redis.Config
		want   string
	}{"a wrong token": {config(0, "wrong"), "WRONGPASS"}, "no token": {config(0, ""), "NOAUTH"}, "no TLS": {plain, "this port speaks TLS"}} {
		if said := startError(t, c.config); !strings.Contains(said, c.want) {
			t.Errorf("with %s it says %q", name, said)
		}
	}
	if rep := first.call(order{Op: "unlock", Repo: "acme/infra", Path: "network"}); rep.Pull != 1 {
		t.Errorf("unlock: %+v", rep)
	}
}

// startError returns what a worker says that cannot start.
func startError(t *testing.T, cfg redis.Config) string {
	t.Helper()
	b, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), workerEnv+"="+string(b))
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Error("it has started")
	}
	return string(out)
}
