// Package forge verifies, parses and creates the webhooks of the six forges that Atlantis supports,
// and parses comments into commands. It follows Atlantis v0.47: both must see the same pull request
// and the same command in an event.
//
// Where the two could differ, an event is rejected or is taken for a command that Atlantis then
// declines. A state change is never taken for something else.
package forge

import (
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"mime"
	"net/http"
	"strings"
)

// Kind names a forge. The values are stored.
type Kind string

// The forges.
const (
	GitHub          Kind = "github"
	GitLab          Kind = "gitlab"
	Gitea           Kind = "gitea" // and Forgejo
	BitbucketCloud  Kind = "bitbucket-cloud"
	BitbucketServer Kind = "bitbucket-server"
	Azure           Kind = "azure-devops"
)

// Account is Atlantis's configuration for one forge.
type Account struct {
	User      string // the bot's name, for "@bot plan"
	Secret    string // the webhook secret, or Azure's webhook password; empty if Atlantis checks none
	BaseURL   string // as in Atlantis's flag; only Bitbucket's is used, and empty means Bitbucket Cloud
	BasicUser string // Azure's webhook user
}

// Accounts holds the forges that Atlantis is configured for; the others are nil.
type Accounts struct{ GitHub, GitLab, Gitea, Bitbucket, Azure *Account }

// The errors of [Accounts.Verify].
var (
	ErrUnknownForge = errors.New("the request is not a webhook of a configured forge")
	ErrSignature    = errors.New("the webhook's signature or secret is missing or wrong")
)

// Webhook is a verified request. It holds no secret and no signature, so it can be stored.
type Webhook struct {
	Forge  Kind              `json:"forge"`
	Header map[string]string `json:"header"` // by canonical name
	Body   []byte            `json:"body"`
}

// Header names, in canonical form.
const (
	contentType     = "Content-Type"
	githubEvent     = "X-Github-Event"
	githubDelivery  = "X-Github-Delivery"
	githubSignature = "X-Hub-Signature-256"
	hubSignature    = "X-Hub-Signature" // Bitbucket's, and GitHub's older one
	gitlabEvent     = "X-Gitlab-Event"
	gitlabDelivery  = "Idempotency-Key"
	gitlabToken     = "X-Gitlab-Token"
	giteaEvent      = "X-Gitea-Event"
	giteaEventType  = "X-Gitea-Event-Type"
	giteaDelivery   = "X-Gitea-Delivery"
	giteaSignature  = "X-Gitea-Signature"
	bitbucketEvent  = "X-Event-Key"
	cloudDelivery   = "X-Request-Uuid"
	serverDelivery  = "X-Request-Id"
	azureRequest    = "Request-Id"
	azureActivity   = "X-Vss-Activityid"
	formEncoded     = "application/x-www-form-urlencoded"
)

// BitbucketCloudURL is the value of --bitbucket-base-url that selects Bitbucket Cloud.
const BitbucketCloudURL = "https://api.bitbucket.org"

// keptHeaders lists the headers that identify each forge, its event and its delivery.
var keptHeaders = map[Kind][]string{
	GitHub:          {githubEvent, githubDelivery},
	GitLab:          {gitlabEvent, gitlabDelivery},
	Gitea:           {giteaEvent, giteaEventType, giteaDelivery},
	BitbucketCloud:  {bitbucketEvent, cloudDelivery},
	BitbucketServer: {bitbucketEvent, serverDelivery},
	Azure:           {azureRequest, azureActivity},
}

// recognize tests the headers in Atlantis's order. Gitea also sends GitHub's headers.
func recognize(h http.Header) Kind {
	has := func(name string) bool { return h.Get(name) != "" }
	switch {
	case has(giteaEvent):
		return Gitea
	case has(githubEvent):
		return GitHub
	case has(gitlabEvent):
		return GitLab
	case has(bitbucketEvent) && has(cloudDelivery):
		return BitbucketCloud
	case has(bitbucketEvent) && has(serverDelivery):
		return BitbucketServer
	case !has(bitbucketEvent) && (has(azureRequest) || has(azureActivity)):
		return Azure
	}
	return ""
}

