package front

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/redcon"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Atlantis reads each key that SCAN returns, fails if one has disappeared, and takes a lock's identity from its value.
// So SCAN returns keys of its own, which are served from one consistent listing.
const (
	scanPrefix = "scan/"
	// scanKey holds the scan's number and a position. At its start, Atlantis rewrites locks whose key has fewer slashes.
	scanKey  = scanPrefix + "%d/%d/-/-"
	scansMax = 256
	scanIdle = 30 * time.Second // a scan that Atlantis has abandoned is dropped after this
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

// selection is what a pattern matches. The zero value selects all locks.
type selection struct {
	repo   string // from pr/REPO*, which on Redis would also match other repositories by mistake
	prefix string // of the key text, from pr/PREFIX/*
}

func parsePattern(pattern string) (selection, error) {
	text, isLock := strings.CutPrefix(pattern, compat.LockKeyPrefix)
	text, open := strings.CutSuffix(text, "*")
	switch {
	case pattern == "pr*":
		return selection{}, nil
	case !isLock || !open || strings.ContainsAny(text, `*?\`):
		return selection{}, errUnsupported
	case strings.HasSuffix(text, "/"):
		return selection{prefix: text}, nil
	}
	return selection{repo: text}, nil
}

func (s selection) excludes(l lockcluster.Lock) bool {
	return s.repo != "" && l.Key.Repo != s.repo || !strings.HasPrefix(l.Key.Text(), s.prefix)
}

func (f *Front) scan(ctx context.Context, pattern string) (reply, error) {
	wanted, err := parsePattern(pattern)
	if err != nil {
		return nil, err
	}
	locks, _, err := f.Store.Client.CollectLocks(ctx, client.LockFilter{Namespace: f.Store.Namespace, Repo: wanted.repo})
	if err != nil {
		return nil, err
	}
	unlocking := wanted != selection{}
	if unlocking {
		for _, p := range f.probes() {
			locks = append(locks, p.lock())
		}
	}
	locks = slices.DeleteFunc(locks, wanted.excludes)
	number, err := f.scans.add(&scan{locks: locks, unlocking: unlocking})
	answer := redcon.AppendArray(redcon.AppendBulkString(redcon.AppendArray(nil, 2), "0"), len(locks))
	for i := range locks {
		answer = redcon.AppendBulkString(answer, fmt.Sprintf(scanKey, number, i))
	}
	return answer, err
}

func (f *Front) getScanned(ctx context.Context, key string) (reply, error) {
	var number, position int
	if _, err := fmt.Sscanf(key, scanKey, &number, &position); err != nil {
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
