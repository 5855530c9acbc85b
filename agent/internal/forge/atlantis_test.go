package forge_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// stock is the Atlantis binary, configured for all forges. Only repositories named "allowed" are on its
// allowlist: for any other it parses the event, reports what it found, and calls no forge.
type stock struct {
	*atlantistest.Process
	accounts forge.Accounts
	dataDir  string
}

func startStock(t *testing.T, bitbucket forge.Kind, stub string) stock {
	t.Helper()
	rig := atlantistest.New(t, atlantistest.Options{})
	a := stock{accounts: accounts(bitbucket, stub), dataDir: rig.DataDir("a")}
	addr := testutil.FreeAddr(t)
	_, port, _ := net.SplitHostPort(addr)
	var allowlist []string
	for _, s := range samples(stub, "allowed") {
		allowlist = append(allowlist, "127.0.0.1/"+s.repo)
	}
	argv := slices.Concat([]string{atlantistest.Binary(t), "server"}, rig.Flags(a.dataDir), []string{
		"--port=" + port, "--repo-allowlist=" + strings.Join(allowlist, ","), "--silence-allowlist-errors",
		"--gitlab-hostname=" + stub, "--gitea-base-url=" + stub, "--azuredevops-hostname=" + rig.Forge.Host,
		"--azuredevops-webhook-user=hook", "--azuredevops-webhook-password=" + secret,
	})
	for _, name := range []string{"gh", "gitlab", "gitea", "bitbucket", "azuredevops"} {
		argv = append(argv, "--"+name+"-user=bot", "--"+name+"-token=token")
		if name != "azuredevops" {
			argv = append(argv, "--"+name+"-webhook-secret="+secret)
		}
	}
	if bitbucket == forge.BitbucketServer {
		argv = append(argv, "--bitbucket-base-url="+stub)
	}
	// No event here makes Atlantis call Bitbucket Cloud; the proxy would keep such a call on this machine.
	a.Process = rig.Start("atlantis", addr, argv, append(rig.Env(), "HTTPS_PROXY="+stub))
	return a
}

// post delivers a webhook. It returns the response, and the lines logged for it as "REPO#NUMBER message".
func (a stock) post(t *testing.T, w forge.Webhook) (response, log string) {
	t.Helper()
	before := len(a.Output())
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, a.URL+"/events", bytes.NewReader(w.Body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header = a.accounts.Header(w)
	resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	for line := range strings.Lines(a.Output()[before:]) {
		var entry struct {
			Msg  string
			JSON struct {
				Repo string
				Pull json.Number
			}
		}
		if json.Unmarshal([]byte(line), &entry) == nil {
			log += fmt.Sprintf("%s#%s %s\n", entry.JSON.Repo, entry.JSON.Pull, entry.Msg)
		}
	}
	return string(body), log
}

func expect(t *testing.T, text string, oneOf ...string) {
	t.Helper()
	if !slices.ContainsFunc(oneOf, func(s string) bool { return strings.Contains(text, s) }) {
		t.Errorf("Atlantis reports none of %q:\n%s", oneOf, text)
	}
}

// checkParsed compares Atlantis's view of an event for a repository that is not allowed with ours.
func (a stock) checkParsed(t *testing.T, s sample) {
	t.Helper()
	w, e := receive(t, a.accounts, s.header, s.body)
	pull := fmt.Sprintf("%s#%d ", e.Repo, e.Number)
	response, log := a.post(t, w)
	switch {
	case e.Action == forge.Commented:
		expect(t, log, pull+"Handling 'apply' comment")
	case e.Action == forge.Other && strings.Contains(s.name, "comment"), s.name == "voted":
		expect(t, response, "Ignoring comment event", "is not a supported type")
	default:
		expect(t, response, fmt.Sprintf("non-allowlisted repo '%s/%s'", e.Host, e.Repo))
		types := map[forge.Action][]string{forge.Other: {"other"}, forge.Updated: {"opened", "updated"}, forge.Closed: {"closed"}}
		var want []string
		for _, name := range types[e.Action] {
			want = append(want, "'"+name+"' event", `event as type "`+name+`"`)
		}
		expect(t, log, want...)
		if s.forge != forge.Azure { // which logs no number; checkAllowed covers it
			expect(t, log, pull)
		}
	}
	comment, err := e.Template.Comment("dev", "atlantis plan")
	if err != nil {
		t.Fatal(err)
	}
	_, log = a.post(t, comment)
	expect(t, log, pull+"Handling 'plan' comment")
}

// checkAllowed shows that closing removes DATA/repos/REPO/NUMBER, and that our comment event has
// the host that is on the allowlist.
func (a stock) checkAllowed(t *testing.T, s sample) {
	t.Helper()
	w, e := receive(t, a.accounts, s.header, s.body)
	dir := filepath.Join(a.dataDir, "repos", e.Repo, fmt.Sprint(e.Number))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	response, _ := a.post(t, w)
	expect(t, response, "cleaned successfully")
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("Atlantis did not remove %s: %v", dir, err)
	}
	if s.forge == forge.BitbucketCloud { // the address of its API is fixed
		return
	}
	comment, err := e.Template.Comment("dev", "@bot help")
	if err != nil {
		t.Fatal(err)
	}
	response, _ = a.post(t, comment)
	expect(t, response, "Commenting back")
}

// The stock binary accepts re-signed deliveries and our comment events from all six forges, and finds
// the same host, repository, number and action in them.
func TestAtlantisAgrees(t *testing.T) {
	testutil.Long(t)
	stub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodConnect {
			t.Errorf("Atlantis tried to reach %s", r.Host)
		}
		if !strings.HasSuffix(r.URL.Path, "/version") { // GitLab's and Gitea's clients ask at start-up
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, `{"version":"17.0.0"}`)
	}))
	t.Cleanup(stub.Close)
	for _, bitbucket := range []forge.Kind{forge.BitbucketCloud, forge.BitbucketServer} {
		a := startStock(t, bitbucket, stub.URL)
		for _, ping := range a.accounts.Pings() {
			response, _ := a.post(t, ping)
			expect(t, response, "Ignoring unsupported")
			response, _ = stock{Process: a.Process}.post(t, ping) // unsigned
			expect(t, response, "signature", "did not match", "did not pass validation", "authentication failed")
		}
		served := func(s sample) bool { return (s.forge == forge.BitbucketCloud) == (bitbucket == forge.BitbucketCloud) }
		for _, s := range samples(stub.URL, "infra") {
			if served(s) {
				t.Run(s.String(), func(t *testing.T) { a.checkParsed(t, s) })
			}
		}
		for _, s := range samples(stub.URL, "allowed") {
			if served(s) && s.action == forge.Closed {
				t.Run(s.String()+"/allowed", func(t *testing.T) { a.checkAllowed(t, s) })
			}
		}
	}
}
