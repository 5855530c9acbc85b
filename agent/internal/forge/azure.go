package forge

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/html"
)

const (
	azureCommentType = "ms.vss-code.git-pullrequest-comment-event"
	// azureTestRepo is the repository in the sample events of the "Test" button.
	azureTestRepo = "https://fabrikam.visualstudio.com/DefaultCollection/_apis/git/repositories/4bc14d40-c903-45e2-872e-0462c7748079"
)

// azureReviews are the messages by which Atlantis recognizes the updates that it ignores.
var azureReviews = []string{
	"changed the reviewer list", "approved pull request", "has approved and left suggestions",
	"is waiting for the author", "rejected pull request", "voted on pull request",
}

// Fields whose absence has a meaning are pointers, as in Atlantis: a repeated key with null resets them.

type azureName struct {
	Name *string `json:"name"`
}

type azureRepo struct {
	Name    *string    `json:"name"`
	URL     *string    `json:"url,omitempty"`
	WebURL  *string    `json:"webUrl"`
	Project *azureName `json:"project"`
	Parent  *azureName `json:"parentRepository,omitempty"`
}

type azurePull struct {
	ID         int        `json:"pullRequestId"`
	Status     *string    `json:"status,omitempty"`
	Repository *azureRepo `json:"repository"`
	Labels     labels     `json:"labels,omitempty"`
	CreatedBy  struct {
		UniqueName string `json:"uniqueName"`
	} `json:"createdBy"`
}

type azureText struct {
	Content   string `json:"content"`
	IsDeleted *bool  `json:"isDeleted,omitempty"`
}

type azureComment struct {
	ID        string `json:"id"`
	EventType string `json:"eventType"`
	Resource  struct {
		Comment *azureText `json:"comment"`
		Pull    *azurePull `json:"pullRequest"`
	} `json:"resource"`
}

func (c *azureComment) setComment(user, text string) map[string]string {
	c.ID, c.Resource.Comment = newDeliveryID(), &azureText{Content: text}
	c.Resource.Pull = cmp.Or(c.Resource.Pull, &azurePull{})
	c.Resource.Pull.CreatedBy.UniqueName = user // Atlantis attributes every comment to the author
	return map[string]string{azureRequest: c.ID}
}

func parseAzure(w Webhook) (Event, error) {
	var p struct {
		ID        string `json:"id"`
		EventType string `json:"eventType"`
		Message   struct {
			Text *string `json:"text"`
		} `json:"message"`
		Resource json.RawMessage `json:"resource"`
		Ignored  json.RawMessage `json:"Resource"` // Atlantis has a second field that takes this spelling
	}
	if err := json.Unmarshal(w.Body, &p); err != nil {
		return Event{}, err
	}
	var e Event
	var err error
	switch p.EventType {
	case azureCommentType:
		e, err = parseAzureComment(p.Resource)
		e.Revised = e.Action == Commented && strings.Contains(value(p.Message.Text), "has edited a pull request comment")
	case "git.pullrequest.created", "git.pullrequest.updated", "git.pullrequest.merged":
		e, err = parseAzurePull(p.Resource, p.EventType, value(p.Message.Text))
	}
	e.DeliveryID = p.ID
	return e, err
}

func parseAzureComment(resource []byte) (Event, error) {
	var c azureComment
	if err := json.Unmarshal(resource, &c.Resource); err != nil || c.Resource.Pull == nil {
		return Event{}, err
	}
	e, err := c.Resource.Pull.event()
	if text := c.Resource.Comment; e.Number != 0 && text != nil && !value(text.IsDeleted) {
		e.Action, e.Comment = Commented, stripHTML(text.Content)
	}
	return e, err
}

func parseAzurePull(resource []byte, eventType, message string) (Event, error) {
	var p azurePull
	if err := json.Unmarshal(resource, &p); err != nil {
		return Event{}, err
	}
	e, err := p.event()
	review := slices.ContainsFunc(azureReviews, func(s string) bool { return strings.Contains(message, s) })
	switch {
	case e.Number == 0 || review || eventType == "git.pullrequest.merged": // "merged" is a trial merge
	case eventType == "git.pullrequest.updated" && p.Status != nil && *p.Status != "active":
		e.Action = Closed
	default:
		e.Action = Updated
	}
	return e, err
}

func (p *azurePull) event() (Event, error) {
	repo := value(p.Repository)
	if value(repo.URL) == azureTestRepo {
		return Event{}, nil
	}
	web, err := url.Parse(value(repo.WebURL))
	if err != nil {
		return Event{}, errors.New("the repository's webUrl is invalid")
	}
	var owner string
	switch segments := strings.Split(web.Path, "/"); {
	case repo.Parent != nil:
		owner = value(repo.Parent.Name)
	case strings.Contains(web.Host, "visualstudio.com"):
		owner = strings.ToLower(strings.Split(web.Host, ".")[0])
	case len(segments) > 1:
		owner = strings.ToLower(segments[1])
	}
	name := owner + "/" + value(value(repo.Project).Name) + "/" + value(repo.Name)
	e, err := pullEvent("https://"+cmp.Or(web.Host, "dev.azure.com"), name, p.ID)
	c := &azureComment{EventType: azureCommentType}
	c.Resource.Pull = &azurePull{ID: p.ID, Repository: &repo}
	e.User, e.Labels, e.Template = p.CreatedBy.UniqueName, p.Labels.names(), newTemplate(Azure, c)
	return e, err
}

func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// hiddenElements are removed with their content, like script and style.
var hiddenElements = []string{"frame", "frameset", "iframe", "noembed", "noframes", "noscript", "nostyle", "object", "title"}

// stripHTML removes tags and escapes the remaining text, as Atlantis does to Azure DevOps comments
// with bluemonday's strict policy: "<b>atlantis</b> apply" is an apply.
func stripHTML(s string) string {
	if strings.TrimSpace(s) == "" {
		return s
	}
	var out strings.Builder
	var started string // the last start tag, until its end tag
	depth, hidden := 0, false
	for z := html.NewTokenizer(strings.NewReader(s)); z.Next() != html.ErrorToken; {
		switch token := z.Token(); token.Type {
		case html.StartTagToken:
			started = token.Data
			if slices.Contains(hiddenElements, token.Data) {
				depth, hidden = depth+1, true
			}
		case html.EndTagToken:
			if started == token.Data {
				started = ""
			}
			if slices.Contains(hiddenElements, token.Data) {
				depth--
				hidden = hidden && depth != 0
			}
		case html.TextToken:
			if !hidden && started != "script" && started != "style" {
				out.WriteString(token.String())
			}
		}
	}
	return out.String()
}
