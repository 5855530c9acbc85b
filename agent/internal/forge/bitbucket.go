package forge

import (
	"encoding/json"
	"maps"
)

// Atlantis takes a Bitbucket pull request from the event and rejects it if a field is missing. These
// types hold all required fields, so they serve as templates too.

type cloudLinks struct {
	HTML struct {
		Href string `json:"href"`
	} `json:"html"`
}

type cloudRepo struct {
	FullName string     `json:"full_name"`
	Links    cloudLinks `json:"links"`
}

type cloudBranch struct {
	Repository cloudRepo `json:"repository"`
	Commit     struct {
		Hash string `json:"hash"`
	} `json:"commit"`
	Branch struct {
		Name string `json:"name"`
	} `json:"branch"`
}

type cloudPayload struct {
	Actor struct {
		AccountID string `json:"account_id"`
	} `json:"actor"`
	Repository cloudRepo `json:"repository"`
	Pull       struct {
		ID           int         `json:"id"`
		State        string      `json:"state"`
		Source       cloudBranch `json:"source"`
		Destination  cloudBranch `json:"destination"`
		Links        cloudLinks  `json:"links"`
		Participants [0]struct{} `json:"participants"` // required, but unused
		Author       struct {
			UUID string `json:"uuid"`
		} `json:"author"`
	} `json:"pullrequest"`
	Comment struct {
		Content struct {
			Raw string `json:"raw"`
		} `json:"content"`
	} `json:"comment"`
}

func (p *cloudPayload) setComment(user, text string) map[string]string {
	p.Actor.AccountID, p.Comment.Content.Raw = user, text
	return map[string]string{bitbucketEvent: "pullrequest:comment_created", cloudDelivery: newDeliveryID()}
}

var cloudActions = map[string]Action{
	"pullrequest:created": Updated, "pullrequest:updated": Updated,
	"pullrequest:fulfilled": Closed, "pullrequest:rejected": Closed,
	"pullrequest:comment_created": Commented,
}

func parseCloud(w Webhook) (Event, error) {
	action := cloudActions[w.Header[bitbucketEvent]]
	if action == Other {
		return Event{}, nil
	}
	var p cloudPayload
	if err := json.Unmarshal(w.Body, &p); err != nil {
		return Event{}, err
	}
	e, err := pullEvent(p.Repository.Links.HTML.Href, p.Repository.FullName, p.Pull.ID)
	e.Action, e.User, e.Comment = action, p.Actor.AccountID, p.Comment.Content.Raw
	e.Commit = p.Pull.Source.Commit.Hash
	if e.Commit != "" {
		e.Template = newTemplate(BitbucketCloud, &cloudPayload{Repository: p.Repository, Pull: p.Pull})
	}
	return e, err
}

// AsCreated turns an update on Bitbucket Cloud into the event that Atlantis plans whatever commit it saw last.
func (w Webhook) AsCreated() Webhook {
	if w.Header[bitbucketEvent] == "pullrequest:updated" {
		w.Header = maps.Clone(w.Header)
		w.Header[bitbucketEvent] = "pullrequest:created"
	}
	return w
}

type serverRef struct {
	DisplayID    string `json:"displayId"`
	LatestCommit string `json:"latestCommit"`
	Repository   struct {
		Slug    string `json:"slug"`
		Project struct {
			Name string `json:"name"`
			Key  string `json:"key"`
		} `json:"project"`
	} `json:"repository"`
}

type serverPayload struct {
	Actor struct {
		Name string `json:"name"`
	} `json:"actor"`
	Pull struct {
		ID        int         `json:"id"`
		Version   int         `json:"version"`
		State     string      `json:"state"`
		From      serverRef   `json:"fromRef"`
		To        serverRef   `json:"toRef"`
		Reviewers [0]struct{} `json:"reviewers"` // required, but unused
	} `json:"pullRequest"`
	Comment struct {
		Text string `json:"text"`
	} `json:"comment"`
}

func (p *serverPayload) setComment(user, text string) map[string]string {
	p.Actor.Name, p.Comment.Text = user, text
	return map[string]string{bitbucketEvent: "pr:comment:added", serverDelivery: newDeliveryID()}
}

var serverActions = map[string]Action{
	"pr:opened": Updated, "pr:from_ref_updated": Updated,
	"pr:merged": Closed, "pr:declined": Closed, "pr:deleted": Closed,
	"pr:comment:added": Commented,
}

func parseServer(w Webhook, baseURL string) (Event, error) {
	action := serverActions[w.Header[bitbucketEvent]]
	if action == Other {
		return Event{}, nil
	}
	var p serverPayload
	if err := json.Unmarshal(w.Body, &p); err != nil {
		return Event{}, err
	}
	repo := p.Pull.To.Repository
	e, err := pullEvent(baseURL, repo.Project.Name+"/"+repo.Slug, p.Pull.ID)
	e.Action, e.User, e.Comment = action, p.Actor.Name, p.Comment.Text
	if p.Pull.From.LatestCommit != "" {
		e.Template = newTemplate(BitbucketServer, &serverPayload{Pull: p.Pull})
	}
	return e, err
}
