package agent_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// expectShown waits until "pulls show" prints a match of each pattern. A space stands for one or more.
func (f *fleet) expectShown(name string, patterns ...string) (out string) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		out = f.run("pulls", "show", name)
		for _, pattern := range patterns {
			if !regexp.MustCompile(strings.ReplaceAll(pattern, " ", " +")).MatchString(out) {
				return fmt.Errorf("no %q in:\n%s", pattern, out)
			}
		}
		return nil
	})
	f.t.Logf("pulls show %s:\n%s", name, out)
	return out
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestShowExplainsARefusedApplyAfterItsReplicaWasKilled(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := queueFleet(t, atlantistest.Options{StandIn: true}).pair()
	p := f.Open("a")
	p.Expect("1 to add")
	owner, other := f.sides(p)
	waiter := f.Open("a")
	waiter.Expect(position(1))
	f.expectShown(nameOf(waiter), `/a/default/ 1 pull request`, `\nplan queued`)

	f.run("locks", "maintenance", "start", "--freeze", "--user=ann", "--reason=year end")
	f.Forge.RefuseAgentComments(http.StatusTooManyRequests)
	p.Comment("atlantis apply -d a")
	refusal := owner.Name + ` \w+ apply -d a refused .*ann.* froze .*year end`
	f.expectShown(nameOf(p), refusal, "state ready", `UNPOSTED NOTICE\n.*year end`, `/a/default/ \w+ \d`)

	owner.Kill()
	f.Forge.RefuseAgentComments(0)
	p.ExpectNotice("year end")
	f.expectShown(nameOf(p), refusal+`(?s:.*)Z `+other.Name+" - - took-over", "owner "+other.Name)

	p.Close()
	f.expectShown(nameOf(p), "state untracked")
	other.Kill()
	if out := f.expectShown(nameOf(p), refusal, " close "); len(regexp.MustCompile(` {2}refused {2}`).FindAllString(out, -1)) != 1 {
		t.Error("the refusal is not listed exactly once")
	}
	f.ExpectApplied()
}

// Pull requests that have only a lock, only a history or only an owner are found, and their text is escaped.
func TestShowWithoutReplicas(t *testing.T) {
	t.Parallel()
	f, ctx := &fleet{t: t, nodes: e2e.Start(t, 1)}, t.Context()
	c, err := client.New(client.Config{Endpoints: f.nodes.GRPC(), ExactValues: true})
	noError(t, err)
	defer c.Close()
	store := ledger.Store{Client: c, Namespace: lockcluster.DefaultNamespace}
	save := func(host string, number int, state ledger.State) (fence ledger.Fence) {
		testutil.WaitFor(t, patience, func() (err error) { // until the node has registered its level
			fence, err = store.Claim(ctx, ledger.PullID{Host: host, Repo: "acme/infra", Number: number}, ledger.Owner{}, ledger.Replica{Name: "gone"})
			return err
		})
		_, err := store.Save(ctx, fence, &state)
		noError(t, err)
		return fence
	}
	state := ledger.State{Seal: ledger.Seal{Holder: "B"}, Notices: []ledger.Notice{{Text: "one\ntwo"}}}
	save("a.example", 10, state)
	f.expectShown("acme/infra#10", "waiting for a replica", `one\\ntwo`, "no events", "copy on -")
	holder, err := store.Admit(ctx, ledger.Replica{Name: "b", Boot: "B"}, patience)
	noError(t, err)
	noError(t, holder.Renew(ctx, nil))
	f.expectShown("acme/infra#10", "copy on b")

	state.Record(ledger.Event{User: "\x1b[2J", Command: "\u202e", Reason: "\r"})
	noError(t, store.Forget(ctx, save("a.example", 1, state)))
	f.expectShown("acme/infra#1", "untracked", `\\x1b\[2J \\u202e - \\r`)
	save("b.example", 1, state)
	f.expectShown("a.example/acme/infra#1", "untracked")
	for _, key := range []string{"history/acme/infra#1@b.example", "state/b.example::acme/infra::1"} {
		_, err = c.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.AgentNamespace(store.Namespace), Key: key, Value: []byte("{")})
		noError(t, err)
	}
	f.expectShown("b.example/acme/infra#1", "its record cannot be read", "the history cannot be read")

	for number, host := range map[int]string{2: "", 3: "a.example"} {
		key := lockcluster.Key{Namespace: store.Namespace, Repo: "acme/infra", Path: "in" + host, Workspace: "default"}
		_, err = c.Acquire(ctx, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{Host: host, Repo: key.Repo, Pull: number}})
		noError(t, err)
		f.expectShown(fmt.Sprintf("acme/infra#%d", number), "it holds locks", key.Text())
	}
	for name, want := range map[string]error{
		"acme/infra#1": lockcluster.ErrInvalid, "acme/infra": lockcluster.ErrInvalid, "#2": lockcluster.ErrInvalid, "\xff#2": lockcluster.ErrInvalid,
		"acme/infra#0": agent.ErrUnknownPull, "acme/infra#4": agent.ErrUnknownPull, "c.example/acme/infra#3": agent.ErrUnknownPull,
	} {
		if _, err := agent.NewAdmin(c, "").Show(ctx, name); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", name, err, want)
		}
	}
}