// account returns the account for a forge, or nil. Atlantis serves only one of the two Bitbuckets.
func (a Accounts) account(forge Kind) *Account {
	switch forge {
	case GitHub:
		return a.GitHub
	case GitLab:
		return a.GitLab
	case Gitea:
		return a.Gitea
	case Azure:
		return a.Azure
	case BitbucketCloud, BitbucketServer:
		if b := a.Bitbucket; b != nil && (b.BaseURL == "" || b.BaseURL == BitbucketCloudURL) == (forge == BitbucketCloud) {
			return b
		}
	}
	return nil
}

// Verify identifies the forge that sent a request and checks its signature or secret. Of a repeated
// header it keeps the first value, which is the one that Atlantis reads.
func (a Accounts) Verify(header http.Header, body []byte) (Webhook, error) {
	forge := recognize(header)
	account := a.account(forge)
	if account == nil {
		return Webhook{}, ErrUnknownForge
	}
	if forge == BitbucketServer && header.Get(bitbucketEvent) == "diagnostics:ping" {
		body = nil // "Test connection" is unsigned, so its body is not kept
	} else if !account.authentic(forge, header, body) {
		return Webhook{}, fmt.Errorf("%s: %w", forge, ErrSignature)
	}
	w := Webhook{Forge: forge, Header: map[string]string{}, Body: body}
	for _, name := range keptHeaders[forge] {
		if value := header.Get(name); value != "" {
			w.Header[name] = value
		}
	}
	if media, _, _ := mime.ParseMediaType(header.Get(contentType)); forge == GitHub && media == formEncoded {
		w.Header[contentType] = formEncoded
	}
	return w, nil
}

func (a *Account) checks(forge Kind) bool {
	return a != nil && a.Secret != "" && (forge != Azure || a.BasicUser != "")
}

func (a *Account) authentic(forge Kind, h http.Header, body []byte) bool {
	if !a.checks(forge) {
		return true
	}
	signature := h.Get(hubSignature)
	switch forge {
	case GitLab:
		return equal(h.Get(gitlabToken), a.Secret)
	case Azure:
		user, password, _ := (&http.Request{Header: h}).BasicAuth()
		return equal(user+":"+password, a.BasicUser+":"+a.Secret)
	case Gitea:
		signature = "sha256=" + h.Get(giteaSignature)
	case GitHub:
		if preferred := h.Get(githubSignature); preferred != "" {
			signature = preferred
		}
	}
	algorithm, digits, _ := strings.Cut(signature, "=")
	got, err := hex.DecodeString(digits)
	return err == nil && hashes[algorithm] != nil && hmac.Equal(got, a.mac(hashes[algorithm], body))
}

var hashes = map[string]func() hash.Hash{"sha1": sha1.New, "sha256": sha256.New, "sha512": sha512.New}

func (a *Account) mac(algorithm func() hash.Hash, body []byte) []byte {
	mac := hmac.New(algorithm, []byte(a.Secret))
	mac.Write(body)
	return mac.Sum(nil)
}

// equal compares digests, so that the time taken does not reveal the secret's length either.
func equal(got, want string) bool {
	g, w := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(want))
	return subtle.ConstantTimeCompare(g[:], w[:]) == 1
}

// Header returns all headers for delivering w to Atlantis, with the signature or secret. Post to
// /events without a query: Atlantis can read a GitHub payload from there too.
func (a Accounts) Header(w Webhook) http.Header {
	h := http.Header{contentType: {"application/json"}}
	for name, value := range w.Header {
		h.Set(name, value)
	}
	account := a.account(w.Forge)
	if !account.checks(w.Forge) {
		return h
	}
	signature := func() string { return hex.EncodeToString(account.mac(sha256.New, w.Body)) }
	switch w.Forge {
	case GitHub:
		h.Set(githubSignature, "sha256="+signature())
	case BitbucketCloud, BitbucketServer:
		h.Set(hubSignature, "sha256="+signature())
	case Gitea:
		h.Set(giteaSignature, signature())
	case GitLab:
		h.Set(gitlabToken, account.Secret)
	case Azure:
		h.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(account.BasicUser+":"+account.Secret)))
	}
	return h
}
