package child

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

func (s *sources) identity() map[string]string {
	identity := map[string]string{}
	for _, name := range []string{"atlantis-url", "executable-name", "vcs-status-name"} {
		value, _ := s.lookup(name)
		if u, err := url.Parse(value); err == nil && u.Host != "" { // without credentials, which would be stored and logged
			value = u.Scheme + "://" + u.Host + strings.TrimRight(u.Path, "/")
		}
		if value != "" {
			identity[name] = strings.ToLower(value)
		}
	}
	return identity
}

// Membership is the file that names the installation in which a data directory last ran. It is empty if there is none.
// A directory that an agent of 58a78d1 has used lacks the file.
type Membership struct{ path string }

// OpenMembership must precede [OpenDisk], after which every directory looks used.
func OpenMembership(dataDir string) (Membership, error) {
	own := filepath.Join(dataDir, ownFolder)
	m := Membership{filepath.Join(own, "installation")}
	_, err := os.Stat(filepath.Join(own, "id"))
	if !errors.Is(err, fs.ErrNotExist) {
		return m, err
	}
	if err := os.MkdirAll(own, 0o700); err != nil {
		return m, err
	}
	f, err := os.OpenFile(m.path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return m, err
	}
	return m, f.Close()
}

// RanIn reports whether the directory has run in an installation, or may have.
func (m Membership) RanIn(installation string) bool {
	id, err := os.ReadFile(m.path)
	return string(id) == installation || errors.Is(err, fs.ErrNotExist)
}

// Set records the installation.
func (m Membership) Set(installation string) error {
	if id, _ := os.ReadFile(m.path); string(id) == installation {
		return nil
	}
	if err := os.WriteFile(m.path+".tmp", []byte(installation), 0o600); err != nil {
		return err
	}
	return os.Rename(m.path+".tmp", m.path)
}
