package vcs

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const openPull = `{"state":"open","head":{"sha":"abc"}}`

var pull = Pull{Host: "127.0.0.1", Repo: "acme/infra", Number: 7}

// rig is a client and its forge. Every secret contains "hush".
type rig struct {
	*Client
	registry    *prometheus.Registry
	gets, posts atomic.Int32
}

func newRig(t *testing.T, kind forge.Kind, handler http.HandlerFunc, changes ...func(*Config)) *rig {
	t.Helper()
	r := &rig{registry: prometheus.NewRegistry()}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet {
			r.gets.Add(1)
		} else {
			r.posts.Add(1)
		}
		handler(w, req)
	}))
	t.Cleanup(server.Close)
	address := "https://user:hush@" + server.Listener.Addr().String()
	cfg := Config{Accounts: []Account{{Forge: kind, Address: address, Token: "hush"}}, Allowlist: "*", StatusName: "atlantis", CADirs: t.TempDir()}
	ok(t, os.WriteFile(filepath.Join(cfg.CADirs, "ca"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	for _, change := range changes {
		change(&cfg)
	}
	r.Client = New(cfg, r.registry)
	return r
}

func (r *rig) expectCounts(t *testing.T, want string) {
	t.Helper()
	families, err := r.registry.Gather()
	ok(t, err)
	var got []string
	for _, m := range families[0].GetMetric() {
		if n := m.GetCounter().GetValue(); n > 0 {
			got = append(got, fmt.Sprintf("%s/%s=%g", m.GetLabel()[0].GetValue(), m.GetLabel()[1].GetValue(), n))
		}
	}
	if strings.Join(got, " ") != want {
		t.Errorf("counted %v, want %s", got, want)
	}
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func fails(t *testing.T, err error) {
	t.Helper()
	if err == nil || strings.Contains(err.Error(), "hush") {
		t.Errorf("got %v, want an error without secrets", err)
	}
}

func respond(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if header != nil {
			w.Header().Set(header[0], header[1])
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func TestOnlyAnExplicitStateIsClosed(t *testing.T) {
	for kind, states := range map[forge.Kind]map[string]State{
		forge.GitHub:          {"open": Open, "closed": Closed, "hush": 0},
		forge.Gitea:           {"open": Open, "closed": Closed, "": 0},
		forge.GitLab:          {"opened": Open, "closed": Closed, "merged": Closed, "locked": 0},
		forge.BitbucketCloud:  {"OPEN": Open, "MERGED": Closed, "DECLINED": Closed, "QUEUED": 0},
		forge.BitbucketServer: {"OPEN": Open, "MERGED": Closed, "DECLINED": Closed, "": 0},
		forge.Azure:           {"active": Open, "completed": Closed, "abandoned": Closed, "notSet": 0},
	} {
		p, field := pull, "state"
		if kind == forge.Azure {
			p.Repo, field = "acme/project/infra", "status"
		}
		for value, want := range states {
			r := newRig(t, kind, respond(200, fmt.Sprintf(`{%q:%q,"values":[{"name":"acme","key":"A"}]}`, field, value)))
			got, err := r.State(t.Context(), p)
			if got != want || (err != nil) != (want == 0) {
				t.Errorf("%s %q: got %d, %v; want %d", kind, value, got, err, want)
			}
			// The response has no head commit, which matters only if the pull request is not closed.
			err = r.FailChecks(t.Context(), p, []string{"plan"}, "")
			if (err == nil) != (want == Closed) || r.posts.Load() != 0 {
				t.Errorf("%s %q: FailChecks made %d writes and returned %v", kind, value, r.posts.Load(), err)
			}
		}
	}
}

func TestFailuresAreCountedAndRevealNothing(t *testing.T) {
	const closed, limited = `{"state":"closed","title":"hush"}`, "read/not-sent=1 read/rate-limited=1"
	for name, c := range map[string]struct {
		handler  http.HandlerFunc
		requests int32
		counts   string
	}{
		"401":             {respond(401, closed), 2, "read/refused=2"},
		"403":             {respond(403, closed), 2, "read/refused=2"},
		"sign-in page":    {respond(203, closed), 2, "read/refused=2"},
		"404":             {respond(404, closed), 2, "read/not-found=2"},
		"500":             {respond(500, closed), 2, "read/error=2"},
		"redirect":        {respond(307, closed, "Location", "/hush"), 2, "read/error=2"},
		"wrong type":      {respond(200, `{"state":"closed","head":"hush"}`), 2, "read/error=2"},
		"too large":       {respond(200, closed+strings.Repeat(" ", maxResponse)), 2, "read/error=2"},
		"cut off":         {respond(200, closed, "Content-Length", "999"), 2, "read/error=2"},
		"invalid HTTP":    {respond(200, closed, "Transfer-Encoding", "hush"), 2, "read/error=2"},
		"429":             {respond(429, closed), 1, limited},
		"quota":           {respond(403, closed, "X-RateLimit-Remaining", "0"), 1, limited},
		"Retry-After":     {respond(403, closed, "Retry-After", "60"), 1, limited},
		"secondary limit": {respond(403, "You have exceeded a secondary rate limit"), 1, limited},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, forge.GitHub, c.handler)
			first, err := r.State(t.Context(), pull)
			fails(t, err)
			fails(t, r.FailChecks(t.Context(), pull, []string{"plan"}, ""))
			if first != 0 || r.gets.Load() != c.requests {
				t.Errorf("got state %d and %d requests, want 0 and %d", first, r.gets.Load(), c.requests)
			}
			r.expectCounts(t, c.counts)
		})
	}
}

func TestUnusableSettingsSendNothing(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"unknown CA":    func(c *Config) { c.CADirs = "" },
		"address":       func(c *Config) { c.Accounts[0].Address += "x" },
		"no token":      func(c *Config) { c.Accounts[0].Token = "" },
		"no token file": func(c *Config) { c.Accounts[0].TokenFile = "hush" },
		"App key":       func(c *Config) { c.Accounts[0].App = App{ID: 1, Key: "hush"} },
		"two forges on one host": func(c *Config) {
			c.Accounts = append(c.Accounts, Account{Forge: forge.Gitea, Address: c.Accounts[0].Address, Token: "hush"})
		},
	} {
		r := newRig(t, forge.GitHub, respond(200, openPull), change)
		fails(t, r.Comment(t.Context(), pull, "text"))
		if r.gets.Load()+r.posts.Load() != 0 {
			t.Errorf("%s: a request was sent", name)
		}
	}
}

func TestRateLimitEnds(t *testing.T) {
	t.Parallel()
	r, start := newRig(t, forge.GitHub, respond(429, "", "Retry-After", "1")), time.Now()
	testutil.WaitFor(t, 30*time.Second, func() error {
		err := r.Comment(t.Context(), pull, "text")
		if r.posts.Load() < 2 {
			return err
		}
		return nil
	})
	if time.Since(start) < time.Second {
		t.Error("the second request came before Retry-After")
	}
}

func TestRetryAfter(t *testing.T) {
	for want, headers := range map[time.Duration][]http.Header{
		5 * time.Second: {
			{"Retry-After": {"5"}, "X-Ratelimit-Remaining": {"9"}, "X-Ratelimit-Reset": {"900"}},
			{"Retry-After": {"Thu, 01 Jan 1970 00:01:05 GMT"}},
			{"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {"65"}},
			{"Ratelimit-Remaining": {"0"}, "Ratelimit-Reset": {"65"}},
		},
		defaultPause: {{}, {"Retry-After": {"-1"}}, {"Retry-After": {"soon"}}, {"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {"1"}}},
		maxPause:     {{"Retry-After": {"99999999999999999999"}}},
	} {
		for _, h := range headers {
			if got := retryAfter(h, time.Unix(60, 0)); got != want {
				t.Errorf("%v: got %s, want %s", h, got, want)
			}
		}
	}
}

func TestHungForge(t *testing.T) {
	t.Parallel()
	r := newRig(t, forge.GitHub, func(_ http.ResponseWriter, req *http.Request) { <-req.Context().Done() })
	var calls sync.WaitGroup
	for range maxConcurrent {
		calls.Go(func() { fails(t, r.FailChecks(t.Context(), pull, nil, "")) })
	}
	testutil.WaitFor(t, requestTimeout, func() error {
		if r.gets.Load() < maxConcurrent {
			return errors.New("a slot is free")
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	fails(t, r.FailChecks(ctx, pull, nil, ""))
	calls.Wait()
	r.expectCounts(t, "read/not-sent=1 read/timeout=4")
}

func TestAnotherHostNeedsTheForgesConfirmation(t *testing.T) {
	for kind, body := range map[forge.Kind]string{
		forge.GitHub: `{"state":"closed","base":{"repo":{"clone_url":"https://Public.test:8443/a"}}}`,
		forge.GitLab: `{"state":"closed","web_url":"https://public.test/a"}`,
		forge.Azure:  `{"status":"abandoned","repository":{"webUrl":"https://public.test/a"}}`,
	} {
		r := newRig(t, kind, respond(200, body))
		for host, want := range map[string]error{"public.test": nil, "other.test": ErrOtherHost} {
			p := Pull{kind, host, pull.Repo, 7}
			if kind == forge.Azure {
				p.Repo = "acme/project/infra"
			}
			state, err := r.State(t.Context(), p)
			commentErr := r.Comment(t.Context(), p, "text")
			if !errors.Is(err, want) || !errors.Is(commentErr, want) || (state == Closed) != (want == nil) {
				t.Errorf("%s %s: got %d, %v and %v; want %v", kind, host, state, err, commentErr, want)
			}
		}
		r.expectCounts(t, "comment/ok=1 read/ok=4")
	}
}

func TestAllowlist(t *testing.T) {
	for list, want := range map[string]error{
		"127.0.0.1/ACME/*": nil, "x,127.0.0.1/acme/infra": nil, "x/*fra": nil, "*,!*-test": nil, "": ErrNoCredentials,
		"127.0.0.1/acme/inf": ErrNotAllowed, "other.test/*": ErrNotAllowed, "!*/infra,*": ErrNotAllowed, "*,!127.*": ErrNotAllowed,
	} {
		r := newRig(t, forge.GitHub, respond(201, ""), func(c *Config) { c.Allowlist = list })
		err := r.Comment(t.Context(), pull, "text")
		if !errors.Is(err, want) || (r.posts.Load() == 1) != (want == nil) {
			t.Errorf("%q: got %v and %d requests, want %v", list, err, r.posts.Load(), want)
		}
	}
}

func TestRepositoryNamesStayNames(t *testing.T) {
	r := newRig(t, forge.GitHub, func(_ http.ResponseWriter, req *http.Request) {
		if req.RequestURI != "/api/v3/repos/a%3Fb/c%23%252F/issues/7/comments" {
			t.Errorf("got a request for %s", req.RequestURI)
		}
	})
	ok(t, r.Comment(t.Context(), Pull{Host: pull.Host, Repo: "a?b/c#%2F", Number: 7}, "text"))
	for _, repo := range []string{"", "a", "../a", "a/.", "a/", "a/b/contents"} {
		fails(t, r.Comment(t.Context(), Pull{Host: pull.Host, Repo: repo, Number: 7}, "text"))
	}
}

func TestBitbucketProjectNameIsNotAKey(t *testing.T) {
	r := newRig(t, forge.BitbucketServer, respond(200, `{"state":"MERGED","values":[{"name":"acme 2","key":"acme"}]}`))
	for range 2 {
		_, err := r.State(t.Context(), pull)
		if !errors.Is(err, ErrNoCredentials) {
			t.Errorf("got %v", err)
		}
	}
	r.expectCounts(t, "read/ok=1")
}

func TestGitLabRejectsChecks(t *testing.T) {
	r := newRig(t, forge.GitLab, func(w http.ResponseWriter, req *http.Request) {
		var status struct{ Context, Description string }
		_ = json.NewDecoder(req.Body).Decode(&status)
		if len([]rune(status.Description)) > maxDescription {
			t.Error("the description is too long")
		}
		map[string]http.HandlerFunc{
			"":                      respond(200, `{"state":"opened","sha":"abc"}`),
			"atlantis/plan":         respond(409, ""),
			"atlantis/policy_check": respond(400, `{"message":"Cannot transition status via :drop from :success"}`),
			"atlantis/apply":        respond(400, `{"message":"Cannot transition status via :drop from :failed"}`),
		}[status.Context](w, req)
	})
	ok(t, r.FailChecks(t.Context(), pull, []string{"apply"}, strings.Repeat("ü", 200)))
	fails(t, r.FailChecks(t.Context(), pull, []string{"plan", "policy_check", "apply"}, ""))
	r.expectCounts(t, "check/error=2 check/ok=2 read/ok=6")
}

func TestTokenFileIsReadForEachRequest(t *testing.T) {
	var got atomic.Value
	file := filepath.Join(t.TempDir(), "token")
	r := newRig(t, forge.GitHub, func(_ http.ResponseWriter, req *http.Request) {
		_, token, _ := req.BasicAuth()
		got.Store(token)
	}, func(c *Config) { c.Accounts[0].TokenFile = file })
	for _, step := range [][2]string{{"old", "old"}, {"", "old"}, {"new", "new"}} {
		content, token := step[0], step[1]
		ok(t, os.WriteFile(file, []byte(content+"\n"), 0o600))
		ok(t, r.Comment(t.Context(), pull, "text"))
		if got.Load() != token {
			t.Errorf("sent %q, want %q", got.Load(), token)
		}
	}
}

func TestAppToken(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	ok(t, err)
	app := App{ID: 1, Key: string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))}
	for name, c := range map[string]struct {
		installations string
		lifetime      time.Duration
		status        int
		counts        string
	}{
		"cached":            {`[{"id":1}]`, time.Hour, 201, "comment/ok=2 token/ok=2"},
		"about to expire":   {`[{"id":1}]`, 30 * time.Second, 201, "comment/ok=2 token/ok=3"},
		"revoked":           {`[{"id":1}]`, time.Hour, 401, "comment/refused=2 token/ok=4"},
		"two installations": {`[{"id":1},{"id":2}]`, time.Hour, 201, "comment/not-sent=2 token/ok=2"},
	} {
		t.Run(name, func(t *testing.T) {
			mux := http.NewServeMux()
			mux.Handle("/api/v3/app/installations", respond(200, c.installations))
			mux.Handle("/api/v3/app/installations/1/access_tokens", respond(201, `{"token":"hush","expires_at":"`+time.Now().Add(c.lifetime).Format(time.RFC3339)+`"}`))
			mux.Handle("/api/v3/repos/", respond(c.status, ""))
			r := newRig(t, forge.GitHub, mux.ServeHTTP, func(c *Config) { c.Accounts[0].App = app })
			for range 2 {
				_ = r.Comment(t.Context(), pull, "text")
			}
			r.expectCounts(t, c.counts)
		})
	}
}
