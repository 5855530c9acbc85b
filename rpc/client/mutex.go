package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/requestid"
)

// Errors of a [Mutex].
var (
	// ErrLocked means that the lock is not available: it is held, under maintenance, or the wait was cancelled.
	ErrLocked = errors.New("lock not acquired")
	// ErrLockLost means that the lock ended before its holder released it.
	ErrLockLost = errors.New("lock lost")
	// ErrNotLocked is the error of [Mutex.Unlock] without a successful Lock before it.
	ErrNotLocked = errors.New("mutex is not locked")
)

// mutexPoll is how often a holder checks for a forced release, and a waiter reports progress.
const mutexPoll = time.Second

// MutexConfig configures a [Mutex]. The zero value is usable.
type MutexConfig struct {
	// Name is shown as the holder ("mutex"). Each acquisition adds a random suffix, so equal names still exclude each other.
	Name     string
	User     string // for display
	Reason   string // shown to whoever is refused the lock
	Priority lockcluster.Priority
	// TTL and LockDelay are those of the lock's session, see [SessionConfig]. When the cluster is unreachable, the
	// holder has LockDelay to stop after [Mutex.Lost] is closed.
	TTL, LockDelay time.Duration
	// Progress, if not nil, is called about every second while [Mutex.Lock] waits.
	Progress Progress
}

// Mutex is a distributed lock that is held on a session of its own, so it is released if the process dies. Its methods
// return nil only on success. It is safe for concurrent use and is not reentrant.
//
// It needs the feature [lockcluster.FeatureTimeouts]; Lock also needs [lockcluster.FeaturePriorities].
type Mutex struct {
	client *Client
	key    lockcluster.Key
	cfg    MutexConfig
	turn   chan struct{} // full from the start of a Lock until it fails or Unlock ends
	held   atomic.Pointer[grant]
}

// grant is one acquisition of a mutex.
type grant struct {
	session *Session
	token   lockcluster.Token
}

// NewMutex returns an unlocked mutex. An empty namespace or workspace of key means "default", an empty path ".".
func (c *Client) NewMutex(key lockcluster.Key, cfg MutexConfig) *Mutex {
	key.Namespace = cmp.Or(key.Namespace, lockcluster.DefaultNamespace)
	key.Path, key.Workspace = cmp.Or(key.Path, "."), cmp.Or(key.Workspace, "default")
	cfg.Name = cmp.Or(cfg.Name, "mutex")
	return &Mutex{client: c, key: key, cfg: cfg, turn: make(chan struct{}, 1)}
}

// Lock waits in the lock's queue until it has the lock, across leader elections. If ctx ends first, it leaves the queue
// and the error wraps ctx.Err(). The lock outlives ctx.
func (m *Mutex) Lock(ctx context.Context) error {
	select {
	case m.turn <- struct{}{}:
		return m.lock(ctx, true)
	case <-ctx.Done():
		return fmt.Errorf("lock %s: %w", m.key.Text(), ctx.Err())
	}
}

// TryLock takes the lock if it is free. Otherwise the error wraps [ErrLocked] and names the holder.
func (m *Mutex) TryLock(ctx context.Context) error {
	select {
	case m.turn <- struct{}{}:
		return m.lock(ctx, false)
	default:
		return fmt.Errorf("%w: this mutex already holds or waits for %s", ErrLocked, m.key.Text())
	}
}

func (m *Mutex) lock(ctx context.Context, wait bool) error {
	g, err := m.acquire(ctx, wait)
	if err != nil {
		<-m.turn
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
		return err
	}
	m.held.Store(g)
	go m.watch(context.WithoutCancel(ctx), g)
	return nil
}

func (m *Mutex) acquire(ctx context.Context, wait bool) (*grant, error) {
	if err := m.key.Validate(); err != nil {
		return nil, err
	}
	id := requestid.NewClientID()
	req := lockcluster.AcquireBatch{Wait: wait, Reason: m.cfg.Reason, Session: id, Locks: []lockcluster.Acquire{{
		Key: m.key, Owner: lockcluster.Owner{ID: m.cfg.Name + "-" + id[:16]}, User: m.cfg.User, Priority: m.cfg.Priority,
	}}}
	opening, cancel := context.WithTimeout(ctx, m.client.cfg.Timeout)
	defer cancel()
	s, err := m.client.OpenSession(opening, SessionConfig{Namespace: m.key.Namespace, Name: m.cfg.Name, TTL: m.cfg.TTL, LockDelay: m.cfg.LockDelay})
	if errors.Is(err, lockcluster.ErrRefused) {
		// Without a session req cannot be granted, but its refusal names all features that are missing.
		if res, _ := m.client.Do(opening, lockcluster.RequestID{}, req); res.Status == lockcluster.StatusRefused {
			return nil, m.failure(&res)
		}
	}
	if err != nil {
		return nil, err
	}
	req.Session = s.ID()
	token, err := m.request(ctx, s, req)
	if err != nil {
		ctx, cancel := afterwards(ctx)
		defer cancel()
		_ = s.Close(ctx) // also releases a grant whose response was lost; if this fails, the session expires
		return nil, err
	}
	return &grant{s, token}, nil
}

