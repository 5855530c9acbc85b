package front

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/redcon"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Atlantis reads each key that SCAN returns, fails if one has disappeared, and takes a lock's identity from its value.
// So SCAN returns keys of its own, SCAN/POSITION after scanPrefix, which are served from one consistent listing.
const (
	scanPrefix = "scan/"
	scansMax   = 256
	scanIdle   = 30 * time.Second // a scan that Atlantis has abandoned is dropped after this
)

var (
	errScans       = errors.New("too many lock listings are in progress: try again")
	errScanExpired = errors.New("the lock listing has expired: try again")
)

type scan struct {
	locks     []lockcluster.Lock
	unlocking bool // the listing of one repository, by which Atlantis unlocks a pull request
	used      time.Time
}

type scans struct {
	mu   sync.Mutex // guards what follows
	open map[int]*scan
	last int
}

func (f *Front) scan(ctx context.Context, pattern string) (reply, error) {
	filter := client.LockFilter{Namespace: f.Store.Namespace}
	var locks []lockcluster.Lock
	var err error
	switch repo, ok := strings.CutPrefix(pattern, compat.LockKeyPrefix); {
	case pattern == compat.LockKeyPrefix+"*": // the search for keys of Atlantis before v0.40; the cluster has none
	case ok && strings.HasSuffix(repo, "*"):
		filter.Repo = strings.TrimSuffix(repo, "*")
		fallthrough
	case pattern == "pr*":
		locks, _, err = f.Store.Client.CollectLocks(ctx, filter)
	default:
		err = errUnsupported
	}
	if err != nil {
		return nil, err
	}
	for _, p := range f.probes() {
		if p.id.Repo == filter.Repo {
			locks = append(locks, p.lock())
		}
	}
	number, err := f.scans.add(&scan{locks: locks, unlocking: filter.Repo != ""})
	answer := redcon.AppendArray(redcon.AppendBulkString(redcon.AppendArray(nil, 2), "0"), len(locks))
	for i := range locks {
		answer = redcon.AppendBulkString(answer, fmt.Sprintf("%s%d/%d", scanPrefix, number, i))
	}
	return answer, err
}

func (f *Front) getScanned(ctx context.Context, key string) (reply, error) {
	var number, position int
	if _, err := fmt.Sscanf(key, scanPrefix+"%d/%d", &number, &position); err != nil {
		return nil, errUnsupported
	}
	l, unlocking, err := f.scans.read(number, position)
	if err != nil {
		return nil, err
	}
	if unlocking && f.Owners == nil {
		// Only an owner knows which pull request is being unlocked. Without one, Atlantis must not decide by an old value.
		now, err := projectLock{f, l.Key.Text()}.read(ctx)
		if err != nil {
			return nil, err
		}
		if now == nil {
			now = &lockcluster.Lock{Key: l.Key, Owner: lockcluster.Owner{ID: "released"}}
		}
		l = *now
	}
	return bulk(compat.ShownValue(&l)), nil
}

func (s *scans) add(added *scan) (number int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.open, func(_ int, old *scan) bool { return time.Since(old.used) > scanIdle })
	switch {
	case len(added.locks) == 0:
		return 0, nil
	case len(s.open) >= scansMax:
		return 0, errScans
	case s.open == nil:
		s.open = map[int]*scan{}
	}
	s.last++
	added.used, s.open[s.last] = time.Now(), added
	return s.last, nil
}

// read returns one lock of a scan. The last one ends the scan.
func (s *scans) read(number, position int) (l lockcluster.Lock, unlocking bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.open[number]
	if found == nil || position < 0 || position >= len(found.locks) {
		return l, false, errScanExpired
	}
	if found.used = time.Now(); position == len(found.locks)-1 {
		delete(s.open, number)
	}
	return found.locks[position], found.unlocking, nil
}
