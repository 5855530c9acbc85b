package child

import (
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
)

// login is what Atlantis puts into the clone URLs of one forge.
type login struct{ host, user, token, tokenFile string }

// cloneHost returns the HOST or HOST:PORT in the clone URLs of the forge with this base URL or host name.
func cloneHost(base string) string {
	if _, rest, ok := strings.Cut(base, "://"); ok {
		base = rest
	}
	host, _, _ := strings.Cut(base, "/")
	return forge.Site(host)
}

// CloneCredentials returns the escaped USER:TOKEN that Atlantis puts into clone URLs at HOST or
// HOST:PORT. It returns "" for a host that is no configured forge, and for a GitHub App.
func (s Settings) CloneCredentials(host string) (string, error) {
	for _, l := range s.logins {
		if l.host != cloneHost(host) {
			continue
		}
		if l.tokenFile != "" { // read each time, because it is rotated
			token, err := os.ReadFile(l.tokenFile)
			if err != nil {
				return "", fmt.Errorf("read the forge's token: %w", err)
			}
			l.token = string(token)
		}
		return url.QueryEscape(l.user) + ":" + url.QueryEscape(l.token), nil
	}
	return "", nil
}