func (m *Mutex) request(ctx context.Context, s *Session, req lockcluster.AcquireBatch) (token lockcluster.Token, err error) {
	ctx, cancel := s.whileAlive(ctx)
	defer cancel()
	var res lockcluster.Result
	switch {
	case !req.Wait:
		res, err = m.client.AcquireBatch(ctx, req)
	case m.cfg.Progress == nil:
		res, err = m.client.AcquireWait(ctx, req, 0, nil)
	default:
		res, err = m.client.AcquireWait(ctx, req, mutexPoll, m.cfg.Progress)
	}
	switch {
	case s.isLost():
		return token, fmt.Errorf("lock %s: the session expired: the cluster was unreachable for %s", m.key.Text(), s.ttl)
	case err != nil:
		return token, fmt.Errorf("lock %s: %w", m.key.Text(), err)
	case res.Status != lockcluster.StatusGranted:
		return token, m.failure(&res)
	}
	return res.Token, nil
}

// failure returns the error for a result that granted nothing.
func (m *Mutex) failure(res *lockcluster.Result) error {
	kind, text := ErrLocked, cmp.Or(res.Text, res.Status.String())
	switch l := res.Lock; {
	case res.Status == lockcluster.StatusHeld && l != nil:
		text = "held by " + l.Owner.String()
		if l.Kind.Blocked() {
			text = "blocked (" + l.Kind.String() + ")"
		}
		if l.Reason != "" {
			text += ": " + l.Reason
		}
	case res.Status == lockcluster.StatusTimedOut:
		kind = context.DeadlineExceeded
	case res.Status == lockcluster.StatusInvalid:
		kind = lockcluster.ErrInvalid
	case res.Status != lockcluster.StatusCancelled && res.Status != lockcluster.StatusDeadlock && res.Status != lockcluster.StatusExpired:
		kind = lockcluster.ErrRefused
	}
	return fmt.Errorf("%w: %s: %s", kind, m.key.Text(), text)
}

// watch reports a forced release, which leaves the session alive. The session itself detects an unreachable cluster.
func (m *Mutex) watch(ctx context.Context, g *grant) {
	ctx, cancel := g.session.whileAlive(ctx)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(mutexPoll):
		}
		l, _, err := m.client.GetLock(ctx, m.key.Namespace, m.key.Text())
		if err == nil && (l == nil || l.Token != g.token || l.Kind.Blocked()) {
			g.session.lose()
			return
		}
	}
}

// Unlock releases the lock, even if ctx has ended. Call it after every successful Lock, also when the lock was lost: the
// error then wraps [ErrLockLost]. After any error the mutex is unlocked, and the cluster frees the lock when its session expires.
func (m *Mutex) Unlock(ctx context.Context) error {
	g := m.held.Swap(nil)
	if g == nil {
		return ErrNotLocked
	}
	defer func() { <-m.turn }()
	ctx, cancel := afterwards(ctx)
	defer cancel()
	lost := g.session.isLost()
	res, err := g.session.end(ctx)
	switch {
	case lost, err == nil && !slices.ContainsFunc(res.Locks, func(l lockcluster.Lock) bool { return l.Token == g.token }):
		return fmt.Errorf("%w: %s was released by force, or its session expired", ErrLockLost, m.key.Text())
	case err != nil:
		return fmt.Errorf("unlock %s: %w", m.key.Text(), err)
	}
	return nil
}

// Token returns the fencing token, which is higher for each later holder. It is zero while the mutex is unlocked.
func (m *Mutex) Token() lockcluster.Token {
	if g := m.held.Load(); g != nil {
		return g.token
	}
	return lockcluster.Token{}
}

// Lost returns a channel that is closed when the current hold ends: by Unlock, when the cluster was unreachable for the
// TTL, or about a second after a forced release. While the mutex is unlocked, the channel is closed already.
func (m *Mutex) Lost() <-chan struct{} {
	if g := m.held.Load(); g != nil {
		return g.session.Lost()
	}
	closed := make(chan struct{})
	close(closed)
	return closed
}
