package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

var now = time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)

func member(id, role string, up bool) lockcluster.MemberStatus {
	return lockcluster.MemberStatus{ID: id, Role: role, Suffrage: "voter", Reachable: up, AppliedIndex: 90, Address: "10.0.0.1:7000", Version: "v1"}
}

// healthy is a cluster with a lock that a pull request has held for three days.
func healthy() Page {
	return Page{
		Cluster: lockcluster.ClusterStatus{
			Leader: "n1", CommitIndex: 90, Mode: "enhanced", ActiveSystem: "enhanced", Locks: 1, Namespaces: []string{"default"},
			Members: []lockcluster.MemberStatus{member("n1", "leader", true), member("n2", "follower", true), member("n3", "follower", true)},
		},
		Locks: []Lock{{
			Key:    lockcluster.Key{Namespace: "default", Repo: "acme/<script>alert(1)</script>", Path: ".", Workspace: "prod"},
			Holder: "pull request #7", PullURL: "https://github.com/acme/infra/pull/7", User: "ann", Since: now.Add(-75 * time.Hour),
		}},
		Now: now,
	}
}

func show(t *testing.T, p Page, err error) *httptest.ResponseRecorder {
	t.Helper()
	w := httptest.NewRecorder()
	Handler(func(context.Context) (Page, error) { return p, err }).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	return w
}

// The page says in its first sentence whether the cluster is well, and who holds what.
func TestPageSaysWhetherTheClusterIsWell(t *testing.T) {
	for name, c := range map[string]struct {
		change func(p *Page)
		want   []string
	}{
		"well": {func(*Page) {}, []string{
			"Healthy", "3 of 3 nodes reachable · leader n1", `<a href="https://github.com/acme/infra/pull/7">pull request #7</a>`, "3 d 3 h", "&lt;script&gt;",
		}},
		"one node away": {func(p *Page) { p.Cluster.Members[2].Reachable = false }, []string{"Node n3 is unreachable. One more failure loses quorum.", "2 of 3 nodes"}},
		"no leader": {func(p *Page) {
			p.Cluster.Leader, p.Cluster.Members[1].Reachable, p.Cluster.Members[2].Reachable = "", false, false
		}, []string{"There is no leader: locks cannot be acquired or released. 1 of 3 nodes are reachable; quorum is 2."}},
		"behind":   {func(p *Page) { p.Cluster.Members[1].AppliedIndex = 40 }, []string{"50 entries behind"}},
		"commands": {func(p *Page) { p.Commands = []Command{{"default", "apply", now.Add(-time.Minute)}} }, []string{"<strong>apply</strong> is disabled", "age: 1 min"}},
		"noted":    {func(p *Page) { p.Cluster.Notes = []string{"the legacy system does not answer"} }, []string{"The legacy system does not answer."}},
		"maintenance": {func(p *Page) { p.Maintenances = []string{"nobody gets a lock of workspace prod"} }, []string{
			"<p>Nobody gets a lock of workspace prod.</p>", "<title>lockcluster</title>",
		}},
	} {
		p := healthy()
		c.change(&p)
		w := show(t, p, nil)
		for _, want := range c.want {
			if !strings.Contains(w.Body.String(), want) {
				t.Errorf("%s: the page lacks %q", name, want)
			}
		}
		if well := strings.Contains(w.Body.String(), "Healthy"); well != (name == "well" || name == "maintenance" || name == "behind" || name == "commands") || strings.Contains(w.Body.String(), "<script>alert") {
			t.Errorf("%s: well %t", name, well)
		}
	}
	if w := show(t, Page{}, errors.New("the node stops")); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "The node stops") {
		t.Errorf("an error: %d %s", w.Code, w.Body)
	}
}

// In a real browser the page fits a phone and a desktop, and follows the color scheme.
func TestPageInABrowser(t *testing.T) {
	testutil.Long(t)
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("SKIPPED: no chromium on this machine (apt-get install chromium); make test-all installs it")
	}
	html := show(t, healthy(), nil).Body.Bytes()
	mux := http.NewServeMux()
	mux.HandleFunc("/page", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(html) })
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `<body><iframe src="/page" style="width:%spx;height:800px;border:0" onload="
			const d = this.contentDocument, e = d.documentElement
			document.body.append('MEASURED ' + e.scrollWidth + ' ' + getComputedStyle(d.body).backgroundColor)"></iframe>`, r.URL.Query().Get("width"))
	})
	s := httptest.NewServer(mux)
	defer s.Close()
	measured := regexp.MustCompile(`MEASURED (\d+) (rgb\([^)]*\))`)
	for _, width := range []int{360, 1280} {
		colors := map[string]bool{}
		for _, scheme := range []string{"0", "1"} { // dark, light
			out, err := exec.CommandContext(t.Context(), chromium, "--headless", "--no-sandbox", "--disable-gpu", "--user-data-dir="+t.TempDir(),
				"--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", // no traffic leaves this machine
				"--blink-settings=preferredColorScheme="+scheme, "--window-size=1400,900", "--virtual-time-budget=5000", "--dump-dom", s.URL+"/?width="+strconv.Itoa(width)).Output()
			m := measured.FindSubmatch(out)
			if err != nil || m == nil {
				t.Fatalf("chromium: %v: %s", err, out)
			}
			if got, _ := strconv.Atoi(string(m[1])); got == 0 || got > width { // a scroll bar takes some
				t.Errorf("the page is %d px wide in a window of %d", got, width)
			}
			colors[string(m[2])] = true
		}
		if len(colors) != 2 {
			t.Errorf("light and dark look alike: %v", colors)
		}
	}
}

func TestBehind(t *testing.T) {
	v := view{Page: healthy()}
	m := v.Cluster.Members[1]
	for less, want := range map[uint64]string{0: "up to date", 1: "1 entry behind", 2: "2 entries behind"} {
		m.AppliedIndex = v.Cluster.CommitIndex - less
		if got := v.Behind(m); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
