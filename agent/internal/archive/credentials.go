package archive

import (
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
)

const (
	// removed stands in a URL for the credentials that Pack has taken out.
	removed    = "lockcluster-removed@"
	maxGitFile = 4 << 20 // bytes of a file that may hold credentials; it is edited in memory
)

var (
	userInfo    = regexp.MustCompile(`(https?://)[^/\s]*@`)
	removedInfo = regexp.MustCompile(removed + `[^/\s]*`)
)

// holdsURLs reports whether git records remote URLs in a file, in a clone, a submodule or a module
// that Terraform has downloaded.
func holdsURLs(name string) bool {
	_, inGit, ok := strings.Cut("/"+name, "/.git/")
	base := path.Base(inGit)
	return ok && (base == "config" || base == "FETCH_HEAD" || strings.Contains("/"+inGit, "/logs/"))
}

func readGitFile(name string, r io.Reader) (string, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxGitFile+1))
	if len(data) > maxGitFile {
		return "", fmt.Errorf("%w: %s exceeds %d bytes", ErrFull, name, maxGitFile)
	}
	return string(data), err
}

// removeCredentials takes the credentials out of a file's URLs, and marks their places in a config.
func removeCredentials(name, text string) string {
	if path.Base(name) == "config" {
		return userInfo.ReplaceAllString(text, "${1}"+removed)
	}
	return userInfo.ReplaceAllString(text, "${1}")
}

// insertCredentials fills the marked places with this replica's credentials for each URL's host.
func (s *Store) insertCredentials(text string) (_ string, err error) {
	text = removedInfo.ReplaceAllStringFunc(text, func(match string) string {
		host := strings.TrimPrefix(match, removed)
		credentials, lookupErr := s.credentials(host)
		if lookupErr != nil {
			err = lookupErr
		}
		if credentials == "" {
			return host
		}
		return credentials + "@" + host
	})
	return text, err
}
