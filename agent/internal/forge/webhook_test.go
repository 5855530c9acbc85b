package forge_test

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

const base = "https://git.example.test:8443"

// stored returns v after a round trip through JSON.
func stored[T any](t *testing.T, v T) (out T) {
	t.Helper()
	data, err := json.Marshal(v)
	if err == nil {
		err = json.Unmarshal(data, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// receive verifies, stores and parses a request.
func receive(t *testing.T, a forge.Accounts, header http.Header, body string) (forge.Webhook, forge.Event) {
	t.Helper()
	w, err := a.Verify(header, []byte(body))
	if err != nil {
		t.Fatal(err)
	}
	w = stored(t, w)
	e, err := a.Parse(w)
	if err != nil {
		t.Fatal(err)
	}
	return w, e
}

func TestParse(t *testing.T) {
	for _, s := range samples(base, "infra") {
		t.Run(s.String(), func(t *testing.T) {
			a := accounts(s.forge, base)
			w, got := receive(t, a, s.header, s.body)
			want := forge.Event{
				DeliveryID: "id-1", Host: "git.example.test", Repo: s.repo, Number: number,
				Action: s.action, User: "dev", Comment: s.comment, Labels: s.labels, Template: got.Template,
				Reopened: s.action == forge.Other && strings.Contains(s.String(), "reopen"),
				Revised:  s.action == forge.Commented && (s.name == "edited comment" || s.name == "deleted comment"),
			}
			if s.forge == forge.BitbucketCloud {
				want.Commit = strings.Replace("head-"+s.name, "head-comment", "abc", 1)
			}
			if w.Forge != s.forge || string(w.Body) != s.body || !reflect.DeepEqual(got, want) {
				t.Fatalf("%s event\n got %+v\nwant %+v", w.Forge, got, want)
			}
			for name := range w.Header {
				if name == "Cookie" || name == "Authorization" || strings.Contains(name, "Signature") || strings.Contains(name, "Token") {
					t.Errorf("the header %s is stored", name)
				}
			}
			if size := len(got.Template.Payload); size > 2048 {
				t.Errorf("the template has %d bytes", size)
			}

			want.Reopened, want.Revised = false, false
			comment, err := stored(t, got.Template).Comment("other", "atlantis plan")
			if err != nil {
				t.Fatal(err)
			}
			_, got = receive(t, a, a.Header(comment), string(comment.Body))
			want.DeliveryID, want.Action, want.User, want.Comment, want.Labels = got.DeliveryID, forge.Commented, "other", "atlantis plan", nil
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("comment event\n got %+v\nwant %+v", got, want)
			}
		})
	}
}

func TestVerifyRejectsWrongSecrets(t *testing.T) {
	for _, s := range samples(base, "infra") {
		a := accounts(s.forge, base)
		check := func(what string, header http.Header, body string, want error) {
			t.Helper()
			if _, err := a.Verify(header, []byte(body)); !errors.Is(err, want) {
				t.Errorf("%s, %s: got %v, want %v", s, what, err, want)
			}
		}
		w, _ := receive(t, a, s.header, s.body)
		unsigned := forge.Accounts{}.Header(w)
		check("unsigned", unsigned, s.body, forge.ErrSignature)
		if s.forge != forge.GitLab && s.forge != forge.Azure {
			check("changed body", s.header, s.body+" ", forge.ErrSignature)
		}
		all := []*forge.Account{a.GitHub, a.GitLab, a.Gitea, a.Bitbucket, a.Azure}
		for _, account := range all {
			account.Secret += "x"
		}
		check("other secret", s.header, s.body, forge.ErrSignature)
		for _, account := range all {
			account.Secret = ""
		}
		check("no secret configured", unsigned, s.body, nil)
		a = forge.Accounts{}
		check("not configured", s.header, s.body, forge.ErrUnknownForge)
	}
}

func TestVerifyKnowsOneBitbucket(t *testing.T) {
	ping := http.Header{"X-Event-Key": {"diagnostics:ping"}, "X-Request-Id": {"1"}}
	if w, err := accounts(forge.BitbucketServer, base).Verify(ping, []byte("unverified")); err != nil || w.Body != nil {
		t.Errorf("an unsigned ping: got %+v, %v, want it accepted without its body", w, err)
	}
	if _, err := accounts(forge.BitbucketCloud, base).Verify(ping, nil); !errors.Is(err, forge.ErrUnknownForge) {
		t.Errorf("a Server event with Cloud configured: got %v", err)
	}
}

func TestEventsWithoutPullRequest(t *testing.T) {
	for _, c := range []struct {
		forge       forge.Kind
		event, body string
	}{
		{forge.GitHub, "ping", `{}`},
		{forge.GitHub, "issue_comment", `{"action":"created","issue":{"number":1},"comment":{"body":"atlantis plan"}}`},
		{forge.Gitea, "issue_comment", `{"issue":{"number":1},"comment":{"body":"atlantis apply"}}`},
		{forge.GitLab, "Note Hook", `{"object_attributes":{"noteable_type":"Commit","note":"atlantis apply"}}`}, //nolint:misspell // GitLab's spelling
		{forge.BitbucketCloud, "repo:push", `{}`},
		{forge.BitbucketServer, "repo:refs_changed", `{}`},
		{forge.Azure, "", `{"id":"id-1","eventType":"git.push"}`},
	} {
		_, e := receive(t, accounts(c.forge, base), signed(c.forge, c.event, c.body), c.body)
		if !reflect.DeepEqual(e, forge.Event{DeliveryID: "id-1"}) {
			t.Errorf("%s %s: got %+v", c.forge, c.event, e)
		}
		if _, err := e.Template.Comment("dev", "atlantis plan"); err == nil || !e.Template.IsZero() {
			t.Errorf("%s %s has a template", c.forge, c.event)
		}
	}
}

func TestParseRejectsBadInput(t *testing.T) {
	reject := func(what string, s sample) {
		t.Helper()
		a := accounts(s.forge, base)
		w, err := a.Verify(s.header, []byte(s.body))
		if err != nil {
			t.Fatal(err)
		}
		if what == "truncated" {
			w.Body = w.Body[:len(w.Body)/2]
		}
		if e, err := a.Parse(w); err == nil {
			t.Errorf("%s, %s: accepted as %+v", s, what, e)
		}
	}
	for _, name := range []string{"", ".", "..", "../../x", "/x", "x/", `a\\b`, `a\u0000`, "a::1"} {
		for _, s := range samples(base, name) {
			reject("name "+name, s)
		}
	}
	for _, s := range samples(base, "infra") {
		reject("truncated", s)
	}
}

// FuzzParse checks that no body yields an unsafe repository, or a template for another pull request.
func FuzzParse(f *testing.F) {
	var hooks []forge.Webhook
	for _, s := range samples(base, "infra") {
		w, err := accounts(s.forge, base).Verify(s.header, []byte(s.body))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(uint(len(hooks)), w.Body)
		hooks = append(hooks, w)
	}
	f.Fuzz(func(t *testing.T, i uint, body []byte) {
		w := hooks[i%uint(len(hooks))]
		w.Body = body
		a := accounts(w.Forge, base)
		e, err := a.Parse(w)
		if err != nil || e.Number == 0 && e.Action == forge.Other {
			return
		}
		if e.Number <= 0 || e.Host == "" || !fs.ValidPath(e.Repo) {
			t.Fatalf("unsafe event %+v", e)
		}
		if e.Template.IsZero() {
			return
		}
		comment, err := e.Template.Comment("dev", "atlantis plan")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := a.Parse(comment); err != nil || got.Host != e.Host || got.Repo != e.Repo || got.Number != e.Number {
			t.Fatalf("the comment event for %+v parses to %+v, %v", e, got, err)
		}
	})
}
