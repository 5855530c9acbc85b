package node

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// consoleSite is a node, and an HTTP client of its console.
type consoleSite struct {
	*settingSite
	url       string
	transport http.RoundTripper
	tokens    map[string]string // by user
}

// startSecureConsole starts a node with queues, the operator olga, the viewer vic and the client atlantis.
func startSecureConsole(t *testing.T) *consoleSite {
	t.Helper()
	settings := nodeSettings(t)
	settings.ClusterKeyFile = filepath.Join(t.TempDir(), "key")
	must(t, auth.WriteNew(settings.ClusterKeyFile, auth.NewKey().Text()))
	must(t, settings.Complete())
	s := &consoleSite{settingSite: &settingSite{t: t, run: startRunner(t, settings)}, url: "https://" + settings.HTTPAddr, tokens: map[string]string{}}
	config := s.run.security.certificates.UserConfig()
	config.NextProtos = nil
	s.transport = &http.Transport{TLSClientConfig: config}
	testutil.WaitFor(t, browserPatience, s.run.node.Ready)
	s.set(lockcluster.FeaturePriorities.Setting(), "true")
	for name, role := range map[string]lockcluster.Role{"olga": lockcluster.RoleOperator, "vic": lockcluster.RoleViewer, "atlantis": lockcluster.RoleClient} {
		s.tokens[name] = auth.NewToken()
		hash := auth.HashToken(s.tokens[name])
		s.do(lockcluster.PutUser{Name: name, Role: role, Token: hash[:]})
	}
	return s
}

