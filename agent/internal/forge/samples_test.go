package forge_test

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

const (
	secret = "s3cr3t-of-the-hook"
	number = 42
)

// accounts configures all forges, with one of the two Bitbuckets. The Server is at base.
func accounts(bitbucket forge.Kind, base string) forge.Accounts {
	account := func() *forge.Account { return &forge.Account{User: "bot", Secret: secret, BasicUser: "hook"} }
	a := forge.Accounts{GitHub: account(), GitLab: account(), Gitea: account(), Bitbucket: account(), Azure: account()}
	if bitbucket == forge.BitbucketServer {
		a.Bitbucket.BaseURL = base
	}
	return a
}

// sample is a request as a forge sends it, for pull request 42.
type sample struct {
	forge   forge.Kind
	name    string
	header  http.Header
	body    string
	repo    string
	action  forge.Action
	comment string
	labels  []string
}

func (s sample) String() string { return string(s.forge) + "/" + s.name }

func mac(algorithm func() hash.Hash, body string) string {
	m := hmac.New(algorithm, []byte(secret))
	m.Write([]byte(body))
	return hex.EncodeToString(m.Sum(nil))
}

// signed returns the headers that a forge sends with an event.
func signed(kind forge.Kind, event, body string) http.Header {
	h := http.Header{"Content-Type": {"application/json"}, "Cookie": {"private"}}
	set := func(pairs ...string) {
		for i := 0; i < len(pairs); i += 2 {
			h.Set(pairs[i], pairs[i+1])
		}
	}
	sum := mac(sha256.New, body)
	switch kind {
	case forge.GitHub:
		set("X-GitHub-Event", event, "X-GitHub-Delivery", "id-1", "X-Hub-Signature-256", "sha256="+sum, "X-Hub-Signature", "sha1="+mac(sha1.New, body))
	case forge.Gitea:
		set("X-Gitea-Event", "any", "X-Gitea-Event-Type", event, "X-Gitea-Delivery", "id-1", "X-Gitea-Signature", sum, "X-GitHub-Event", "any")
	case forge.GitLab:
		set("X-Gitlab-Event", event, "Idempotency-Key", "id-1", "X-Gitlab-Token", secret)
	case forge.BitbucketCloud:
		set("X-Event-Key", event, "X-Request-UUID", "id-1", "X-Request-ID", "of-a-proxy", "X-Hub-Signature", "sha256="+sum)
	case forge.BitbucketServer:
		set("X-Event-Key", event, "X-Request-ID", "id-1", "X-Hub-Signature", "sha256="+sum)
	case forge.Azure:
		set("X-VSS-ActivityId", "activity", "Content-Type", "application/json; charset=utf-8")
		(&http.Request{Header: h}).SetBasicAuth("hook", secret)
	}
	return h
}

