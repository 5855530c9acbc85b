package ledger

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// ErrRival means that a running replica has this one's name or data directory.
var ErrRival = errors.New("another replica is running")

// HeartbeatMax is the longest interval between two renewals of a replica's record.
const HeartbeatMax = time.Second

// Registration maintains the record of this process. If the record expires, other replicas take over; the pull
// requests that none has taken are this replica's again after the next renewal.
type Registration struct {
	store *Store
	grace time.Duration

	mu       sync.Mutex // serializes the writes and guards what follows
	self     Replica
	revision uint64 // of the record under this name
}

// Admit checks that no running replica has self's name or directories. A record of one that is no longer
// renewed, such as a crashed predecessor's, is no obstacle. The first [Registration.Renew] registers the replica.
func (s *Store) Admit(ctx context.Context, self Replica, grace time.Duration) (*Registration, error) {
	first, err := s.rivals(ctx, self)
	if err != nil {
		return nil, err
	}
	last := first
	if len(first) > 0 {
		Sleep(ctx, min(grace, 3*HeartbeatMax))
		if last, err = s.rivals(ctx, self); err != nil {
			return nil, err
		}
	}
	for name, revision := range last {
		switch {
		case first[name] == revision:
		case name == self.Name:
			return nil, nameTaken(name)
		default:
			return nil, fmt.Errorf("%w on this data directory: replica %q could overwrite a reviewed plan: "+
				"give each replica a volume of its own, not a shared or copied one", ErrRival, name)
		}
	}
	return &Registration{store: s, grace: grace, self: self, revision: last[self.Name]}, nil
}

func nameTaken(name string) error {
	return fmt.Errorf("%w under the name %q: give each replica its own --name", ErrRival, name)
}

// rivals returns the revisions of the records that have self's name or one of its directories.
func (s *Store) rivals(ctx context.Context, self Replica) (map[string]uint64, error) {
	docs, err := s.Client.ListDocuments(ctx, s.books(), replicaPrefix)
	revisions := map[string]uint64{}
	for i := range docs {
		r, _ := decode[Replica](&docs[i]) // an unreadable record expires
		if r.Name == self.Name || slices.ContainsFunc(r.Disks, func(id string) bool { return slices.Contains(self.Disks, id) }) {
			revisions[r.Name] = docs[i].Revision
		}
	}
	return revisions, err
}

// Renew applies change, if any, to the record and stores it for another grace period.
func (r *Registration) Renew(ctx context.Context, change func(*Replica)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if change != nil {
		change(&r.self)
	}
	return r.write(ctx, func() lockcluster.Request {
		if r.revision == 0 || r.self.Since.IsZero() {
			r.self.Since = time.Now()
		}
		put := r.store.put(replicaPrefix+r.self.Name, encode(r.self))
		put.TTL = r.grace
		return put
	})
}

// SetShortage changes the record, which the next renewal stores.
func (r *Registration) SetShortage(s space.Shortage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.self.Shortage = s
}

// Remove deletes the record, so that other replicas take over without waiting for the grace period.
func (r *Registration) Remove(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.write(ctx, func() lockcluster.Request { return r.store.remove(replicaPrefix + r.self.Name) })
}

// write changes the record unless it is another process's.
func (r *Registration) write(ctx context.Context, request func() lockcluster.Request) error {
	key := replicaPrefix + r.self.Name
	for {
		index, err := r.store.commit(ctx, []lockcluster.Condition{unchanged(key, r.revision)}, request())
		if err == nil {
			r.revision = index
		}
		if !errors.Is(err, errConflict) {
			return err
		}
		doc, err := r.store.get(ctx, key)
		if err != nil {
			return err
		}
		if doc != nil {
			if other, _ := decode[Replica](doc); other.Boot != r.self.Boot {
				return nameTaken(r.self.Name)
			}
		}
		r.revision = revisionOf(doc)
	}
}

// SetDrained sets whether the replica with that name hands over its pull requests and takes no more.
func (s *Store) SetDrained(ctx context.Context, name string, drained bool) error {
	_, err := s.do(ctx, s.put(drainedPrefix+name, []byte(strconv.FormatBool(drained))))
	return err
}
