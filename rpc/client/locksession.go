package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/requestid"
)

// SessionConfig says how a session shows that its client lives.
type SessionConfig struct {
	Namespace string // empty: the default one
	Name      string // for people: who it is
	// TTL is how long the session lives without a sign (15 s); it is kept alive every third of that.
	TTL time.Duration
	// LockDelay is how long the locks stay blocked when the session has expired
	// ([lockcluster.DefaultLockDelay]); negative: not at all.
	LockDelay time.Duration
}

// Session keeps locks and waiting requests as long as its process lives and reaches the
// cluster: name its ID in a [lockcluster.AcquireBatch]. It is safe for concurrent use.
type Session struct {
	client   *Client
	ns, id   string
	ttl      time.Duration
	lost     chan struct{}
	loseOnce sync.Once
	stop     context.CancelFunc
	done     sync.WaitGroup
}

// OpenSession begins a session and keeps it alive until [Session.Close].
func (c *Client) OpenSession(ctx context.Context, cfg SessionConfig) (*Session, error) {
	delay := cmp.Or(cfg.LockDelay, lockcluster.DefaultLockDelay)
	s := &Session{
		client: c, ns: cmp.Or(cfg.Namespace, lockcluster.DefaultNamespace), id: requestid.NewClientID(), ttl: cmp.Or(cfg.TTL, 15*time.Second), lost: make(chan struct{}),
	}
	begun := time.Now()
	res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.OpenSession{Namespace: s.ns, Session: s.id, Name: cfg.Name, TTL: s.ttl, LockDelay: max(0, delay)})
	if err != nil {
		return nil, fmt.Errorf("open a session: %w", err)
	}
	if res.Status != lockcluster.StatusApplied {
		return nil, fmt.Errorf("%w: open a session: %s", lockcluster.ErrRefused, res.Text)
	}
	keep, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.done.Go(func() { s.keepAlive(keep, begun) })
	return s, nil
}

// ID returns the id by which requests name the session.
func (s *Session) ID() string { return s.id }

// Lost is closed when the session has ended, or has not reached the cluster for its TTL: then its
// locks may be another's after the lock-delay. What they protect must stop at once.
func (s *Session) Lost() <-chan struct{} { return s.lost }

// Close ends the session: its locks are free at once, its waiting requests end. If the cluster
// cannot be reached they end with its TTL.
func (s *Session) Close(ctx context.Context) error {
	_, err := s.end(ctx)
	return err
}

func (s *Session) end(ctx context.Context) (lockcluster.Result, error) {
	s.stop()
	s.done.Wait()
	s.lose()
	return s.client.Do(ctx, lockcluster.RequestID{}, lockcluster.CloseSession{Namespace: s.ns, Session: s.id})
}

func (s *Session) isLost() bool {
	select {
	case <-s.lost:
		return true
	default:
		return false
	}
}

// whileAlive returns a context that also ends when the session is lost.
func (s *Session) whileAlive(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.lost:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

func (s *Session) lose() { s.loseOnce.Do(func() { close(s.lost) }) }

// keepAlive counts from the moment in which a sign was sent: the cluster counts from a later one.
func (s *Session) keepAlive(ctx context.Context, sent time.Time) {
	// The first sign comes at a random time: of sessions that were opened together, each has its own.
	next := time.NewTimer(rand.N(s.ttl / 3))
	defer next.Stop()
	// The locks are another's after the TTL, whatever a call does meanwhile.
	end := time.AfterFunc(time.Until(sent.Add(s.ttl)), s.lose)
	defer end.Stop()
	for {
		select {
		case <-next.C:
			next.Reset(s.ttl / 3)
		case <-ctx.Done():
			return
		}
		begun := time.Now()
		try, cancel := context.WithDeadline(ctx, sent.Add(s.ttl))
		res, err := s.client.Do(try, lockcluster.RequestID{}, lockcluster.KeepAlive{Namespace: s.ns, Session: s.id})
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && res.Status == lockcluster.StatusApplied:
			if sent = begun; !end.Stop() {
				return // it was too late
			}
			end.Reset(time.Until(sent.Add(s.ttl)))
		case err == nil || !errors.Is(err, lockcluster.ErrOutcomeUnknown) && !errors.Is(err, lockcluster.ErrNoLeader) && !errors.Is(err, context.DeadlineExceeded):
			s.lose()
			return
		}
		if time.Since(sent) >= s.ttl {
			s.lose()
			return
		}
	}
}
