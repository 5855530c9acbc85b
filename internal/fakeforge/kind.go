package fakeforge

import "net/http"

// Kind selects the forge to imitate. Only GitHub and GitLab merge through the API.
type Kind int

// The kinds.
const (
	GitHub Kind = iota
	GitLab
	Gitea
	BitbucketCloud
	BitbucketServer
	// Azure is Azure DevOps at dev.azure.com. Atlantis calls the repository OWNER/REPO example/OWNER/REPO.
	Azure
	// AzureMixed is an [Azure] whose webhooks name example.visualstudio.com, while its API names dev.azure.com.
	AzureMixed
)

// action is what happened to a pull request.
type action int

const (
	opened action = iota
	pushed
	retitled
	closed
	reopened
	merged
)

// dialect is what differs between the kinds.
type dialect interface {
	flags() []string
	addRoutes(mux *http.ServeMux)
	parseComment(body []byte) (text string, err error)
	parseStatus(c call) (CommitStatus, error)

	pullEvent(p *Pull, a action) Event
	commentEvent(p *Pull, c Comment) Event
	sign(r *http.Request, e Event)
}

func newDialect(f *Forge, kind Kind) dialect {
	return [...]dialect{
		GitHub:          github{f},
		GitLab:          gitlab{github{f}},
		Gitea:           gitea{github{f}},
		BitbucketCloud:  bitbucketCloud{bitbucket{f, "X-Request-UUID"}},
		BitbucketServer: bitbucketServer{bitbucket{f, "X-Request-ID"}},
		Azure:           azure{f, azureSite},
		AzureMixed:      azure{f, azureOldHost},
	}[kind]
}

// account returns Atlantis's flags for an account. Each setting is a flag without "--FORGE-".
func (f *Forge) account(forge, allowlist string, settings ...string) []string {
	var flags []string
	for _, setting := range append(settings, "user="+Bot, "token="+f.Token) {
		flags = append(flags, "--"+forge+"-"+setting)
	}
	return append(flags, "--repo-allowlist="+allowlist)
}

func (f *Forge) selfHosted(forge, address string) []string {
	return f.account(forge, "127.0.0.1/*", address, "webhook-secret="+f.Secret)
}
