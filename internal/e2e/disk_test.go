package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/history"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

const (
	diskSize     = 256 << 20 // of the volume of one node
	documentSize = 10 << 10
	documents    = 50
	// dataDirMax is the size that docs/operations/capacity.md gives for a data directory
	// with little in it.
	dataDirMax = 256 << 20
)

// A data directory stays below its documented size while a few small documents
// are overwritten as fast as the cluster takes them.
func TestDataDirectorySize(t *testing.T) {
	testutil.Long(t)
	c := Start(t, 3)
	w := startWriters(t, c)
	largest := int64(0)
	for w.stored.Load() < int64(times(t, "LOCKCLUSTER_DOCUMENTS", 40_000)) && largest <= dataDirMax {
		<-time.After(100 * time.Millisecond)
		for _, n := range c.All {
			largest = max(largest, sizeOf(t, n.dir))
		}
	}
	w.stop()
	t.Logf("%d documents stored, %d MB of log; the largest data directory had %d MB", w.stored.Load(), w.stored.Load()*documentSize>>20, largest>>20)
	if largest > dataDirMax {
		t.Errorf("a data directory had %d bytes, want at most %d", largest, dataDirMax)
	}
}

// sizeOf returns the size of the files below dir, without what disappears meanwhile.
func sizeOf(t *testing.T, dir string) (size int64) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if info, err := d.Info(); err == nil && info.Mode().IsRegular() {
			size += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return size
}

// While the volumes of all nodes are full to the last byte, the cluster goes on
// with locks and refuses documents, also when all nodes are killed meanwhile. When
// space is back it stores documents again without a hand, and nothing that was
// acknowledged is lost. LOCKCLUSTER_DISKS_FULL says how often.
func TestDisksFull(t *testing.T) {
	testutil.Long(t)
	runs := times(t, "LOCKCLUSTER_DISKS_FULL", 1)
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	dirs := map[string]string{}
	for i := range 3 {
		dirs[fmt.Sprintf("n%d", i+1)] = testutil.Volume(t, diskSize)
	}
	c := Setup{Nodes: 3, Args: func(id string) []string { return []string{"--data-dir", filepath.Join(dirs[id], "data")} }}.Start(t)
	supervise(t, c)
	load := StartLoad(t, c, loadClients, seed)
	w := startWriters(t, c)
	for run := range runs {
		pause(rnd)
		var wg sync.WaitGroup
		for _, dir := range dirs {
			wg.Go(func() { testutil.Fill(t, filepath.Join(dir, "foreign")) })
		}
		wg.Wait()
		full := time.Since(load.Start)
		refused := w.refused.Load()
		testutil.WaitFor(t, time.Minute, func() error {
			if w.refused.Load() == refused {
				return fmt.Errorf("no document was refused, %d were stored", w.stored.Load())
			}
			return nil
		})
		if run%2 == 1 {
			for _, n := range c.All {
				n.Signal(os.Kill)
			}
		}
		c.WaitServing(t)
		// What the nodes have cut off their logs by now may be room enough for documents.
		for _, dir := range dirs {
			testutil.Fill(t, filepath.Join(dir, "more"))
		}
		pause(rnd)
		after := time.Since(load.Start)
		stored := w.stored.Load()
		<-time.After(time.Duration(2+rnd.IntN(6)) * time.Second)
		if n := w.stored.Load() - stored; n > 0 {
			t.Errorf("run %d: %d documents were stored while the disks were full", run, n)
		}
		refusesByRedis(t, c)
		locks := 0
		for _, op := range load.Recorder.Ops() {
			if op.Request != nil && op.Err == "" && op.Invoke > after {
				locks++
			}
		}
		if locks == 0 {
			t.Errorf("run %d: no lock was taken or released while the disks were full", run)
		}
		load.NextRound()
		for _, dir := range dirs {
			if err := errors.Join(os.Remove(filepath.Join(dir, "foreign")), os.Remove(filepath.Join(dir, "more"))); err != nil {
				t.Fatal(err)
			}
		}
		back := time.Now()
		testutil.WaitFor(t, time.Minute, func() error {
			if w.stored.Load() == stored {
				return fmt.Errorf("no document is stored")
			}
			return nil
		})
		c.WaitServing(t)
		t.Logf("run %d: full at %s; %d writes of locks meanwhile; documents again %s after space was back", run+1,
			full.Round(time.Millisecond), locks, time.Since(back).Round(time.Millisecond))
	}
	w.stop()
	w.check(t, c)
	load.Stop()
	c.checkAnswers(t, load.Recorder.Ops())
}