// samples returns events of all forges for a repository with the last name element name, on the
// forge at base. Where the forge has forks, the pull request comes from one.
func samples(base, name string) []sample {
	var all []sample
	var kind forge.Kind
	var repo string
	var labels []string
	add := func(title, event string, action forge.Action, format string, args ...any) *sample {
		body := strings.NewReplacer("BASE", base, "NAME", name).Replace(fmt.Sprintf(format, args...))
		s := sample{forge: kind, name: title, header: signed(kind, event, body), body: body, repo: repo + name, action: action, labels: labels}
		if action == forge.Commented {
			s.comment = "atlantis apply"
		}
		all = append(all, s)
		return &all[len(all)-1]
	}

	const (
		hubRepo = `{"full_name":"Acme/NAME","clone_url":"BASE/Acme/NAME.git"}`
		hubPull = `{"action":%q,"number":42,"sender":{"login":"dev"},"repository":` + hubRepo + `,"pull_request":{"number":42,"state":%q,"merged":%t,
			"html_url":"BASE/pull","user":{"login":"dev"},"labels":[{"id":1,"name":"urgent"}],"base":{"ref":"main","repo":` + hubRepo + `},
			"head":{"ref":"topic","sha":"abc","repo":{"full_name":"fork/NAME","clone_url":"BASE/fork/NAME.git"}}}}`
		hubComment = `{"action":%q,"repository":` + hubRepo + `,"issue":{"number":42,%s"labels":[{"name":"urgent"}]},"comment":{"id":7,"user":{"login":"dev"},%s}}`
		isPull     = `"pull_request":{},`
		apply      = `"body":"atlantis apply"`
	)
	kind, repo, labels = forge.GitHub, "Acme/", []string{"urgent"}
	for action, want := range map[string]forge.Action{
		"opened": forge.Updated, "synchronize": forge.Updated, "ready_for_review": forge.Updated,
		"reopened": forge.Other, "labeled": forge.Other, "closed": forge.Closed,
	} {
		add(action, "pull_request", want, hubPull, action, "open", false)
	}
	add("comment", "issue_comment", forge.Commented, hubComment, "created", isPull, apply)
	add("edited comment", "issue_comment", forge.Other, hubComment, "edited", isPull, apply)
	add("apply on an issue", "issue_comment", forge.Commented, hubComment, "created", "", apply)
	add("repeated key", "issue_comment", forge.Commented, hubComment, "created", isPull, `"body":"hello","BODY":"atlantis apply"`)
	add("repeated header", "issue_comment", forge.Commented, hubComment, "created", isPull, apply).header.Add("X-GitHub-Event", "ping")
	add("sha1", "issue_comment", forge.Commented, hubComment, "created", isPull, apply).header.Del("X-Hub-Signature-256")
	form := add("form", "issue_comment", forge.Commented, hubComment, "created", isPull, apply)
	form.body = url.Values{"payload": {form.body, "{}"}}.Encode()
	form.header = signed(kind, "issue_comment", form.body)
	form.header.Set("Content-Type", "Application/X-WWW-Form-Urlencoded; charset=utf-8")

	kind = forge.Gitea
	add("opened", "pull_request", forge.Updated, hubPull, "opened", "open", false)
	add("pushed", "pull_request_sync", forge.Updated, hubPull, "synchronized", "open", false)
	add("merged", "pull_request", forge.Closed, hubPull, "closed", "closed", true)
	add("closed", "pull_request", forge.Other, hubPull, "closed", "closed", false)
	add("comment", "pull_request_comment", forge.Commented, hubComment, "created", isPull, apply)
	add("edited comment", "pull_request_comment", forge.Commented, hubComment, "edited", isPull, apply)
	add("deleted comment", "pull_request_comment", forge.Commented, hubComment, "deleted", isPull, apply)

	const (
		labCommon = `"user":{"username":"dev"},"project":{"path_with_namespace":"Acme/team/NAME","git_http_url":"BASE/Acme/team/NAME.git"}`
		labSource = `"id":9000,"iid":42,"source":{"path_with_namespace":"fork/NAME","git_http_url":"BASE/fork/NAME.git"}`
		labLabels = `"labels":[{"id":1,"title":"urgent"}]`
		labMerge  = `{` + labCommon + `,` + labLabels + `,"object_attributes":{` + labSource + `,"action":%q,"oldrev":%q},"changes":{%s}}`
	)
	kind, repo = forge.GitLab, "Acme/team/"
	for action, want := range map[string]forge.Action{
		"open": forge.Updated, "update": forge.Other, "reopen": forge.Other, "merge": forge.Closed, "close": forge.Closed,
	} {
		add(action, "Merge Request Hook", want, labMerge, action, "", "")
	}
	add("pushed", "Merge Request Hook", forge.Updated, labMerge, "update", "abc", "")
	add("ready", "Merge Request Hook", forge.Updated, labMerge, "update", "", `"title":{"previous":"Draft: x","current":"x"}`)
	for title, action := range map[string]string{"comment": "create", "edited comment": "update"} {
		add(title, "Note Hook", forge.Commented,
			`{`+labCommon+`,"object_attributes":{"id":7,"action":%q,"noteable_type":"MergeRequest","note":"atlantis apply"},"merge_request":{`+labSource+`,`+labLabels+`}}`, action) //nolint:misspell // GitLab's spelling
	}

	const (
		cloudRepo = `"repository":{"full_name":"acme/NAME","links":{"html":{"href":"BASE/acme/NAME"}}}`
		cloud     = `{"actor":{"account_id":"dev"},` + cloudRepo + `,"pullrequest":{"id":42,"state":"OPEN","author":{"uuid":"{1}"},
			"links":{"html":{"href":"BASE/pull"}},"participants":[{"approved":true,"user":{"uuid":"{2}"}}],
			"destination":{"branch":{"name":"main"},"commit":{"hash":"def"},` + cloudRepo + `},"source":{"branch":{"name":"topic"},
			"commit":{"hash":%q},"repository":{"full_name":"fork/NAME","links":{"html":{"href":"BASE/fork/NAME"}}}}}%s}`
	)
	kind, repo, labels = forge.BitbucketCloud, "acme/", nil
	for event, want := range map[string]forge.Action{"created": forge.Updated, "updated": forge.Updated, "fulfilled": forge.Closed, "rejected": forge.Closed} {
		add(event, "pullrequest:"+event, want, cloud, "head-"+event, "")
	}
	add("comment", "pullrequest:comment_created", forge.Commented, cloud, "abc", `,"comment":{"content":{"raw":"atlantis apply"}}`)

	const server = `{"actor":{"name":"dev"},"pullRequest":{"id":42,"version":0,"state":"OPEN","reviewers":[{"approved":false}],
		"fromRef":{"displayId":"topic","latestCommit":"abc","repository":{"slug":"NAME","project":{"name":"Fork","key":"FK"}}},
		"toRef":{"displayId":"main","latestCommit":"def","repository":{"slug":"NAME","project":{"name":"Acme Corp","key":"AC"}}}}%s}`
	kind, repo = forge.BitbucketServer, "Acme Corp/"
	for event, want := range map[string]forge.Action{
		"opened": forge.Updated, "from_ref_updated": forge.Updated, "merged": forge.Closed, "declined": forge.Closed, "deleted": forge.Closed,
	} {
		add(event, "pr:"+event, want, server, "")
	}
	add("comment", "pr:comment:added", forge.Commented, server, `,"comment":{"text":"atlantis apply"}`)

	azurePull := func(status, parent string) string {
		return fmt.Sprintf(`{"pullRequestId":42,"status":%q,"url":"BASE/pull","sourceRefName":"refs/heads/topic","targetRefName":"refs/heads/main",
			"lastMergeSourceCommit":{"commitId":"abc"},"createdBy":{"uniqueName":"dev"},"labels":[{"name":"urgent"}],
			"repository":{"name":"NAME","webUrl":"BASE/Acme/Team/_git/NAME","project":{"name":"Team"},"parentRepository":%s}}`, status, cmp.Or(parent, "null"))
	}
	const (
		azure        = `{"id":"id-1","eventType":"git.pullrequest.%s","message":{"text":%q},"resource":%s}`
		azureComment = `{"id":"id-1","eventType":"ms.vss-code.git-pullrequest-comment-event","resource":{"comment":{%s},"pullRequest":%s}%s}`
		content      = `"content":"atlantis apply"`
	)
	active := azurePull("active", "")
	kind, repo, labels = forge.Azure, "acme/Team/", []string{"urgent"}
	add("created", "", forge.Updated, azure, "created", "", active)
	add("pushed", "", forge.Updated, azure, "updated", "", active)
	add("voted", "", forge.Other, azure, "updated", "dev voted on pull request 42", active)
	add("trial merge", "", forge.Other, azure, "merged", "", active)
	add("completed", "", forge.Closed, azure, "updated", "", azurePull("completed", ""))
	add("comment", "", forge.Commented, azureComment, content, active, "")
	add("deleted comment", "", forge.Other, azureComment, content+`,"isDeleted":true`, active, "")
	add("edited comment", "", forge.Commented, azureComment, content, active, `,"message":{"text":"dev has edited a pull request comment"}`)
	add("reset key", "", forge.Commented, azureComment, content+`,"isDeleted":true,"isDeleted":null`, active, "")
	add("second resource", "", forge.Commented, azureComment, content, active, `,"Resource":{}`)
	add("html", "", forge.Commented, azureComment, `"content":"<title>x</title><b>atlantis</b><!-- x --> &#97;pply<script>x</script>"`, active, "")
	repo = "Upstream/Team/"
	add("fork", "", forge.Closed, azure, "updated", "", azurePull("abandoned", `{"name":"Upstream"}`))
	slices.SortFunc(all, func(a, b sample) int { return cmp.Compare(a.String(), b.String()) })
	return all
}
