package agent_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// beginWebhook sends the head of a webhook, with the header that frames its body.
func (r *replica) beginWebhook(t *testing.T, framing string) net.Conn {
	t.Helper()
	conn, err := net.DialTimeout("tcp", r.addr, patience)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(patience))
	fmt.Fprintf(conn, "POST /events HTTP/1.1\r\nHost: atlantis.example\r\nX-Github-Event: issue_comment\r\n%s\r\n\r\n", framing)
	return conn
}

func statusLine(conn io.Reader) string {
	line, _ := bufio.NewReader(conn).ReadString('\n')
	return line
}

// The port refuses oversized webhooks early, and its API behaves like that of one Atlantis.
func TestPort(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle, f.atlantisFlags = true, []string{"--api-secret=" + apiSecret, "--enable-drift-detection"}
	f.agentFlags = append(f.agentFlags, "--grace=1m")
	older, younger := f.start("b"), f.start("a")
	secret := http.Header{"X-Atlantis-Token": {apiSecret}}
	const driftStatus = "/api/drift/status?type=Github&repository=" + atlantistest.RepoName
	detection := fmt.Sprintf(`{"repository":%q,"ref":"main","type":"Github","paths":[{"directory":"a"}]}`, atlantistest.RepoName)

	t.Run("oversized webhooks", func(t *testing.T) {
		logPeak := func(when string) {
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", older.PID))
			t.Logf("%s %s", regexp.MustCompile(`VmHWM.*`).Find(status), when)
		}
		logPeak("at rest")
		chunk := fmt.Appendf(nil, "%x\r\n%s\r\n", 30<<20, bytes.Repeat([]byte("x"), 30<<20))
		length := fmt.Sprint("Content-Length: ", len(chunk))
		for _, framing := range []string{length, "Transfer-Encoding: chunked"} {
			var senders sync.WaitGroup
			for range 10 {
				conn := older.beginWebhook(t, framing)
				senders.Go(func() { conn.Write(chunk) })
				senders.Go(func() {
					if got := statusLine(conn); !strings.Contains(got, "413") && !strings.Contains(got, "503") {
						t.Errorf("%s: got %q", framing, got)
					}
				})
			}
			senders.Wait()
			logPeak("after ten with " + framing)
		}
		if got := statusLine(older.beginWebhook(t, length)); !strings.Contains(got, "413") {
			t.Errorf("before the body was sent: got %q, want 413", got)
		}
	})
	t.Run("errors are JSON", func(t *testing.T) {
		older.expect(t, http.MethodPost, "/api/plan", secret, http.StatusBadRequest, `"error":`)
	})
	t.Run("one drift status", func(t *testing.T) {
		if status, body := call(t, http.MethodPost, younger.URL+"/api/drift/detect", secret, detection); status != http.StatusOK {
			t.Fatalf("%d %s", status, body)
		}
		for _, r := range []*replica{younger, older} {
			r.expect(t, http.MethodGet, driftStatus, secret, http.StatusOK, `"directory":"a"`)
			r.expect(t, http.MethodGet, driftStatus, nil, http.StatusUnauthorized, "")
		}
	})
	t.Run("a stop waits for a drift detection", func(t *testing.T) {
		hold := f.Hold(atlantistest.Plan, "a")
		result := make(chan int, 1)
		go func() {
			status, _ := call(t, http.MethodPost, older.URL+"/api/drift/detect", secret, detection)
			result <- status
		}()
		hold.Wait()
		older.Signal(syscall.SIGTERM)
		older.awaitUnready(t, "stopping")
		younger.Kill()
		testutil.WaitFor(t, patience, func() bool { // the results are now the other replica's
			status, body := call(t, http.MethodGet, older.URL+driftStatus, secret, "")
			return status == http.StatusBadGateway && strings.Contains(body, `"success":false,"data":null,"error":{"code":`)
		})
		hold.Release()
		if status := <-result; status != http.StatusOK {
			t.Errorf("the detection ended with status %d", status)
		}
	})
}
