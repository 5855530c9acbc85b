package ledger

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// ErrFenced means that the pull request has another owner now. Nothing was written.
var ErrFenced = errors.New("this replica no longer owns the pull request")

// errConflict means that a condition other than the fence failed. Nothing was written.
var errConflict = errors.New("the record has changed")

// Store reads and writes the records of one namespace. Its client must return exact values.
type Store struct {
	Client    *client.Client
	Namespace string // Atlantis's
}

func (s *Store) books() string { return lockcluster.AgentNamespace(s.Namespace) }

// Write executes a request for Atlantis's namespace if the fence holds. While a legacy system decides, one
// transaction cannot cover both, and the fence is checked just before the write.
func (s *Store) Write(ctx context.Context, f Fence, req lockcluster.Request) (lockcluster.Result, error) {
	if f.Revision == 0 {
		return s.do(ctx, req)
	}
	res, err := s.do(ctx, lockcluster.Txn{Namespace: s.books(), Conditions: f.conditions(), Requests: []lockcluster.Request{req}})
	switch {
	case errors.Is(err, lockcluster.ErrRefused):
		if err := s.Check(ctx, f); err != nil {
			return res, err
		}
		return s.do(ctx, req)
	case err != nil:
		return res, err
	case len(res.Results) == 0:
		return res, cmp.Or(s.Check(ctx, f), errConflict)
	}
	res.Results[0].Index = res.Index
	return res.Results[0], nil
}

// Check returns [ErrFenced] unless the fence holds. It is linearizable.
func (s *Store) Check(ctx context.Context, f Fence) error {
	if f.Revision == 0 {
		return nil
	}
	doc, err := s.get(ctx, ownerPrefix+f.Pull.Key())
	if err == nil && revisionOf(doc) != f.Revision {
		return ErrFenced
	}
	return err
}

func (f Fence) conditions() []lockcluster.Condition {
	return []lockcluster.Condition{unchanged(ownerPrefix+f.Pull.Key(), f.Revision)}
}

// unchanged requires a record to have that revision, or with 0 to be absent.
func unchanged(key string, revision uint64) lockcluster.Condition {
	return lockcluster.Condition{Kind: lockcluster.RecordDocument, Key: key, Revision: revision}
}

func revisionOf(doc *lockcluster.Document) uint64 {
	if doc == nil {
		return 0
	}
	return doc.Revision
}

// do turns the results that decide nothing into errors.
func (s *Store) do(ctx context.Context, req lockcluster.Request) (lockcluster.Result, error) {
	res, err := s.Client.Do(ctx, lockcluster.RequestID{}, req)
	switch res.Status {
	case lockcluster.StatusInvalid:
		err = fmt.Errorf("%w: %s", lockcluster.ErrInvalid, res.Text)
	case lockcluster.StatusRefused:
		err = fmt.Errorf("%w: %s", lockcluster.ErrRefused, res.Text)
	case lockcluster.StatusForgotten, lockcluster.StatusNotActive, lockcluster.StatusDenied:
		err = fmt.Errorf("the cluster did not execute the request: %s", res.Status)
	}
	return res, err
}

// commit changes records atomically and returns the log index.
func (s *Store) commit(ctx context.Context, conditions []lockcluster.Condition, requests ...lockcluster.Request) (uint64, error) {
	res, err := s.do(ctx, lockcluster.Txn{Namespace: s.books(), Conditions: conditions, Requests: requests})
	if err == nil && res.Status != lockcluster.StatusApplied {
		err = errConflict
	}
	return res.Index, err
}

func (s *Store) get(ctx context.Context, key string) (*lockcluster.Document, error) {
	doc, _, err := s.Client.GetDocument(ctx, s.books(), key)
	return doc, err
}

func (s *Store) put(key string, value []byte) lockcluster.PutDocument {
	return lockcluster.PutDocument{Namespace: s.books(), Key: key, Value: value}
}

func (s *Store) remove(key string) lockcluster.DeleteDocument {
	return lockcluster.DeleteDocument{Namespace: s.books(), Key: key}
}

// retryPause separates two attempts. The client backs off within each.
const retryPause = 200 * time.Millisecond

// Retry calls an idempotent function until it succeeds, can never succeed, or ctx ends.
func Retry(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil || errors.Is(err, ErrFenced) || errors.Is(err, lockcluster.ErrInvalid) || !Sleep(ctx, retryPause) {
			return err
		}
	}
}

// Sleep waits for d, and returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
