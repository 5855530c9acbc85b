package front

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
)

// SeenLocks are the locks that Atlantis has found a pull request to hold, or has requested for it, since it was last
// idle. They tell a plan that needs no lock from one that has lost it. With nil, nobody knows when it was idle.
type SeenLocks struct {
	mu   sync.Mutex // guards keys
	keys map[lockcluster.Key]bool
}

// Reset is called while no command of the pull request runs.
func (s *SeenLocks) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys = nil
}

func (s *SeenLocks) add(key lockcluster.Key) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys == nil {
		s.keys = map[lockcluster.Key]bool{}
	}
	s.keys[key] = true
}

func (s *SeenLocks) untie(stored, written []byte) []byte {
	if s == nil {
		return stored
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return pullstatus.Untie(stored, written, slices.Collect(maps.Keys(s.keys)))
}
