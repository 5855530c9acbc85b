package ledger

import (
	"bytes"
	"context"
	"path"
	"slices"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/pullstatus"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// Status is Atlantis's pull status with the locks of the pull request.
type Status struct {
	Stored   []byte // nil if there is none
	Revision uint64
	Index    uint64 // log index at which it was read
	Locks    []lockcluster.Lock
}

// Shown returns the status as Atlantis reads it.
func (s Status) Shown() []byte {
	if s.Stored == nil {
		return nil
	}
	return pullstatus.Read(s.Stored, s.Locks)
}

// Decoded returns the shown status, the zero value if there is none or it cannot be read.
func (s Status) Decoded() compat.PullStatus {
	decoded, _ := compat.DecodePullStatus(s.Shown())
	return decoded
}

// KeyOf returns the key of a project's lock.
func (s *Store) KeyOf(id PullID, p compat.ProjectStatus) lockcluster.Key {
	return lockcluster.Key{Namespace: s.Namespace, Repo: id.Repo, Path: path.Clean(p.RepoRelDir), Workspace: p.Workspace, Project: p.ProjectName}
}

// HasDiscarded reports whether a project's plan is discarded.
func (s Status) HasDiscarded() bool {
	return slices.ContainsFunc(s.Decoded().Projects, func(p compat.ProjectStatus) bool { return p.Status == compat.PlanDiscarded })
}

// HasPlan reports whether a project has a plan that is not applied yet.
func HasPlan(p compat.ProjectStatus) bool {
	return !slices.Contains([]compat.ProjectPlanStatus{compat.PlanErrored, compat.Applied, compat.PlanDiscarded}, p.Status)
}

// Status reads a pull status, and then the locks: a plan whose lock is released in between counts as discarded.
func (s *Store) Status(ctx context.Context, id PullID) (Status, error) {
	doc, info, err := s.Client.GetDocument(ctx, s.Namespace, id.Key())
	if err != nil {
		return Status{}, err
	}
	status := Status{Revision: revisionOf(doc), Index: info.Index}
	if doc != nil {
		status.Stored = doc.Value
	}
	if id.Number != 0 { // 0 would select all
		status.Locks, _, err = s.Client.CollectLocks(ctx, client.LockFilter{Namespace: s.Namespace, Repo: id.Repo, Pull: id.Number})
	}
	return status, err
}

// Statuses reads all pull statuses with their locks.
func (s *Store) Statuses(ctx context.Context) (map[PullID]Status, error) {
	docs, err := s.Client.ListDocuments(ctx, s.Namespace, "")
	if err != nil {
		return nil, err
	}
	locks, _, err := s.Client.CollectLocks(ctx, client.LockFilter{Namespace: s.Namespace})
	held := map[PullID][]lockcluster.Lock{} // without the host, which a lock may lack
	for _, l := range locks {
		id := PullID{Repo: l.Owner.Repo, Number: l.Owner.Pull}
		held[id] = append(held[id], l)
	}
	statuses := map[PullID]Status{}
	for _, doc := range docs {
		if id, ok := ParsePullID(doc.Key); ok && id.Validate() == nil {
			statuses[id] = Status{Stored: doc.Value, Revision: doc.Revision, Locks: held[PullID{Repo: id.Repo, Number: id.Number}]}
		}
	}
	return statuses, err
}

// ChangeStatus replaces a pull status by what change returns for it, or deletes it for nil. change is called again
// if the status is written meanwhile, so an attempt that arrives late has no effect.
func (s *Store) ChangeStatus(ctx context.Context, f Fence, id PullID, change func(Status) []byte) error {
	for {
		old, err := s.Status(ctx, id)
		if err != nil {
			return err
		}
		var req lockcluster.Request
		switch value := change(old); {
		case bytes.Equal(value, old.Stored):
			return s.Check(ctx, f)
		case value == nil:
			req = lockcluster.DeleteDocument{Namespace: s.Namespace, Key: id.Key(), Revision: old.Revision}
		case old.Stored == nil:
			req = lockcluster.PutDocument{Namespace: s.Namespace, Key: id.Key(), Value: value, Condition: lockcluster.PutIfAbsent}
		default:
			req = lockcluster.PutDocument{Namespace: s.Namespace, Key: id.Key(), Value: value, Revision: old.Revision}
		}
		if res, err := s.Write(ctx, f, req); err != nil || res.Status.Done() {
			return err
		}
	}
}

// DiscardAll returns a stored status in which nothing can be applied without a new plan. One that cannot be parsed
// is deleted.
func DiscardAll(s Status) []byte { return pullstatus.DiscardAll(s.Stored) }

// CleanUp releases the locks of a closed pull request, cancels its waiting requests and deletes its status.
func (s *Store) CleanUp(ctx context.Context, f Fence) error {
	if _, err := s.Write(ctx, f, s.releaseByPull(f.Pull)); err != nil {
		return err
	}
	return s.ChangeStatus(ctx, f, f.Pull, func(Status) []byte { return nil })
}

// LeaveQueues cancels a pull request's waiting requests and hands over the locks that are kept for it. It releases none.
func (s *Store) LeaveQueues(ctx context.Context, f Fence, id PullID) error {
	req := s.releaseByPull(id)
	req.MaxToken = lockcluster.Token{Counter: 1} // below all tokens
	_, err := s.Write(ctx, f, req)
	return err
}

func (s *Store) releaseByPull(id PullID) lockcluster.ReleaseByPull {
	return lockcluster.ReleaseByPull{Namespace: s.Namespace, Host: id.Host, Repo: id.Repo, Pull: id.Number}
}
