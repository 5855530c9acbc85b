package forge

import (
	"encoding/json"
	"strings"
)

type gitlabProject struct {
	Path string `json:"path_with_namespace"`
	URL  string `json:"git_http_url"`
}

type gitlabUser struct {
	Username string `json:"username"`
}

type gitlabMergeEvent struct {
	User       gitlabUser    `json:"user"`
	Project    gitlabProject `json:"project"`
	Labels     labels        `json:"labels"`
	Attributes struct {
		IID    int           `json:"iid"`
		Action string        `json:"action"`
		OldRev string        `json:"oldrev"`
		Source gitlabProject `json:"source"`
	} `json:"object_attributes"`
	Changes struct {
		Title struct {
			Previous string `json:"previous"`
			Current  string `json:"current"`
		} `json:"title"`
	} `json:"changes"`
}

type gitlabNote struct {
	User       gitlabUser    `json:"user"`
	Project    gitlabProject `json:"project"`
	Attributes struct {
		ID     int64  `json:"id"`
		Type   string `json:"noteable_type"` //nolint:misspell // GitLab's spelling
		Note   string `json:"note"`
		Action string `json:"action,omitempty"`
	} `json:"object_attributes"`
	Merge struct {
		IID    int           `json:"iid"`
		Source gitlabProject `json:"source"`
		Labels labels        `json:"labels,omitempty"`
	} `json:"merge_request"`
}

func (n *gitlabNote) setComment(user, text string) map[string]string {
	n.User.Username, n.Attributes.Note = user, text
	return map[string]string{gitlabEvent: "Note Hook", gitlabDelivery: newDeliveryID()}
}

func gitlabPull(project, source gitlabProject, number int, user gitlabUser, l labels) (Event, error) {
	e, err := pullEvent(project.URL, project.Path, number)
	e.User, e.Labels = user.Username, l.names()
	if source.Path != "" { // a deleted fork has none
		n := &gitlabNote{Project: project}
		n.Attributes.Type, n.Merge.IID, n.Merge.Source = "MergeRequest", number, source
		e.Template = newTemplate(GitLab, n)
	}
	return e, err
}

func parseGitLab(w Webhook) (Event, error) {
	switch w.Header[gitlabEvent] {
	case "Note Hook":
		var n gitlabNote
		if err := json.Unmarshal(w.Body, &n); err != nil || n.Attributes.Type != "MergeRequest" {
			return Event{}, err
		}
		e, err := gitlabPull(n.Project, n.Merge.Source, n.Merge.IID, n.User, n.Merge.Labels)
		e.Action, e.Comment, e.Revised = Commented, n.Attributes.Note, n.Attributes.Action == "update"
		return e, err
	case "Merge Request Hook":
		var m gitlabMergeEvent
		if err := json.Unmarshal(w.Body, &m); err != nil {
			return Event{}, err
		}
		e, err := gitlabPull(m.Project, m.Attributes.Source, m.Attributes.IID, m.User, m.Labels)
		title := m.Changes.Title
		ready := strings.HasPrefix(title.Previous, "Draft:") && !strings.HasPrefix(title.Current, "Draft:")
		switch action := m.Attributes.Action; {
		case action == "open", action == "update" && (m.Attributes.OldRev != "" || ready):
			e.Action = Updated
		case action == "reopen":
			e.Reopened = true
		case action == "merge", action == "close":
			e.Action = Closed
		}
		return e, err
	}
	return Event{}, nil
}
