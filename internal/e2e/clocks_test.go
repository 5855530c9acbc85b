package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// withSteppedClocks returns the argument of go build that gives each process a wall clock of its own,
// see testdata/wallstep.go.txt.
func withSteppedClocks(t *testing.T) string {
	t.Helper()
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	source, dir := filepath.Join(strings.TrimSpace(string(root)), "src", "time"), t.TempDir()
	code, err := os.ReadFile(filepath.Join(source, "time.go"))
	if err != nil {
		t.Fatal(err)
	}
	const now = "	sec, nsec, mono := runtimeNow()\n	if mono == 0 {"
	if strings.Count(string(code), now) == 0 {
		t.Fatal("package time of this Go is another one than this test knows")
	}
	changed := strings.ReplaceAll(string(code), now, "	sec, nsec, mono := runtimeNow()\n	sec += wallStepped()\n	if mono == 0 {")
	step, err := filepath.Abs("testdata/wallstep.go.txt")
	if err != nil {
		t.Fatal(err)
	}
	replace := map[string]string{filepath.Join(source, "time.go"): filepath.Join(dir, "time.go"), filepath.Join(source, "wallstep.go"): step}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{"time.go": []byte(changed), "overlay.json": overlay} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return "-overlay=" + filepath.Join(dir, "overlay.json")
}

// leased is a lock that one client renews and another one tries to take.
type leased struct {
	key   lockcluster.Key
	mu    sync.Mutex // guards what follows
	index uint64     // of the newest renewal that was acknowledged
	until time.Time  // the lease cannot end before
}

const leaseTTL = 2 * time.Second

// The wall clock of any node goes wrong by up to ten years, and leaders stop for longer than a lease lasts while the
// next one renews it: no lease ends before its time, and each ends soon after. LOCKCLUSTER_CLOCK_STEPS says how often;
// without it the test is skipped, for it compiles the whole standard library.
func TestClocksAndStoppedLeaders(t *testing.T) {
	testutil.Long(t)
	if os.Getenv("LOCKCLUSTER_CLOCK_STEPS") == "" {
		t.Skip("set LOCKCLUSTER_CLOCK_STEPS to say how many faults there are to be")
	}
	runs, rnd, clocks := times(t, "LOCKCLUSTER_CLOCK_STEPS", 0), testutil.Rand(t), t.TempDir()
	c := Setup{Nodes: 3, Build: withSteppedClocks(t), Env: []string{"LOCKCLUSTER_TEST_CLOCKS=" + clocks}}.Start(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var wg sync.WaitGroup
	var renewals, refusals atomic.Int64
	for i := range 16 {
		l := &leased{key: lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: fmt.Sprint("acme/app", i), Path: ".", Workspace: "default"}}
		wg.Go(func() { l.renew(ctx, t, c, &renewals) })
		wg.Go(func() { l.contend(ctx, t, c, &refusals) })
	}
	admin, err := client.New(client.Config{Endpoints: c.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	steps, stops := 0, 0
	for run := 0; run < runs && !t.Failed(); run++ {
		res, err := admin.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{
			Key:   lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/left", Path: fmt.Sprint(run), Workspace: "default"},
			Owner: lockcluster.Owner{ID: "gone"}, TTL: leaseTTL,
		})
		if err != nil || res.Status != lockcluster.StatusGranted {
			t.Fatalf("acquire: %s, %v", res.Status, err)
		}
		if rnd.IntN(4) > 0 {
			steps++
			node, years := c.All[rnd.IntN(len(c.All))], rnd.Float64()*20-10
			node.mu.Lock()
			pid := node.cmd.Process.Pid
			node.mu.Unlock()
			if err := os.WriteFile(filepath.Join(clocks, fmt.Sprint(pid)), fmt.Append(nil, int64(years*365*24*3600)), 0o600); err != nil {
				t.Fatal(err)
			}
			time.Sleep(200 * time.Millisecond)
			continue
		}
		stops++
		leader := c.Leader(t)
		leader.Signal(syscall.SIGSTOP)
		time.Sleep(leaseTTL + time.Duration(rnd.Int64N(int64(time.Second))))
		leader.Signal(syscall.SIGCONT)
	}
	c.WaitServing(t)
	testutil.WaitFor(t, time.Minute, func() error { // what nobody renews ends
		for lock, err := range admin.ListLocks(ctx, client.LockFilter{Repo: "acme/left"}) {
			if err != nil {
				return err
			}
			return fmt.Errorf("the lease of %s has not ended", lock.Key.Text())
		}
		return nil
	})
	stop()
	wg.Wait()
	t.Logf("%d steps of clocks, %d stopped leaders; %d renewals and %d refusals to others: no lease ended early, none stayed", steps, stops, renewals.Load(), refusals.Load())
	if renewals.Load() == 0 || refusals.Load() == 0 {
		t.Error("nobody renewed a lease, or nobody wanted one")
	}
}

// renew keeps the lease, and fails the test when that has ended before its time.
func (l *leased) renew(ctx context.Context, t *testing.T, nodes *Nodes, renewals *atomic.Int64) {
	c, err := client.New(client.Config{Endpoints: nodes.GRPC()})
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()
	for ctx.Err() == nil {
		begun := time.Now()
		res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: l.key, Owner: lockcluster.Owner{ID: "keeper"}, TTL: leaseTTL})
		l.mu.Lock()
		sure := time.Now().Before(l.until)
		switch {
		case err != nil:
		case sure && res.Status != lockcluster.StatusAlreadyHeld:
			t.Errorf("%s was lost before its lease ended: %s", l.key.Repo, res.Status)
		case res.Status == lockcluster.StatusGranted, res.Status == lockcluster.StatusAlreadyHeld:
			l.until, l.index = begun.Add(leaseTTL), res.Index
			renewals.Add(1)
		}
		l.mu.Unlock()
		time.Sleep(leaseTTL / 8)
	}
}

