package agent_test

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/websocket"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const apiSecret = "api-secret"

// api calls /api/plan or /api/apply for a project of a pull request.
func (r *replica) api(t testing.TB, verb string, p *atlantistest.Pull, project string) (status int, text string) {
	t.Helper()
	return call(t, http.MethodPost, r.URL+"/api/"+verb, http.Header{"X-Atlantis-Token": {apiSecret}}, fmt.Sprintf(
		`{"Repository":%q,"Ref":"change-%d","Type":"Github","PR":%[2]d,"Paths":[{"Directory":%q,"Workspace":"default"}]}`,
		atlantistest.RepoName, p.Number, project))
}

// expect fails the test unless a request is answered with that status and text. It returns the body.
func (r *replica) expect(t testing.TB, method, path string, header http.Header, wantStatus int, wantText string) string {
	t.Helper()
	status, body := call(t, method, r.URL+path, header, "")
	if status != wantStatus || !strings.Contains(body, wantText) {
		t.Fatalf("%s %s at %s: got %d, want %d with %q:\n%.2000s", method, path, r.Name, status, wantStatus, wantText, body)
	}
	return body
}

func (r *replica) awaitUnready(t testing.TB, reason string) {
	t.Helper()
	testutil.WaitFor(t, patience, func() bool {
		status, body := call(t, http.MethodGet, r.URL+"/readyz", nil, "")
		return status == http.StatusServiceUnavailable && strings.Contains(body, reason)
	})
}

// lockQuery is the query with which Atlantis's lock page discards a lock.
func lockQuery(project string) string {
	return "?id=" + url.QueryEscape(url.QueryEscape(projectLockKey(project)))
}

func TestOneAddress(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	const get, post, del = http.MethodGet, http.MethodPost, http.MethodDelete
	key, tokenFile := writeTemp(t, "cluster.key", auth.NewKey().Text()+"\n"), filepath.Join(t.TempDir(), "token")
	f := fleetOn(t, e2e.Setup{
		Nodes: 1, CLI: []string{"LOCKCLUSTER_CLUSTER_KEY_FILE=" + key}, Args: func(string) []string { return []string{"--cluster-key-file", key} },
	}.Start(t), atlantistest.Options{RunSteps: true})
	f.run("user", "add", "atlantis", "--role=client", "--out="+tokenFile)
	caFlag := "--ca-file=" + writeTemp(t, "ca.pem", f.run("tls", "ca"))
	f.launch(f.argv("a", testutil.FreeAddr(t), caFlag)).expectFailure(t, "the cluster rejects the agent")
	f.agentFlags = append(f.agentFlags, caFlag, "--token-file="+tokenFile)
	f.atlantisFlags = []string{"--web-basic-auth", "--web-username=ops", "--web-password=secret", "--api-secret=" + apiSecret}
	user := http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte("ops:secret"))}}
	pull := f.pair().Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")
	owner, other := f.sides(pull)

	// Pages and probes.
	for _, path := range []string{"/", "/lock" + lockQuery("a"), "/metrics"} {
		other.expect(t, get, path, nil, http.StatusUnauthorized, "")
	}
	other.expect(t, get, "/", user, http.StatusOK, atlantistest.RepoName)
	other.expect(t, get, "/lock"+lockQuery("a"), user, http.StatusOK, "Discard Plan")
	other.expect(t, get, "/healthz", nil, http.StatusOK, "ok")
	other.expect(t, get, "/readyz", nil, http.StatusOK, "ok")
	other.expect(t, get, "/metrics", user, http.StatusOK, "\nlockcluster_agent_replicas 2\n")
	owner.expect(t, get, "/metrics", user, http.StatusOK, "\nlockcluster_agent_pulls 2\n") // one keeps it busy

	// The cluster's API takes the caller's token, never the agent's.
	token, err := os.ReadFile(tokenFile)
	if err != nil {
		t.Fatal(err)
	}
	other.expect(t, get, "/api/enhanced-locks/locks", nil, http.StatusUnauthorized, "")
	other.expect(t, get, "/api/enhanced-locks/locks", user, http.StatusUnauthorized, "")
	other.expect(t, get, "/api/enhanced-locks/locks", http.Header{"Authorization": {"Bearer " + string(bytes.TrimSpace(token))}}, http.StatusOK, atlantistest.RepoName)

	// The log of a job that the owner ran.
	job := regexp.MustCompile(`/jobs/[0-9a-f-]{36}`).FindString(owner.expect(t, get, "/", user, http.StatusOK, "/jobs/"))
	other.expect(t, get, job, user, http.StatusOK, "WebSocket")
	other.expect(t, get, job+"/ws", nil, http.StatusUnauthorized, "")
	if log := readJobLog(t, other.URL, job, user); !strings.Contains(log, "Plan made") {
		t.Errorf("the job's log is %q", log)
	}

	// The global apply lock binds all replicas, and any of them lifts it.
	other.expect(t, post, "/apply/lock", user, http.StatusOK, "")
	pull.Comment("atlantis apply -d b").Expect("`atlantis apply` is disabled")
	f.awaitPull(pull, atRest) // an apply that waits behind a failed one is refused
	owner.expect(t, del, "/apply/unlock", user, http.StatusOK, "")
	pull.Comment("atlantis apply -d b").Expect("Apply complete!")

	// Discarding a lock.
	other.expect(t, del, "/locks"+lockQuery("a"), nil, http.StatusUnauthorized, "")
	other.expect(t, del, "/locks"+lockQuery("c"), user, http.StatusNotFound, "")
	other.expect(t, del, "/locks"+lockQuery("a"), user, http.StatusOK, "Deleted lock")
	pull.Expect("discarded")
	other.expectLocks(t, "b#1")
	pull.Comment("atlantis apply -d a").Expect()
	f.awaitPull(pull, atRest)
	f.ExpectApplied(pull.Change("b"))

	// Atlantis's API, which releases the pull request's locks afterwards.
	other.expect(t, post, "/api/apply", nil, http.StatusUnauthorized, "")
	for _, c := range []struct{ verb, want string }{{"plan", "Plan made"}, {"apply", "Apply complete!"}} {
		if status, body := other.api(t, c.verb, pull, "a"); status != http.StatusOK || !strings.Contains(body, c.want) {
			t.Fatalf("/api/%s: %d %s", c.verb, status, body)
		}
		other.expectLocks(t)
	}
	f.ExpectApplied(pull.Change("b"), pull.Change("a"))
	if _, err := os.Stat(filepath.Join(f.DataDir(other.Name), "repos", atlantistest.RepoName)); err == nil {
		t.Error("the replica that does not own the pull request has cloned it")
	}

	f.nodes.All[0].Kill()
	other.awaitUnready(t, "the lock cluster is unreachable")
}

