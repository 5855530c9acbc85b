package ledger

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// Queue is what a pull request waits for, and what it does when its turn comes.
type Queue struct {
	Waits    []Wait             `json:",omitempty"`
	Commands []Command          `json:",omitempty"` // the refused plans
	Granted  []lockcluster.Key  `json:",omitempty"` // locks from the queue that no plan has used yet
	Record   compat.ProjectLock `json:",omitzero"`  // model of the locks' values, without credentials
}

// Wait is one waiting request. Its locks are granted together.
type Wait struct {
	Keys   []lockcluster.Key
	Ticket uint64 `json:",omitempty"` // 0: not queued yet
}

// Priority returns the priority of the pull request's waiting requests.
func (s *State) Priority() lockcluster.Priority {
	return cmp.Or(s.OperatorPriority, s.LabelPriority, lockcluster.PriorityNormal)
}

// PriorityOf returns the priority with that name, or 0.
func PriorityOf(name string) lockcluster.Priority {
	p, _ := lockcluster.ParsePriority(name)
	return p
}

// QueueOn reports whether the cluster lets requests wait. A token that is limited to namespaces cannot read the
// setting; the answer is then true, and [Store.Join] decides.
func (s *Store) QueueOn(ctx context.Context) bool {
	settings, err := s.Client.Settings(ctx)
	return errors.Is(err, lockcluster.ErrDenied) || settings[lockcluster.FeaturePriorities.Setting()] == "true"
}

// Join requests locks for the pull request of a record, and waits in their queues if they are held.
func (s *Store) Join(ctx context.Context, record compat.ProjectLock, keys []lockcluster.Key, priority lockcluster.Priority) (lockcluster.Result, error) {
	batch := lockcluster.AcquireBatch{Wait: true}
	for _, key := range keys {
		record.Project = compat.Project{ProjectName: key.Project, RepoFullName: key.Repo, Path: key.Path}
		record.Workspace, record.Time = key.Workspace, time.Now()
		req, err := compat.AcquireFromValue(s.Namespace, encode(record))
		if err != nil {
			return lockcluster.Result{}, err
		}
		req.Priority = priority
		batch.Locks = append(batch.Locks, req)
	}
	return s.do(ctx, batch)
}

// Leave cancels a waiting request of a pull request. Locks that it was granted stay.
func (s *Store) Leave(ctx context.Context, id PullID, ticket uint64) error {
	owner := id.Owner()
	_, err := s.do(ctx, lockcluster.CancelWait{Namespace: s.Namespace, Ticket: ticket, Owner: &owner})
	if errors.Is(err, lockcluster.ErrRefused) { // a legacy system decides, which has ended all waiting
		return nil
	}
	return err
}

// Lock returns the pull request's lock with that key, or nil.
func (s Status) Lock(key lockcluster.Key) *lockcluster.Lock {
	if i := slices.IndexFunc(s.Locks, func(l lockcluster.Lock) bool { return l.Key == key }); i >= 0 {
		return &s.Locks[i]
	}
	return nil
}