// contend tries to get the lock, and fails the test when it gets it before the lease has ended.
func (l *leased) contend(ctx context.Context, t *testing.T, nodes *Nodes, refusals *atomic.Int64) {
	c, err := client.New(client.Config{Endpoints: nodes.GRPC()})
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()
	for ctx.Err() == nil {
		res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: l.key, Owner: lockcluster.Owner{ID: "other"}, TTL: time.Second})
		answered := time.Now()
		if err != nil || res.Status != lockcluster.StatusGranted {
			if err == nil {
				refusals.Add(1)
			}
			time.Sleep(leaseTTL / 20)
			continue
		}
		l.mu.Lock()
		if l.index < res.Index && answered.Before(l.until) {
			t.Errorf("%s was granted to another %s before its lease could end", l.key.Repo, l.until.Sub(answered))
		}
		l.mu.Unlock()
		_, _ = c.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{Namespace: l.key.Namespace, Text: l.key.Text(), Guard: lockcluster.Guard{Token: res.Token}})
	}
}

// A client that cannot reach the cluster any more knows that its session's locks may be another's before
// another one has them.
func TestSessionIsLostInTime(t *testing.T) {
	testutil.Long(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := Setup{Nodes: 1, Args: func(string) []string { return []string{"--grpc-advertise", l.Addr().String()} }}.Start(t)
	var conns []net.Conn
	var mu sync.Mutex // guards conns
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", c.All[0].GRPC)
			if err != nil {
				_ = from.Close()
				return
			}
			mu.Lock()
			conns = append(conns, from, to)
			mu.Unlock()
			go func() { _, _ = io.Copy(from, to) }()
			go func() { _, _ = io.Copy(to, from) }()
		}
	}()
	dial := func(addr string) *client.Client {
		one, err := client.New(client.Config{Endpoints: []string{addr}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = one.Close() })
		return one
	}
	first, second := dial(l.Addr().String()), dial(c.All[0].GRPC)
	for _, f := range []lockcluster.Feature{lockcluster.FeaturePriorities, lockcluster.FeatureTimeouts} {
		if _, err := second.SetSettings(t.Context(), map[string]string{f.Setting(): "true"}, "test"); err != nil {
			t.Fatal(err)
		}
	}
	s, err := first.OpenSession(t.Context(), client.SessionConfig{Namespace: "lost", TTL: 6 * time.Second, LockDelay: -1})
	if err != nil {
		t.Fatal(err)
	}
	take := func(session, owner string) lockcluster.AcquireBatch {
		return lockcluster.AcquireBatch{Wait: true, Timeout: time.Minute, Session: session, Locks: []lockcluster.Acquire{{
			Key: lockcluster.Key{Namespace: "lost", Repo: "acme/a", Path: ".", Workspace: "default"}, Owner: lockcluster.Owner{ID: owner},
		}}}
	}
	if res, err := first.Do(t.Context(), lockcluster.RequestID{}, take(s.ID(), "first")); err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("got %v, %v", res.Status, err)
	}
	_ = l.Close()
	mu.Lock()
	for _, conn := range conns {
		_ = conn.Close()
	}
	mu.Unlock()
	res, err := second.Do(t.Context(), lockcluster.RequestID{}, take("", "second"))
	for err == nil && res.Status == lockcluster.StatusWaiting {
		res, _, err = second.Await(t.Context(), "lost", res.Ticket, res.Index, 0)
	}
	if err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("the second client: %v, %v", res.Status, err)
	}
	select {
	case <-s.Lost():
	case <-time.After(100 * time.Millisecond): // the scheduler's, on a busy machine
		t.Error("the second client has the lock, and the first does not know")
	}
}
