package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// While the legacy system decides and is away, a node stays ready, because all
// nodes are alike, and says so: in readyz, in a metric and in the status.
func TestLegacySystemAway(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	old := redistest.Start(t)
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--legacy-redis", "redis://"+old.Addr+"/0")...)
	page := func(path, want string) error {
		resp, err := http.Get("http://" + s.http + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(b), want) {
			return fmt.Errorf("%s: %s, %v, want %q in\n%s", path, resp.Status, err, want, b)
		}
		return nil
	}
	status := func(want string) error {
		if a := lockclusterCommand(t, "migration", "status", "--endpoints", s.grpc); a.code != 0 || !strings.Contains(a.stdout, want) {
			return fmt.Errorf("want %q, got %s", want, a)
		}
		return nil
	}
	testutil.WaitFor(t, startTimeout, func() error { return status("mode legacy · active system legacy") })
	testutil.WaitFor(t, startTimeout, func() error { return page("/readyz?verbose", "[+] legacy ok\nok\n") })

	old.Kill()
	testutil.WaitFor(t, startTimeout, func() error { return page("/readyz", "ok\nwarning: legacy: the legacy system decides") })
	for path, want := range map[string]string{
		"/readyz?verbose": "[!] legacy: ", "/readyz?json": `"ready":true,"checks":[`, "/metrics": "lockcluster_legacy_unreachable 1",
	} {
		if err := page(path, want); err != nil {
			t.Error(err)
		}
	}
	if err := status("it decides: until it is back"); err != nil {
		t.Error(err)
	}
	if got := askRedis(t, s.resp, "GET pr/"+key); !strings.HasPrefix(got, "-CLUSTERDOWN the legacy system decides about this and did not answer") {
		t.Errorf("the Redis server answered %q", got)
	}
	away := []string{"--endpoints", s.grpc, "--timeout", "2s"}
	lockclusterCommand(t, append([]string{"locks", "acquire", key, "--pull", "1"}, away...)...).want(t, 1, "the legacy system (redis) decides about this and does not answer")
	lockclusterCommand(t, append([]string{"cluster", "status"}, away...)...).want(t, 0, "its locks are not counted")
	// The log stays what its readers expect, whatever libraries have to say.
	lines := strings.Split(s.log.String(), "\n")
	for _, line := range lines[:len(lines)-1] {
		if !json.Valid([]byte(line)) {
			t.Fatalf("a line of the log is no JSON: %s", line)
		}
	}
}

// A comparison without the legacy system, whether that is gone or does not answer,
// is no comparison without a leader: it names the legacy system and says what to do.
func TestCompareWithoutTheLegacySystem(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	old := redistest.Start(t)
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--legacy-redis", "redis://"+old.Addr+"/0")...)
	compare := func() answer { return lockclusterCommand(t, "migration", "compare", "--endpoints", s.grpc) }
	testutil.WaitFor(t, startTimeout, func() error {
		if a := compare(); a.code != 0 {
			return fmt.Errorf("compare: %s", a)
		}
		return nil
	})
	for i, stop := range []func(){func() { old.Pause(t) }, old.Kill} {
		stop()
		if a := compare(); a.code != 1 || strings.Contains(a.stderr, "no leader") ||
			!strings.Contains(a.stderr, "refused: the legacy system (redis) cannot be read: ") || !strings.Contains(a.stderr, "; bring it back") {
			t.Errorf("%s: %s", []string{"paused", "killed"}[i], a)
		}
	}
}

// Of a store that was emptied every command says so, at once, and what to do:
// also those that read all of it, of which a way back is made.
func TestLegacySystemEmptied(t *testing.T) {
	t.Parallel()
	old := redistest.Start(t)
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--legacy-redis", "redis://"+old.Addr+"/0")...)
	testutil.WaitFor(t, startTimeout, func() error {
		if a := lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc); a.code != 0 {
			return fmt.Errorf("acquire: %s", a)
		}
		return nil
	})
	conn, err := net.Dial("tcp", old.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "FLUSHALL\r\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, make([]byte, len("+OK\r\n"))); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{
		{"locks", "list"}, {"locks", "validate"}, {"migration", "compare"}, {"export", "--to", "boltdb:" + filepath.Join(t.TempDir(), "atlantis.db")},
	} {
		a := lockclusterCommand(t, append(command, "--endpoints", s.grpc)...)
		if a.code != 1 || strings.Contains(a.stderr, "no leader") || !strings.Contains(a.stderr, "refused: ") ||
			!strings.Contains(a.stderr, "lockcluster cluster mode legacy --authority legacy") {
			t.Errorf("%v: %s", command, a)
		}
	}
}

// A node's own state says nothing about the locks while the legacy system decides: who
// would take an old answer gets a present one.
func TestStaleReadWhileLegacyDecides(t *testing.T) {
	t.Parallel()
	old := redistest.Start(t)
	s := startServer(t, append(serverArguments(t, filepath.Join(t.TempDir(), "n1")), "--legacy-redis", "redis://"+old.Addr+"/0")...)
	testutil.WaitFor(t, startTimeout, func() error {
		if a := lockclusterCommand(t, "locks", "acquire", key, "--pull", "1", "--endpoints", s.grpc); a.code != 0 {
			return fmt.Errorf("acquire: %s", a)
		}
		return nil
	})
	c, err := client.New(client.Config{Endpoints: []string{s.grpc}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if lock, info, err := c.GetLock(t.Context(), "", key, client.Stale()); err != nil || lock == nil || info.Age != 0 {
		t.Errorf("get: %+v, %+v, %v", lock, info, err)
	}
	if locks, info, err := c.CollectLocks(t.Context(), client.LockFilter{}, client.Stale()); err != nil || len(locks) != 1 || info.Age != 0 {
		t.Errorf("list: %d locks, %+v, %v", len(locks), info, err)
	}
}

// askRedis sends one command and returns the first line of the answer.
func askRedis(t *testing.T, addr, command string) string {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := fmt.Fprintf(c, "%s\r\n", command); err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return line
}