// secretArgument is a plan argument or import ID.
const secretArgument = "hunter2"

func TestViewersSeeNoArguments(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	c := startSecuredCluster(t)
	f := c.fleet(t, atlantistest.Options{StandIn: true})
	f.start("a")
	p := f.Open("a")
	p.Expect("1 to add")
	plan := "atlantis plan -d a -- -var=password=" + secretArgument
	p.Comment(plan).Expect("Ran Plan")
	f.run("locks", "maintenance", "start", "--freeze", "--user=ann", "--reason=year end")
	p.Comment("atlantis import -d a x.y " + secretArgument).ExpectNotice("year end")
	p.Comment("atlantis plan -var=password=" + secretArgument).Expect()
	hold := f.Hold(atlantistest.Plan, "a")
	defer hold.Release()
	p.Comment(plan)
	hold.Wait()
	p.Comment(plan)
	seen := f.expectShown(nameOf(p), `plan -d a.* running \w+ \d`, `plan waiting - \d`, "import -d a.* refused")

	v := newViewer(t, c)
	route := fmt.Sprintf("/api/enhanced-locks/pull?repo=%s&pull=%d", atlantistest.RepoName, p.Number)
	var details agent.PullDetails
	noError(t, json.Unmarshal([]byte(v.get(route, http.StatusOK)), &details))
	if len(details.Commands) != 2 || len(details.Events) == 0 || len(details.Locks) != 1 {
		t.Errorf("a viewer got %+v", details)
	}
	for path, status := range map[string]int{
		route: http.StatusOK, route + "0": http.StatusNotFound, route + "x": http.StatusBadRequest, route + "&namespace=default%2Bagent": http.StatusBadRequest,
		"/": http.StatusOK, "/?view=queues": http.StatusOK, "/?view=replicas": http.StatusForbidden, "/?view=audit": http.StatusForbidden,
		"/metrics": http.StatusOK, "/api/enhanced-locks/locks": http.StatusOK, "/api/enhanced-locks/data/validate": http.StatusOK,
		"/api/enhanced-locks/events?namespace=default%2Bagent": http.StatusForbidden,
	} {
		seen += v.get(path, status)
	}
	if seen += v.records(); strings.Contains(seen, secretArgument) {
		t.Error("a viewer can read an argument")
	}
	v.expectDenied("pulls", "show", nameOf(p))
	v.expectDenied("export", "--to=boltdb:"+filepath.Join(t.TempDir(), "atlantis.db"))
	v.expectDenied("cluster", "snapshot", "save", filepath.Join(t.TempDir(), "backup"))
	newViewer(t, c, "--namespace=other").get(route, http.StatusForbidden)
	v.config.Token = ""
	v.get(route, http.StatusUnauthorized)
}

