package forge

import "slices"

// Pings returns a webhook for each configured forge that Atlantis verifies and then ignores.
func (a Accounts) Pings() []Webhook {
	const id = "lockcluster"
	empty := []byte("{}")
	return slices.DeleteFunc([]Webhook{
		{Forge: GitHub, Header: map[string]string{githubEvent: "ping", githubDelivery: id}, Body: empty},
		{Forge: GitLab, Header: map[string]string{gitlabEvent: "Push Hook"}, Body: empty},
		{Forge: Gitea, Header: map[string]string{giteaEvent: "push", giteaEventType: "push"}, Body: empty},
		{Forge: BitbucketCloud, Header: map[string]string{bitbucketEvent: "repo:push", cloudDelivery: id}, Body: empty},
		{Forge: BitbucketServer, Header: map[string]string{bitbucketEvent: "repo:refs_changed", serverDelivery: id}, Body: empty},
		{Forge: Azure, Header: map[string]string{azureRequest: id}, Body: []byte(`{"eventType":"git.push","resource":{}}`)},
	}, func(w Webhook) bool { return a.account(w.Forge) == nil })
}