// Documents are stored beside a full leader or follower, also when they use up its reserve. It catches up when space is back.
func TestOneDiskFull(t *testing.T) {
	testutil.Long(t)
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			dirs := map[string]string{"n1": testutil.Volume(t, diskSize), "n2": testutil.Volume(t, diskSize), "n3": testutil.Volume(t, diskSize)}
			c := Setup{Nodes: 3, Args: func(id string) []string { return []string{"--data-dir", filepath.Join(dirs[id], "data")} }}.Start(t)
			leader := c.Leader(t)
			full := c.All[slices.IndexFunc(c.All, func(n *Node) bool { return (n == leader) == (role == "leader") })]
			foreign := filepath.Join(dirs[full.ID], "foreign")
			if err := os.Mkdir(foreign, 0o700); err != nil {
				t.Fatal(err)
			}
			w, files := startWriters(t, c), 0
			testutil.WaitFor(t, 2*time.Minute, func() error { // another program takes whatever the node frees
				files++
				testutil.Fill(t, filepath.Join(foreign, fmt.Sprint(files)))
				if stored := w.stored.Load(); stored*documentSize < 64<<20 {
					return fmt.Errorf("%d documents were stored, and %d refused", stored, w.refused.Load())
				}
				return nil
			})
			w.stop()
			t.Logf("the full node has halted: %t", full.ended())
			if err := os.RemoveAll(foreign); err != nil {
				t.Fatal(err)
			}
			supervise(t, c)
			c.WaitServing(t)
			w.check(t, c)
			c.sameState(t)
		})
	}
}

// checkAnswers checks a history without the log, which the nodes delete here to make room.
func (c *Nodes) checkAnswers(t *testing.T, ops []history.Op) {
	t.Helper()
	calls := history.Registers(ops)
	for _, node := range c.All {
		calls = append(calls, readBack(t, "a listing by "+node.ID, node.holders(t), calls)...)
	}
	report := history.CheckRegisters(calls, time.Minute)
	t.Logf("%d calls on %d locks checked, undecided %q", report.Ops, report.Keys, report.Undecided)
	if err := errors.Join(report.Err(), history.CheckOrder(ops).Err()); err != nil {
		t.Error(err)
	}
	c.sameState(t)
}

// refusesByRedis wants the error that Redis gives when it has no room, which clients
// do not take for one that passes.
func refusesByRedis(t *testing.T, c *Nodes) {
	t.Helper()
	for _, n := range c.All {
		client := redis.NewClient(&redis.Options{Addr: n.RESP})
		if err := client.Set(t.Context(), "more", "x", 0).Err(); err == nil || !strings.HasPrefix(err.Error(), "OOM ") {
			t.Errorf("SET through %s on full disks: %v", n.ID, err)
		}
		_ = client.Close()
	}
}

// supervise starts each node again that ends, as a service manager does.
func supervise(t *testing.T, c *Nodes) {
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for _, n := range c.All {
		wg.Go(func() {
			for {
				n.mu.Lock()
				end := n.end
				n.mu.Unlock()
				select {
				case <-end:
				case <-stop:
					return
				}
				select {
				case <-time.After(500 * time.Millisecond):
					n.Start(t)
				case <-stop:
					return
				}
			}
		})
	}
	t.Cleanup(func() {
		close(stop)
		wg.Wait()
	})
}

// writers overwrite a few documents as fast as they can.
type writers struct {
	stored, refused atomic.Int64
	stop            func()

	mu   sync.Mutex
	last [documents]int // number of the newest value that was acknowledged
	sent [documents]int
}

func startWriters(t *testing.T, c *Nodes) *writers {
	t.Helper()
	shared, err := client.New(client.Config{Endpoints: c.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	w := &writers{}
	var wg sync.WaitGroup
	w.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		_ = shared.Close()
	})
	t.Cleanup(w.stop)
	for i := range documents {
		wg.Go(func() {
			for ctx.Err() == nil {
				w.write(shared, i)
			}
		})
	}
	return w
}

func (w *writers) write(c *client.Client, i int) {
	w.mu.Lock()
	w.sent[i]++
	n := w.sent[i]
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), callDeadline)
	defer cancel()
	_, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{
		Namespace: lockcluster.DefaultNamespace, Key: documentKey(i), Value: fmt.Appendf(make([]byte, documentSize), "%d", n),
	})
	if err != nil {
		if errors.Is(err, lockcluster.ErrNoSpace) {
			w.refused.Add(1)
		}
		<-time.After(50 * time.Millisecond)
		return
	}
	w.stored.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.last[i] = n
}

func documentKey(i int) string { return fmt.Sprintf("document-%d", i) }

// check wants each document to be the newest that was acknowledged, or a later one
// whose outcome is unknown.
func (w *writers) check(t *testing.T, c *Nodes) {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: c.All[0].RESP})
	defer client.Close()
	for i, last := range w.last {
		value, err := client.Get(t.Context(), documentKey(i)).Result()
		var n int
		if err == nil {
			_, err = fmt.Sscan(value[min(documentSize, len(value)):], &n)
		}
		if err != nil || n < last {
			t.Errorf("document %d is value %d, %v; %d was acknowledged", i, n, err, last)
		}
	}
}