// viewer is a user with that role.
type viewer struct {
	t         *testing.T
	cluster   *securedCluster
	config    client.Config
	tokenFile string
}

func newViewer(t *testing.T, c *securedCluster, flags ...string) *viewer {
	t.Helper()
	dir := t.TempDir()
	v := &viewer{t: t, cluster: c, tokenFile: filepath.Join(dir, "token")}
	_, err := c.Run(t.Context(), append([]string{"user", "add", "viewer" + filepath.Base(dir), "--role=viewer", "--out=" + v.tokenFile}, flags...)...)
	noError(t, err)
	token, err := os.ReadFile(v.tokenFile)
	noError(t, err)
	pem, err := c.Run(t.Context(), "tls", "ca")
	noError(t, err)
	v.config = client.Config{Endpoints: c.GRPC(), Token: strings.TrimSpace(string(token))}
	v.config.TLS, err = auth.ClientConfig(pem)
	noError(t, err)
	return v
}

func (v *viewer) get(path string, status int) string {
	v.t.Helper()
	req, err := http.NewRequestWithContext(v.t.Context(), http.MethodGet, "https://"+v.cluster.All[0].HTTP+path, nil)
	noError(v.t, err)
	req.SetBasicAuth("", v.config.Token)
	config := v.config.TLS.Clone()
	config.NextProtos = nil
	resp, err := (&http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Do(req)
	noError(v.t, err)
	defer resp.Body.Close()
	if resp.StatusCode != status {
		v.t.Errorf("%s: status %d, want %d", path, resp.StatusCode, status)
		return ""
	}
	body, err := io.ReadAll(resp.Body)
	noError(v.t, err)
	return string(body)
}

// records checks that the agents' records are denied. It returns all values of Atlantis's namespace, unredacted,
// which covers what gRPC and Redis show of them.
func (v *viewer) records() string {
	v.t.Helper()
	ctx, admin, books := v.t.Context(), v.cluster.client, lockcluster.AgentNamespace(lockcluster.DefaultNamespace)
	c, err := client.New(v.config)
	noError(v.t, err)
	defer c.Close()
	docs, err := admin.ListDocuments(ctx, books, "")
	noError(v.t, err)
	docs = slices.DeleteFunc(docs, func(d lockcluster.Document) bool { return !strings.Contains(string(d.Value), secretArgument) })
	if len(docs) == 0 {
		v.t.Error("no record holds the argument")
	}
	for _, doc := range docs {
		_, _, getErr := c.GetDocument(ctx, books, doc.Key)
		_, listErr := c.ListDocuments(ctx, books, doc.Key)
		if !errors.Is(getErr, lockcluster.ErrDenied) || !errors.Is(listErr, lockcluster.ErrDenied) {
			v.t.Errorf("%s is not denied: get: %v, list: %v", doc.Key, getErr, listErr)
		}
	}
	statuses, err := (&ledger.Store{Client: admin, Namespace: lockcluster.DefaultNamespace}).Statuses(ctx)
	noError(v.t, err)
	var values []byte
	for _, status := range statuses {
		values = append(values, status.Stored...)
		for _, lock := range status.Locks {
			values = append(values, lock.Value...)
		}
	}
	return string(values)
}

func (v *viewer) expectDenied(args ...string) {
	v.t.Helper()
	flags := []string{"--token-file=" + v.tokenFile, "--endpoints=" + strings.Join(v.config.Endpoints, ",")}
	cmd := exec.CommandContext(v.t.Context(), command(v.t), slices.Concat(args, v.cluster.credentials, flags)...)
	cmd.Env = testutil.Environ()
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "takes the role") {
		v.t.Errorf("%q was not denied: %s", args, out)
	}
}
