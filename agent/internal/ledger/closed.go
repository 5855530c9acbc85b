package ledger

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// inquiryAge covers two questions a minute apart, and the release.
const inquiryAge = 3 * time.Minute

// The reasons for which [Store.Inquire] starts no inquiry.
var (
	ErrNoLocks = errors.New("the pull request holds no lock")
	ErrNotIdle = errors.New("the pull request has a running command, an apply with an unknown outcome, or an inquiry")
)

// Inquiry is what a pull request had before the forge was asked whether it is closed. It is valid while its record is
// unchanged. [Store.Enqueue] deletes the record, so a webhook and a release are ordered by the cluster's log.
type Inquiry struct {
	Revision   uint64            // of its record
	MaxToken   lockcluster.Token // every later grant has a greater one
	Status     uint64            // revision of the pull status; 0: none
	Generation string            // empty if the pull request has no owner yet
	Forge      forge.Kind        // empty if no webhook of it is known
	Host       string            // see [forge.Template.Origin]
}

func inquiryKey(id PullID) string { return inquiryPrefix + id.Key() }

// Argument returns the inquiry as the argument of an [OrderRelease].
func (q Inquiry) Argument() string { return string(encode(q)) }

// Inquiry returns the argument of an [OrderRelease].
func (e Entry) Inquiry() (q Inquiry, ok bool) {
	q, err := decode[Inquiry](&lockcluster.Document{Value: []byte(e.Argument)})
	return q, err == nil && q.Revision != 0 && !q.MaxToken.IsZero() // zero values would guard nothing
}

// ReleasesClosed reports whether all replicas store reopenings, and permit releasing the locks of closed pull requests.
func (v *View) ReleasesClosed() bool {
	for _, r := range v.Replicas {
		if r.Level < LevelClosed || r.KeepClosed {
			return false
		}
	}
	return true
}

// HolderOf returns the pull request that holds a lock. ok is false for an owner id, an API run without a pull request
// and a lock without a host.
func HolderOf(l *lockcluster.Lock) (id PullID, ok bool) {
	if l == nil {
		return PullID{}, false
	}
	id, ok = PullOfLock(l.Owner, l.Value)
	return id, ok && id.Validate() == nil
}

// Holder is a pull request that holds locks.
type Holder struct {
	Pull    PullID
	Waiters int // in the queues of its locks
}

// Holders returns the pull requests that hold locks, also those without an owner.
func (s *Store) Holders(ctx context.Context) ([]Holder, error) {
	queues, err := s.Client.Queues(ctx, s.Namespace, "", 1)
	if err != nil {
		return nil, err
	}
	waiting := map[string]int{}
	for _, q := range queues {
		waiting[q.Text] = q.Waiting
	}
	waiters := map[PullID]int{}
	for l, err := range s.Client.ListLocks(ctx, client.LockFilter{Namespace: s.Namespace}) {
		if err != nil {
			return nil, err
		}
		if id, ok := HolderOf(l); ok {
			waiters[id] += waiting[l.Key.Text()]
		}
	}
	holders := make([]Holder, 0, len(waiters))
	for id, n := range waiters {
		holders = append(holders, Holder{id, n})
	}
	return holders, nil
}

// Inquire starts an inquiry. A pull request has one at a time, so replicas do not repeat each other's questions.
func (s *Store) Inquire(ctx context.Context, id PullID) (Inquiry, error) {
	state, err := s.State(ctx, id)
	if err != nil {
		return Inquiry{}, err
	}
	status, err := s.Status(ctx, id)
	if err != nil {
		return Inquiry{}, err
	}
	q := Inquiry{Status: status.Revision, Generation: state.Generation, Forge: state.Template.Forge, Host: state.Template.Origin().Hostname()}
	for _, l := range status.Locks {
		if l.Owner.Same(id.Owner()) && q.MaxToken.Less(l.Token) {
			q.MaxToken = l.Token
		}
	}
	switch {
	case q.MaxToken.IsZero():
		return Inquiry{}, ErrNoLocks
	case len(state.InFlight()) > 0 || state.ApplyUnknown:
		return Inquiry{}, ErrNotIdle
	}
	record := s.put(inquiryKey(id), []byte("{}"))
	record.TTL = inquiryAge
	q.Revision, err = s.commit(ctx, []lockcluster.Condition{unchanged(record.Key, 0)}, record)
	if errors.Is(err, errConflict) {
		return Inquiry{}, ErrNotIdle
	}
	return q, err
}

// EndInquiry voids the inquiry of a pull request.
func (s *Store) EndInquiry(ctx context.Context, id PullID) error {
	_, err := s.commit(ctx, nil, s.remove(inquiryKey(id)))
	return err
}

// ReleaseClosed releases the locks that an inquiry saw, cancels the waiting requests and deletes the status, atomically.
// It changes nothing after the deadline, if the inquiry is void, or while a legacy system decides.
//
// It reports whether those locks and the status are gone, which an earlier call with an unknown outcome may have
// achieved. Once it has returned without an error, such a call has no further effect.
func (s *Store) ReleaseClosed(ctx context.Context, f Fence, q Inquiry, deadline time.Time) (released bool, err error) {
	v, err := s.View(ctx)
	if err != nil {
		return false, err
	}
	if v.ReleasesClosed() && time.Now().Before(deadline) {
		release := s.releaseByPull(f.Pull)
		release.MaxToken = q.MaxToken
		requests := []lockcluster.Request{release}
		if q.Status != 0 {
			requests = append(requests, lockcluster.DeleteDocument{Namespace: s.Namespace, Key: f.Pull.Key(), Revision: q.Status})
		}
		_, err = s.commit(ctx, append(f.conditions(), unchanged(inquiryKey(f.Pull), q.Revision)), requests...)
		if err != nil && !errors.Is(err, errConflict) && !errors.Is(err, lockcluster.ErrRefused) {
			return false, err
		}
	}
	if err := s.fenced(ctx, f, s.remove(inquiryKey(f.Pull))); err != nil {
		return false, err
	}
	status, err := s.Status(ctx, f.Pull)
	held := slices.ContainsFunc(status.Locks, func(l lockcluster.Lock) bool { return l.Owner.Same(f.Pull.Owner()) && !q.MaxToken.Less(l.Token) })
	return err == nil && !held && status.Stored == nil, err
}
