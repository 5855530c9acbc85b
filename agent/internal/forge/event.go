package forge

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strings"
)

// Action is what Atlantis does with an event.
type Action int

// The actions.
const (
	Other     Action = iota // Atlantis ignores the event
	Updated                 // Atlantis may autoplan; for a draft, that depends on --allow-draft-prs
	Closed                  // Atlantis cleans up; on Gitea only after a merge
	Commented               // Atlantis parses the comment
)

func (a Action) String() string { return [...]string{"other", "updated", "closed", "commented"}[a] }

// Event is a webhook as Atlantis understands it.
type Event struct {
	DeliveryID string // empty if the forge sends none
	// Host and Repo are as in the pull status key HOST::REPO::NUMBER and in DATA/repos/REPO.
	// Repo is a clean relative path.
	Host, Repo string
	// Number is 0 if the event concerns no pull request or is of a type that Atlantis does not read.
	// Only DeliveryID is set then.
	Number   int
	Action   Action
	Reopened bool     // set on GitHub and GitLab, where a reopening is [Other]; elsewhere it is [Updated]
	User     string   // on Azure DevOps, the pull request's author
	Comment  string   // as passed to Atlantis's comment parser
	Revised  bool     // the comment was edited or deleted, and Atlantis runs it again
	Commit   string   // the head, only on Bitbucket Cloud, where an edit and a push are the same event
	Labels   []string // nil if the payload has no such field, empty if there are none
	Template Template // zero if this event cannot give one
}

// Parse decodes a webhook. It fails if the body is malformed, or if the repository's name is unsafe
// as a path or key. Such a webhook must not be delivered: Atlantis might still act on it.
//
// The payload types use encoding/json with Atlantis's field names, so repeated keys and keys in
// another case resolve in the same way.
func (a Accounts) Parse(w Webhook) (Event, error) {
	var e Event
	var err error
	switch w.Forge {
	case GitHub:
		e, err = parseGitHub(w)
	case Gitea:
		e, err = parseGitea(w)
	case GitLab:
		e, err = parseGitLab(w)
	case BitbucketCloud:
		e, err = parseCloud(w)
	case BitbucketServer:
		e, err = parseServer(w, cmp.Or(a.Bitbucket, &Account{}).BaseURL)
	case Azure:
		e, err = parseAzure(w)
	default:
		err = ErrUnknownForge
	}
	if err != nil {
		return Event{}, fmt.Errorf("parse %s webhook: %w", w.Forge, err)
	}
	h := w.Header
	e.DeliveryID = cmp.Or(e.DeliveryID, h[githubDelivery], h[giteaDelivery], h[gitlabDelivery], h[cloudDelivery], h[serverDelivery])
	return e, nil
}

// pullEvent returns an event for a pull request, on the host of repoURL.
func pullEvent(repoURL, repo string, number int) (Event, error) {
	u, err := url.Parse(repoURL)
	switch {
	case err != nil || u.Hostname() == "" || strings.Contains(u.Hostname(), "::"):
		return Event{}, errors.New("the repository's URL has no valid host") // the URL can hold a password
	case !fs.ValidPath(repo) || !strings.Contains(repo, "/") || strings.ContainsAny(repo, "\\\x00") ||
		strings.Contains(repo, "..") || strings.Contains(repo, "::"):
		return Event{}, fmt.Errorf("invalid repository name %.100q", repo)
	case number <= 0:
		return Event{}, fmt.Errorf("invalid pull request number %d", number)
	}
	return Event{Host: u.Hostname(), Repo: repo, Number: number}, nil
}

// labels is a list of label objects, reduced to their names.
type labels []struct {
	Name  string `json:"name"`
	Title string `json:"title"` // GitLab
}

func (l labels) names() []string {
	if l == nil {
		return nil
	}
	names := make([]string, len(l))
	for i, label := range l {
		names[i] = cmp.Or(label.Name, label.Title)
	}
	return names
}

// Template holds the fields that a comment event for one pull request needs. On Bitbucket they
// include the head commit, which Atlantis does not look up: use the newest event's template.
type Template struct {
	Forge   Kind            `json:"forge,omitempty"`
	Payload json.RawMessage `json:"payload,omitempty"` // a comment event without user and text
}

// commentPayload is the body of one forge's comment event.
type commentPayload interface {
	// setComment fills in the comment and returns the event's headers.
	setComment(user, text string) map[string]string
}

func newTemplate(forge Kind, p commentPayload) Template {
	payload, _ := json.Marshal(p) // strings, numbers and structs cannot fail
	return Template{Forge: forge, Payload: payload}
}

// IsZero reports whether t is empty.
func (t Template) IsZero() bool { return t.Forge == "" }

// Comment returns the event for a comment by user, with comment id 0 and a new delivery id.
func (t Template) Comment(user, text string) (Webhook, error) {
	var p commentPayload
	switch t.Forge {
	case GitHub:
		p = &githubComment{}
	case Gitea:
		p = &giteaComment{}
	case GitLab:
		p = &gitlabNote{}
	case BitbucketCloud:
		p = &cloudPayload{}
	case BitbucketServer:
		p = &serverPayload{}
	case Azure:
		p = &azureComment{}
	default:
		return Webhook{}, errors.New("create a comment event: no webhook of this pull request is known")
	}
	if user == "" {
		return Webhook{}, errors.New("create a comment event: the user is empty")
	}
	if err := json.Unmarshal(t.Payload, p); err != nil {
		return Webhook{}, fmt.Errorf("create a comment event: %w", err)
	}
	header := p.setComment(user, text)
	body, err := json.Marshal(p)
	return Webhook{Forge: t.Forge, Header: header, Body: body}, err
}

func newDeliveryID() string { return "lockcluster-" + rand.Text() }
