package ledger

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
)

const installationKey = "installation"

// ErrOtherInstallation means that a replica's settings are not those of the namespace's other replicas.
var ErrOtherInstallation = errors.New("the namespace belongs to another Atlantis installation")

// installation identifies the Atlantis of a namespace, also while no replica runs.
type installation struct {
	ID       string
	Settings map[string]string // the latest explicit value of each
}

// Enroll records a replica's explicit settings, and returns the installation's id. differences describes the values
// that it has replaced. It replaces none, and fails, unless mayDiffer accepts the id.
func (s *Store) Enroll(ctx context.Context, settings map[string]string, mayDiffer func(id string) bool) (id, differences string, err error) {
	for {
		doc, err := s.get(ctx, installationKey)
		if err != nil {
			return "", "", err
		}
		var known installation
		if doc != nil {
			known, _ = decode[installation](doc) // an unreadable record is replaced
		}
		differences = known.differences(settings)
		if differences != "" && !mayDiffer(known.ID) {
			return "", "", fmt.Errorf("%w: %s", ErrOtherInstallation, differences)
		}
		next := installation{ID: known.ID, Settings: map[string]string{}}
		maps.Copy(next.Settings, known.Settings)
		maps.Copy(next.Settings, settings)
		if known.ID == "" {
			next.ID = rand.Text()
		} else if maps.Equal(next.Settings, known.Settings) {
			return known.ID, "", nil
		}
		_, err = s.commit(ctx, []lockcluster.Condition{unchanged(installationKey, revisionOf(doc))}, s.put(installationKey, encode(next)))
		if !errors.Is(err, errConflict) {
			return next.ID, differences, err
		}
	}
}

func (i installation) differences(settings map[string]string) string {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if known := i.Settings[name]; known != "" && known != settings[name] {
			list = append(list, fmt.Sprintf("--%s is %q there and %q here", name, known, settings[name]))
		}
	}
	return strings.Join(list, ", ")
}
