package e2e

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

const (
	// unreadConns clients ask for the largest document and do not read it.
	unreadConns = 200
	// unreadGrowthMax is how much memory that may cost a node. The answers have 1,600 MiB.
	unreadGrowthMax = 300 << 20
)

// Redis clients that ask for a large document and do not read it cost a node
// little memory; other clients are served meanwhile, and those are disconnected.
func TestUnreadRedisAnswers(t *testing.T) {
	testutil.Long(t)
	n := startWithDocument(t)
	before := residentBytes(t, n)
	for range unreadConns {
		c, err := net.Dial("tcp", n.RESP)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write([]byte("GET document\r\n")); err != nil {
			t.Fatal(err)
		}
	}
	checkServed(t, n, before)
	waitDisconnected(t, n, "lockcluster_resp_stalled_clients_total")
}

// The same over gRPC, where a client may also read the connection and leave the
// answers alone, by HTTP/2's flow control.
func TestUnreadGRPCAnswers(t *testing.T) {
	testutil.Long(t)
	t.Setenv("GOMEMLIMIT", "1GiB") // of which 128 MiB are for clients
	n := startWithDocument(t)
	before := residentBytes(t, n)
	for i := range unreadConns / 10 {
		var opts []grpc.DialOption
		if i%2 == 0 { // the server may send all answers at once, and the connection is not read
			opts = append(opts, grpc.WithStaticStreamWindowSize(1<<30), grpc.WithStaticConnWindowSize(1<<30))
		}
		c := testutil.DialUnread(t, n.GRPC, opts...)
		for range 10 {
			if err := testutil.AskUnread(t.Context(), c, pb.LockService_GetDocument_FullMethodName, &pb.GetDocumentRequest{Key: "document"}); err != nil {
				t.Fatal(err)
			}
			if i%2 == 0 {
				c.Pause()
			}
		}
	}
	checkServed(t, n, before)
	waitDisconnected(t, n, "lockcluster_rpc_stalled_clients_total")
}

// startWithDocument starts a node that holds a document of the largest size.
func startWithDocument(t *testing.T) *Node {
	t.Helper()
	if _, err := os.Stat("/proc/self/status"); err != nil {
		t.Skip("resident memory is read from /proc, which is not here")
	}
	n := Start(t, 1).All[0]
	client := redis.NewClient(&redis.Options{Addr: n.RESP})
	defer client.Close()
	// What is not JSON is not given to gRPC clients.
	document := fmt.Sprintf("%q", strings.Repeat("x", lockcluster.ValueSizeMax-2))
	testutil.WaitFor(t, time.Minute, func() error { return client.Set(t.Context(), "document", document, 0).Err() })
	return n
}

// checkServed locks and unlocks for some seconds and watches the node's memory.
func checkServed(t *testing.T, n *Node, before int64) {
	t.Helper()
	client := redis.NewClient(&redis.Options{Addr: n.RESP})
	defer client.Close()
	peak, slowest, rounds := before, time.Duration(0), 0
	for begun := time.Now(); time.Since(begun) < 5*time.Second; rounds++ {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		from := time.Now()
		key := fmt.Sprintf("key-%d", rounds)
		if err := client.Set(ctx, key, "value", 0).Err(); err != nil {
			t.Errorf("set beside unread answers: %v", err)
		} else if got, err := client.Get(ctx, key).Result(); err != nil || got != "value" {
			t.Errorf("get beside unread answers: %q, %v", got, err)
		}
		slowest = max(slowest, time.Since(from))
		cancel()
		peak = max(peak, residentBytes(t, n))
	}
	if held, err := metric(t, n, "lockcluster_client_memory_bytes"); err == nil {
		t.Logf("%d MiB are held for clients", int64(held)>>20)
	}
	t.Logf("%d MiB before, at most %d MiB after; %d rounds of another client, the slowest took %v", before>>20, peak>>20, rounds, slowest)
	if peak-before > unreadGrowthMax {
		t.Errorf("the node grew by %d MiB, more than %d", (peak-before)>>20, unreadGrowthMax>>20)
	}
}

// residentBytes is the node's resident memory.
func residentBytes(t *testing.T, n *Node) int64 {
	t.Helper()
	n.mu.Lock()
	pid := n.cmd.Process.Pid
	n.mu.Unlock()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", pid))
	if err != nil {
		t.Fatalf("the node is gone: %v", err)
	}
	pages, err := strconv.ParseInt(string(bytes.Fields(b)[1]), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return pages * int64(os.Getpagesize())
}

// waitDisconnected waits until no memory is held for clients. counter counts
// those that were disconnected.
func waitDisconnected(t *testing.T, n *Node, counter string) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		held, err := metric(t, n, "lockcluster_client_memory_bytes")
		if err != nil || held > 0 {
			return fmt.Errorf("%v bytes are held: %w", held, err)
		}
		if cut, err := metric(t, n, counter); err != nil || cut == 0 {
			return fmt.Errorf("%s is %v: %w", counter, cut, err)
		}
		return nil
	})
}

// metric returns the value of a metric without labels.
func metric(t *testing.T, n *Node, name string) (float64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTP+"/metrics", http.NoBody)
	if err != nil {
		return 0, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if value, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			return strconv.ParseFloat(value, 64)
		}
	}
	return 0, fmt.Errorf("no metric %s: %w", name, lines.Err())
}
