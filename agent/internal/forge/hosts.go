package forge

import (
	"encoding/json"
	"net/url"
	"strings"
)

// Site returns one name for all host names of a hosted forge, and any other in lower case.
func Site(host string) string {
	host = strings.ToLower(host)
	switch {
	case host == "api.bitbucket.org" || strings.HasSuffix(host, ".ghe.com"):
		return strings.TrimPrefix(host, "api.")
	case strings.HasSuffix(host, ".visualstudio.com"):
		return "dev.azure.com"
	}
	return host
}

// HasAliases reports whether Atlantis can see one repository under several host names. These forges build the URLs in
// a response or webhook from the name by which they were called.
func (k Kind) HasAliases() bool { return k == Gitea || k == Azure }

// Kinds returns the configured forges.
func (a Accounts) Kinds() (kinds []Kind) {
	for _, kind := range []Kind{GitHub, GitLab, Gitea, BitbucketCloud, BitbucketServer, Azure} {
		if a.account(kind) != nil {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// Address returns the host name or base URL of a forge as in Atlantis's flag, or "" if it is not configured.
func (a Accounts) Address(forge Kind) string { return value(a.account(forge)).BaseURL }

// Host returns the host name of a forge's repositories according to its address, or "".
func (a Accounts) Host(forge Kind) string {
	address := a.Address(forge)
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	host := parseURL(address).Hostname()
	if forge == GitHub || forge == BitbucketCloud {
		return Site(host)
	}
	return host
}

// Aliased returns the forge with aliases that a repository at that host is on, or "". Atlantis has one server of each
// kind, so this is so for every name that is not another forge's.
func (a Accounts) Aliased(host, repo string) Kind {
	kind := Gitea
	if strings.Count(repo, "/") > 1 { // ORGANIZATION/PROJECT/NAME
		kind = Azure
	}
	if a.account(kind) == nil {
		return ""
	}
	at := func(k Kind) bool { return Site(a.Host(k)) == Site(host) }
	for _, other := range a.Kinds() {
		if at(other) && !at(kind) {
			return ""
		}
	}
	return kind
}

// Origin returns the repository's URL in the webhook. It is empty for the forges where Atlantis accepts only the
// configured host.
func (t Template) Origin() *url.URL {
	var hub githubComment
	var azure azureComment
	switch {
	case (t.Forge == GitHub || t.Forge == Gitea) && json.Unmarshal(t.Payload, &hub) == nil:
		return parseURL(hub.Repository.CloneURL)
	case t.Forge == Azure && json.Unmarshal(t.Payload, &azure) == nil:
		return parseURL(value(value(value(azure.Resource.Pull).Repository).WebURL))
	}
	return &url.URL{}
}

// parseURL returns an empty URL for an invalid one.
func parseURL(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil {
		return &url.URL{}
	}
	return u
}