// expect sends a form as a user, with headers given as names and values, and checks the response.
func (s *consoleSite) expect(method, user, form string, status int, text string, headers ...string) string {
	s.t.Helper()
	address, body := s.url+"/?"+form, ""
	if method == http.MethodPost {
		address, body = s.url+"/", form
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, address, strings.NewReader(body))
	must(s.t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if user != "" {
		req.SetBasicAuth("any", s.tokens[user])
	}
	for pair := range slices.Chunk(headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	req.Host = req.Header.Get("Host")
	resp, err := s.transport.RoundTrip(req)
	must(s.t, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	must(s.t, err)
	if resp.StatusCode != status || !strings.Contains(string(page), text) {
		_, shown, _ := strings.Cut(string(page), "</style>")
		s.t.Fatalf("%s %s as %q %q: status %d, want %d and %q: %.100s\n%.3000s", method, form, user, headers, resp.StatusCode, status, text, page, shown)
	}
	return string(page)
}

func pullLock(repo, path string, pull int, user string, age time.Duration) lockcluster.Acquire {
	a := lockcluster.Acquire{
		Key:   lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: repo, Path: path, Workspace: "default"},
		Owner: lockcluster.Owner{Host: "github.com", Repo: repo, Pull: pull}, User: user, AcquiredAt: time.Now().Add(-age),
	}
	a.Value = compat.NewLockValue(lockcluster.Lock{Key: a.Key, Owner: a.Owner, User: user, AcquiredAt: a.AcquiredAt})
	return a
}

func (s *consoleSite) enqueue(a lockcluster.Acquire, reason string) lockcluster.Result {
	s.t.Helper()
	return s.do(lockcluster.AcquireBatch{Locks: []lockcluster.Acquire{a}, Wait: true, Timeout: time.Hour, Reason: reason})
}

// fill acquires n locks, each a minute younger than the one before.
func (s *consoleSite) fill(n int) {
	var wg sync.WaitGroup
	const workers = 100
	for worker := range workers {
		wg.Go(func() {
			for i := worker; i < n; i += workers {
				a := pullLock(fmt.Sprintf("acme/service-%d", i/4), []string{"dev", "staging", "prod", "dns"}[i%4], 100+i*7%900,
					[]string{"ann", "bo", "chen"}[i%3], time.Duration(n-i)*time.Minute)
				if res, err := s.run.node.Do(s.t.Context(), lockcluster.RequestID{}, a); err != nil || res.Status != lockcluster.StatusGranted {
					s.t.Errorf("acquire: %s %s %v", res.Status, res.Text, err)
				}
			}
		})
	}
	wg.Wait()
}

func releaseForm(l *lockcluster.Lock, reason string) string {
	return url.Values{"action": {"release"}, "target": {l.Key.Text()}, "grant": {l.Token.String()}, "reason": {reason}}.Encode()
}

// cpuTime returns what this process has used. Other load affects it less than it does wall time.
func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var usage syscall.Rusage
	must(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

const get, post = http.MethodGet, http.MethodPost

// By keyboard, behind a proxy with a path prefix, an operator finds the lock that blocks a pull request among
// 10,000, releases it, and finds that in the audit log. A viewer cannot.
func TestConsoleInABrowser(t *testing.T) {
	testutil.Long(t)
	b, s := startBrowser(t), startSecureConsole(t)
	s.fill(9_998)
	s.do(pullLock("acme/infra", "network", 12, "dana", 9*24*time.Hour))
	s.enqueue(pullLock("acme/infra", "network", 14, "eli", 0), "hotfix")
	lease := pullLock("acme/infra", "database", 0, "ci", 8*24*time.Hour)
	lease.Owner, lease.Value, lease.TTL = lockcluster.Owner{ID: "backup-job"}, nil, time.Hour
	s.set(lockcluster.FeatureTimeouts.Setting(), "true")
	s.enqueue(lease, "nightly backup")
	for _, query := range []string{"", "page=100", "q=acme/infra%2314", "view=audit"} {
		var took []time.Duration
		cpu := cpuTime(t)
		for range 11 {
			start := time.Now()
			s.expect(get, "olga", query, http.StatusOK, "10000 locks")
			took = append(took, time.Since(start))
		}
		slices.Sort(took)
		t.Logf("/?%s: median %s, CPU %s", query, took[len(took)/2], (cpuTime(t)-cpu)/time.Duration(len(took)))
	}

	node, err := url.Parse(s.url)
	must(t, err)
	proxy := httptest.NewServer(http.StripPrefix("/locks", &httputil.ReverseProxy{
		Transport: s.transport, Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node); r.SetXForwarded() },
	}))
	defer proxy.Close()
	open := func(user, query string) {
		b.do("Network.setExtraHTTPHeaders", params{"headers": params{"Authorization": "Bearer " + s.tokens[user]}})
		b.do("Page.navigate", params{"url": proxy.URL + "/locks/" + query})
	}

	open("vic", "?q=acme/infra%2314")
	if text := b.see("pull request #12"); strings.Contains(text, "Release") {
		t.Errorf("a viewer is offered a release:\n%s", text)
	}
	b.do("Runtime.evaluate", params{"expression": `document.body.innerHTML =
		'<form method=post><input name=action value=release><input name=target value=acme/infra/network/default/><input name=reason><button></form>'`})
	b.enter("[name=reason]", "let me")
	b.see("this takes the role operator")

	open("olga", "")
	b.see("1–100 of 10000")
	b.look("locks", 1200, 510, "light")
	b.look("locks-phone-dark", 375, 760, "dark")
	b.enter("[rel=next]", "")
	b.see("101–200 of 10000")
	b.enter("[name=q]", "acme/infra#14")
	b.see("1–1 of 1")
	b.see("pull request #12")
	b.enter("td a[href^='?action=release']", "")
	b.see("Holder: pull request #12 of acme/infra")
	b.look("confirm-phone", 375, 760, "light")
	b.enter("#reason", "abandoned <b>branch</b>")
	b.see("Released acme/infra/network/default/")
	b.enter("nav a[href$=audit]", "")
	b.see("force-release")
	b.look("audit-dark", 1200, 520, "dark")
	b.enter("[name=q]", "olga force-release acme/infra#12")
	b.see("1–1 of 1")
	b.see("abandoned <b>branch</b>")

	// The open page shows a new waiter without a reload and keeps the focus. It warns when it cannot refresh.
	b.enter("nav a[href$=queues]", "")
	b.see("No waiters")
	b.await("(window.kept = 'kept', document.querySelector('[name=q]').focus(), kept)", "kept")
	s.enqueue(pullLock("acme/infra", "network", 15, "fay", 0), "")
	b.see("acme/infra#14") // the new holder
	b.await("window.kept + ' ' + document.activeElement.name", "kept q")
	b.look("queues", 1200, 520, "light")
	proxy.Close()
	b.see("The refresh failed")
}

func TestConsoleActionsAreGuarded(t *testing.T) {
	testutil.Long(t)
	s := startSecureConsole(t)
	first := s.do(pullLock("acme/a&b #1", ".", 1, "<i>", 0)).Lock
	form := releaseForm(first, "stuck")
	s.expect(post, "", form, http.StatusUnauthorized, "")
	s.expect(post, "vic", form, http.StatusForbidden, "role operator")
	s.expect(post, "atlantis", form, http.StatusForbidden, "role operator")
	s.expect(get, "vic", form, http.StatusForbidden, "role operator")
	s.expect(get, "vic", "view=audit", http.StatusForbidden, "role operator")
	s.expect(get, "vic", "view=replicas", http.StatusForbidden, "role client")
	s.expect(get, "vic", "view=migration", http.StatusOK, "not attached")
	s.expect(get, "vic", "view=nodes", http.StatusOK, "up to date")
	s.expect(post, "olga", form, http.StatusForbidden, "cross-origin", "Sec-Fetch-Site", "same-site")
	s.expect(post, "olga", form, http.StatusForbidden, "cross-origin", "Origin", "https://other.example")
	s.expect(post, "olga", releaseForm(first, " "), http.StatusBadRequest, "a reason is required")
	s.expect(post, "olga", releaseForm(first, strings.Repeat("x", 20_000)), http.StatusBadRequest, "too large")
	s.expect(post, "olga", "action=other&target=x", http.StatusBadRequest, "unknown action")
	for _, bad := range []string{"page=0", "page=x", "page=1001", "view=other", "view=audit&since=x", "q=%zz", "q=" + strings.Repeat("x", 513)} {
		s.expect(get, "olga", bad, http.StatusBadRequest, "")
	}
	s.expect(get, "olga", "", http.StatusOK, "target=acme%2fa%26b%20%231%2f.%2fdefault%2f")
	s.expect(get, "olga", form, http.StatusOK, "User: &lt;i&gt;") // a GET only asks

	granted := s.enqueue(pullLock(first.Key.Repo, ".", 2, "", 0), "").Ticket
	waiting := s.enqueue(pullLock(first.Key.Repo, ".", 20, "", 0), "").Ticket
	s.expect(get, "vic", "view=queues&q=%232", http.StatusOK, "1–1 of 1")
	s.expect(post, "olga", form, http.StatusOK, "Released")
	s.expect(post, "olga", form, http.StatusConflict, "granted again") // a repeated form spares the next holder
	s.expect(post, "olga", fmt.Sprint("action=cancel&target=", granted), http.StatusConflict, "is not waiting")
	s.expect(get, "olga", fmt.Sprint("action=cancel&target=", waiting), http.StatusOK, "Waiter: pull request #20")
	s.expect(post, "olga", fmt.Sprint("action=cancel&target=", waiting), http.StatusOK, "Cancelled")
	s.expect(get, "vic", "view=queues", http.StatusOK, "No waiters")
	s.expect(get, "vic", "", http.StatusOK, "pull request #2")
	s.expect(get, "olga", "view=audit&q=olga+cancel-wait", http.StatusOK, "1–1 of 1")
}

func TestConsolePagesShowEachLockOnce(t *testing.T) {
	testutil.Long(t)
	s := startSecureConsole(t)
	s.fill(250)
	seen := map[string]bool{}
	for i, rows := range []string{"1–100", "101–200", "201–250", "0"} {
		page := s.expect(get, "olga", fmt.Sprint("page=", i+1), http.StatusOK, ">"+rows+" of 250")
		for _, link := range strings.Split(page, "target=")[1:] {
			key, _, _ := strings.Cut(link, `"`)
			seen[key] = true
		}
		if len(seen) != min(100*(i+1), 250) || strings.Contains(page, `rel="next"`) != (i < 2) {
			t.Errorf("page %d: %d locks so far, or a wrong link to the next page", i+1, len(seen))
		}
	}
	s.expect(get, "olga", "q=SERVICE-61/+Prod", http.StatusOK, "1–1 of 1")
	s.expect(get, "olga", "view=audit&q=acquire&page=3", http.StatusOK, "201–250 of 250")
}

// Without authentication only a direct local request can act.
func TestConsoleSwitchesWithoutAuthentication(t *testing.T) {
	testutil.Long(t)
	s := &consoleSite{settingSite: newSettingSite(t), transport: http.DefaultTransport}
	s.url = "http://" + s.run.server.HTTPAddr()
	s.acquire("default")
	s.expect(get, "", "", http.StatusOK, "org/app1")
	const form = "action=switch&target=enhanced&reason=cutover"
	s.expect(post, "", form, http.StatusForbidden, "only at localhost", "X-Forwarded-For", "192.0.2.1")
	s.expect(post, "", form, http.StatusForbidden, "only at localhost", "Host", "other.example")
	s.expect(post, "", form, http.StatusForbidden, "only at localhost", "Origin", "https://other.example", "Sec-Fetch-Site", "same-origin")
	s.expect(get, "", "view=migration", http.StatusOK, "action=switch&amp;target=enhanced")
	s.expect(get, "", form, http.StatusOK, "Confirm")
	s.expect(get, "", "", http.StatusOK, "mode legacy")
	s.expect(post, "", form, http.StatusOK, "The enhanced system is active")
	s.expect(get, "", "view=migration", http.StatusOK, "cutover")
}