func readJobLog(t *testing.T, base, job string, header http.Header) string {
	t.Helper()
	config, err := websocket.NewConfig("ws"+strings.TrimPrefix(base, "http")+job+"/ws", base)
	if err != nil {
		t.Fatal(err)
	}
	config.Header = header
	conn, err := config.DialContext(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(patience))
	log, _ := io.ReadAll(conn) // Atlantis ends a finished job's log by dropping the connection
	return string(log)
}

func TestAgentServesAtlantisCertificate(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	source := httptest.NewTLSServer(nil) // only for its certificate and client
	defer source.Close()
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.atlantisFlags = []string{
		"--ssl-cert-file=" + writeTemp(t, "cert.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}))),
		"--ssl-key-file=" + writeTemp(t, "key.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))),
	}
	addr := testutil.FreeAddr(t)
	f.launch(f.argv("secure", addr))
	for _, path := range []string{"/readyz", "/"} {
		testutil.WaitFor(t, patience, func() bool {
			resp, err := source.Client().Get("https://" + addr + path)
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		})
	}
	if status, _ := call(t, http.MethodGet, "http://"+addr+"/", nil, ""); status == http.StatusOK {
		t.Error("the page is served without TLS too")
	}

	// Other agents reach it at the same port.
	f.atlantisFlags, f.idle = nil, true
	plain := f.start("plain")
	f.run("replicas", "drain", "plain")
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.await(pull, "secure", agent.StateReady)
	plain.expect(t, http.MethodDelete, "/locks"+lockQuery("a"), nil, http.StatusOK, "Deleted lock")
	plain.expectLocks(t)
}

// padded returns the event with an unknown member of that size.
func padded(event fakeforge.Event, size int) fakeforge.Event {
	event.Body = append([]byte(`{"padding":"`+strings.Repeat("x", size)+`",`), event.Body[1:]...)
	return event
}

func TestInbox(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	r := f.start("a")
	send := func(event fakeforge.Event) fakeforge.Delivery {
		return f.Forge.Send(t.Context(), f.Forge.Webhook(), event)
	}
	pull := f.Open("a", "b")
	pull.Expect("Ran Plan for 2 projects")

	apply := pull.Forge.Comment("atlantis apply -d a")
	f.deliver(apply)
	pull.Expect("Apply complete!")
	if answer := f.deliver(apply); !strings.Contains(answer, "duplicate") {
		t.Errorf("a repeated delivery was answered with %q", answer)
	}
	large := padded(pull.Forge.Comment("atlantis apply -d b"), 20e6)
	first := send(large)
	if first.Err == nil {
		pull.Expect("Apply complete!")
	} else { // a loaded machine may miss the forge's deadline
		pull.ExpectNotice(textUnconfirmed)
		testutil.WaitFor(t, patience, func() error { return send(large).Err })
		pull.SkipTo("Apply complete!")
	}
	f.ExpectApplied(pull.Change("a"), pull.Change("b"))
	pull.Comment("atlantis help").Expect("Terraform Pull Request Automation")
	f.await(pull, "a", agent.StateReady)

	// While Atlantis is frozen, whatever is stored stays in the inbox.
	r.signalAtlantis(t, syscall.SIGSTOP)
	r.awaitUnready(t, "Atlantis does not respond")
	plan := pull.Forge.Comment("atlantis plan")
	for _, signature := range []string{"", "sha256=" + strings.Repeat("0", 64)} {
		header := http.Header{"X-Github-Event": {plan.Type}, "Content-Type": {"application/json"}, "X-Hub-Signature-256": {signature}}
		if status, body := call(t, http.MethodPost, f.Forge.Webhook(), header, string(plan.Body)); status != http.StatusBadRequest {
			t.Errorf("signature %q: %d %s", signature, status, body)
		}
	}
	for _, name := range []string{"../infra", "acme/../../infra", "/acme/infra", "acme/..", `acme\..\..`, "acme/in\x00fra", "acme/a::b", ""} {
		event := plan
		quoted := strings.ReplaceAll(strconv.Quote(name), `\x00`, `\u0000`)
		event.Body = bytes.ReplaceAll(plan.Body, []byte(strconv.Quote(atlantistest.RepoName)), []byte(quoted))
		if d := send(event); d.Status != http.StatusBadRequest || !strings.Contains(d.Response, "invalid repository name") {
			t.Errorf("repository %q: %d %s", name, d.Status, d.Response)
		}
	}
	if d := send(padded(plan, 25<<20)); d.Status != http.StatusRequestEntityTooLarge {
		t.Errorf("a payload above the limit: %v", d.Err)
	}
	if pulls, err := f.pulls(); err != nil || len(pulls) != 1 || pulls[0].Inbox != 0 {
		t.Fatalf("refused webhooks were stored: %+v (error: %v)", pulls, err)
	}

	f.deliver(plan)
	if answer := f.deliver(plan); !strings.Contains(answer, "duplicate") {
		t.Errorf("a pending delivery was answered with %q", answer)
	}
	stored := 1
	for ; stored < 2*ledger.PullEntriesMax; stored++ {
		plan.ID = strconv.Itoa(stored)
		if d := send(plan); d.Status == http.StatusServiceUnavailable && strings.Contains(d.Response, "full") {
			break
		} else if d.Err != nil {
			t.Fatal(d.Err)
		}
	}
	if stored < ledger.PullEntriesMax || stored == 2*ledger.PullEntriesMax {
		t.Errorf("stored %d webhooks, want about %d", stored, ledger.PullEntriesMax)
	}
	pull.ExpectNotice("was not run, because too many commands are waiting")
	second := f.Open("a") // is not affected
	if pulls, err := f.pulls(); err != nil || len(pulls) != 2 || pulls[0].Inbox != stored || pulls[1].Inbox != 1 {
		t.Errorf("want %d webhooks for #1 and one for #%d: %+v (error: %v)", stored, second.Number, pulls, err)
	}
	r.signalAtlantis(t, syscall.SIGCONT)
}
