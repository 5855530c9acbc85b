package forge

import (
	"encoding/json"
	"net/url"
)

// Gitea's payloads follow GitHub's, so both are decoded here.

type githubRepo struct {
	FullName string `json:"full_name"`
	CloneURL string `json:"clone_url"`
}

type githubUser struct {
	Login string `json:"login"`
}

type githubPullEvent struct {
	Action string     `json:"action"`
	Sender githubUser `json:"sender"`
	Pull   struct {
		Number int        `json:"number"`
		State  string     `json:"state"`
		Merged bool       `json:"merged"`
		User   githubUser `json:"user"`
		Labels labels     `json:"labels"`
		Base   struct {
			Repo githubRepo `json:"repo"`
		} `json:"base"`
	} `json:"pull_request"`
}

type githubComment struct {
	Action     string     `json:"action"`
	Repository githubRepo `json:"repository"`
	Issue      struct {
		Number int       `json:"number"`
		Pull   *struct{} `json:"pull_request"`
		Labels labels    `json:"labels,omitempty"`
	} `json:"issue"`
	Comment struct {
		ID   int64      `json:"id"`
		Body string     `json:"body"`
		User githubUser `json:"user"`
	} `json:"comment"`
}

func (c *githubComment) setComment(user, text string) map[string]string {
	c.Comment.User.Login, c.Comment.Body = user, text
	return map[string]string{githubEvent: "issue_comment", githubDelivery: newDeliveryID()}
}

type giteaComment struct{ githubComment }

func (c *giteaComment) setComment(user, text string) map[string]string {
	c.githubComment.setComment(user, text)
	return map[string]string{giteaEvent: "issue_comment", giteaEventType: "pull_request_comment", giteaDelivery: newDeliveryID()}
}

func githubPull(forge Kind, repo githubRepo, number int, user string, l labels) (Event, error) {
	e, err := pullEvent(repo.CloneURL, repo.FullName, number)
	c := &githubComment{Action: "created", Repository: repo}
	c.Issue.Number, c.Issue.Pull = number, &struct{}{}
	e.User, e.Labels, e.Template = user, l.names(), newTemplate(forge, c)
	return e, err
}

func (c *githubComment) event(forge Kind) (Event, error) {
	e, err := githubPull(forge, c.Repository, c.Issue.Number, c.Comment.User.Login, c.Issue.Labels)
	if c.Action == "created" || forge == Gitea { // on Gitea, Atlantis also runs edited and deleted comments
		e.Action, e.Comment, e.Revised = Commented, c.Comment.Body, c.Action != "created"
	}
	return e, err
}

func parseGitHub(w Webhook) (Event, error) {
	body := w.Body
	if w.Header[contentType] == formEncoded {
		form, err := url.ParseQuery(string(body))
		if err != nil {
			return Event{}, err
		}
		body = []byte(form.Get("payload"))
	}
	switch w.Header[githubEvent] {
	case "issue_comment":
		var c githubComment
		if err := json.Unmarshal(body, &c); err != nil {
			return Event{}, err
		}
		// Atlantis does not distinguish issues from pull requests; it looks the number up. So a state
		// change keeps its number even if the payload describes an issue.
		if c.Issue.Pull == nil && !mayChangeState(c.Comment.Body) {
			return Event{}, nil
		}
		return c.event(GitHub)
	case "pull_request":
		var p githubPullEvent
		if err := json.Unmarshal(body, &p); err != nil {
			return Event{}, err
		}
		e, err := githubPull(GitHub, p.Pull.Base.Repo, p.Pull.Number, p.Sender.Login, p.Pull.Labels)
		switch p.Action {
		case "opened", "ready_for_review", "synchronize":
			e.Action = Updated
		case "reopened":
			e.Reopened = true
		case "closed":
			e.Action = Closed
		}
		return e, err
	}
	return Event{}, nil
}

func parseGitea(w Webhook) (Event, error) {
	switch eventType := w.Header[giteaEventType]; eventType {
	case "pull_request_comment":
		var c githubComment
		if err := json.Unmarshal(w.Body, &c); err != nil {
			return Event{}, err
		}
		return c.event(Gitea)
	case "pull_request", "pull_request_sync", "pull_request_label":
		var p githubPullEvent
		if err := json.Unmarshal(w.Body, &p); err != nil {
			return Event{}, err
		}
		e, err := githubPull(Gitea, p.Pull.Base.Repo, p.Pull.Number, p.Pull.User.Login, p.Pull.Labels)
		switch {
		case eventType == "pull_request_label": // read only for its labels
		case p.Pull.State == "open":
			e.Action = Updated
		case p.Pull.Merged:
			e.Action = Closed
		}
		return e, err
	}
	return Event{}, nil
}
