package wire

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/runatlantis/atlantis/server/core/redis"

	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// target is a store that Atlantis's Redis code can talk to: the addresses of
// its Redis servers.
type target struct {
	name    string
	servers []string // Redis servers
	grpc    []string // gRPC addresses; lockcluster only
	bin     string   // the lockcluster command
	dir     string   // data of the nodes n1, n2 and n3
}

// config returns Atlantis's configuration for server i, single-node mode.
func (tg target) config(t *testing.T, i int) redis.Config {
	t.Helper()
	host, port, err := net.SplitHostPort(tg.servers[i%len(tg.servers)])
	if err != nil {
		t.Fatal(err)
	}
	n, err := strconv.Atoi(port)
	if err != nil {
		t.Fatal(err)
	}
	return redis.Config{Hostname: host, Port: n}
}

// startCluster builds the binary and starts three node processes with the
// command that the README names first.
func startCluster(t *testing.T) target {
	t.Helper()
	tg := launchCluster(t)
	for _, server := range tg.servers {
		waitServer(t, server)
	}
	return tg
}

// launchCluster is startCluster without waiting until the nodes serve.
func launchCluster(t *testing.T, more ...string) target {
	t.Helper()
	bin := buildBinary(t)
	base := freeBasePort(t)
	dir := t.TempDir()
	cmd := exec.Command(bin, append([]string{"dev", "--nodes", "3", "--base-port", strconv.Itoa(base), "--data-dir", dir}, more...)...)
	cmd.Env = testutil.Environ()
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		killer := time.AfterFunc(30*time.Second, func() { _ = cmd.Process.Kill() })
		defer killer.Stop()
		_ = cmd.Wait()
	})
	go func() { // keep the pipe empty
		s := bufio.NewScanner(stdout)
		for s.Scan() {
		}
	}()
	tg := target{name: "lockcluster", bin: bin, dir: dir}
	for i := 1; i <= 3; i++ {
		tg.servers = append(tg.servers, fmt.Sprintf("127.0.0.1:%d", base+300+i))
		tg.grpc = append(tg.grpc, fmt.Sprintf("127.0.0.1:%d", base+100+i))
	}
	return tg
}

// buildBinary builds the lockcluster command and returns its path.
func buildBinary(t *testing.T) string {
	t.Helper()
	bin := filepath.Join(t.TempDir(), "lockcluster")
	if err := testutil.BuildCommand("../../..", bin); err != nil {
		t.Fatal(err)
	}
	return bin
}

// leader returns which node leads; it waits until there is one.
func (tg target) leader(t *testing.T) (i int) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		out, err := exec.CommandContext(t.Context(), tg.bin, "cluster", "status", "-o", "json", "--endpoints", strings.Join(tg.grpc, ",")).Output()
		if err != nil {
			return err
		}
		var status struct{ Leader string }
		if err := json.Unmarshal(out, &status); err != nil {
			return err
		}
		_, err = fmt.Sscanf(status.Leader, "n%d", &i)
		return err
	})
	return i - 1
}

// signal sends sig to the process of a node.
func (tg target) signal(t *testing.T, i int, sig syscall.Signal) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(tg.dir, fmt.Sprintf("n%d", i+1), "pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(pid, sig); err != nil {
		t.Fatal(err)
	}
}

// startRedis starts a redis-server, the baseline that Atlantis documents.
func startRedis(t *testing.T) target {
	t.Helper()
	return target{name: "redis-server", servers: []string{redistest.Start(t).Addr}}
}

// waitServer waits until a PING at server is answered.
func waitServer(t *testing.T, server string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		if conn, err := net.DialTimeout("tcp", server, time.Second); err == nil {
			_ = conn.SetDeadline(time.Now().Add(3 * time.Second))
			_, _ = conn.Write([]byte("*2\r\n$3\r\nGET\r\n$5\r\nready\r\n"))
			line, _ := bufio.NewReader(conn).ReadString('\n')
			_ = conn.Close()
			if strings.HasPrefix(line, "$") || strings.HasPrefix(line, "_") {
				return
			}
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s does not serve", server)
		case <-tick.C:
		}
	}
}

// freeBasePort returns a port P such that the ports a dev cluster uses above P
// are free now.
func freeBasePort(t *testing.T) int {
	t.Helper()
	for range 100 { // below the range of outgoing connections' ports
		if p := 10_000 + rand.IntN(22_000); portsFree(p) {
			return p
		}
	}
	t.Fatal("no free port range")
	return 0
}

func portsFree(base int) bool {
	for _, off := range []int{0, 1, 2, 3, 101, 102, 103, 201, 202, 203, 301, 302, 303} {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base+off))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}
