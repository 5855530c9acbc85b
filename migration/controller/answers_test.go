package controller

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	pb "github.com/lockcluster/lockcluster/migration/controller/controllerpb"
)

// A request whose answer was lost, and that nobody could answer afterwards,
// fails with an unknown outcome in every mode and through every node: an error
// that says less means that nothing was changed.
func TestLostAnswerIsNotForgotten(t *testing.T) {
	testutil.Long(t)
	lostAnswers := map[string]func(s *site, then func(s *site)){
		"of the leader": func(s *site, then func(s *site)) {
			s.setHooks(nil, func(_, _, method string, next func() error) error {
				err := next()
				if method == pb.ControllerService_Decide_FullMethodName {
					then(s)
					err = errors.New("connection reset by peer")
				}
				return err
			}, nil)
		},
		"of the legacy store": func(s *site, then func(s *site)) {
			s.setHooks(nil, nil, func(req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
				res, err := next()
				if _, copied := req.(lockcluster.Mirror); !copied {
					then(s)
					err = fmt.Errorf("%w: %w: i/o timeout", lockcluster.ErrLegacyUnavailable, lockcluster.ErrOutcomeUnknown)
				}
				return res, err
			})
		},
	}
	// What the tries meet that come after it.
	answers := func(err error) func(s *site) {
		return func(s *site) {
			s.setHooks(nil, func(string, string, string, func() error) error {
				return asAnswer(err)
			}, func(lockcluster.Request, func() (lockcluster.Result, error)) (lockcluster.Result, error) {
				return lockcluster.Result{}, err
			})
		}
	}
	afterwards := map[string]func(s *site){
		"not ready": answers(lockcluster.ErrNotReady), "unavailable": answers(lockcluster.ErrLegacyUnavailable), "fenced": answers(lockcluster.ErrFenced), "overloaded": answers(lockcluster.ErrOverloaded),
		"no leader": answers(lockcluster.ErrNoLeader), "refused": answers(lockcluster.ErrRefused), "invalid": answers(lockcluster.ErrInvalid),
		"gate closed": func(s *site) {
			for _, id := range s.Running() {
				m := s.ctl(id).Migration()
				m.GateClosed = true
				s.ctl(id).NoteMigration(m)
			}
		},
	}
	for _, mode := range []lockcluster.Mode{lockcluster.ModeLegacy, lockcluster.ModeBlueGreen, lockcluster.ModeShadow, lockcluster.ModeGradual} {
		t.Run(mode.String(), func(t *testing.T) {
			s := newSite(t, nil)
			s.inMode(lockcluster.ModeLegacy)
			if mode != lockcluster.ModeLegacy {
				s.mustMode(mode, nil)
			}
			s.lead("n1")
			for lost, lose := range lostAnswers {
				for then, fail := range afterwards {
					for _, node := range []string{"n1", "n2"} {
						s.leader()
						req := acquire("acme/"+strings.ReplaceAll(lost+"-"+then, " ", "-"), 7)
						req.Key.Workspace = node
						lose(s, fail)
						ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
						res, err := s.ctl(node).Do(ctx, lockcluster.RequestID{}, req)
						cancel()
						s.setHooks(nil, nil, nil)
						for _, id := range s.Running() {
							m := s.ctl(id).Migration()
							m.GateClosed = false
							s.ctl(id).NoteMigration(m)
						}
						if done := s.holder("n1", req) != ""; done && err != nil && !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
							t.Errorf("answer %s lost, then %s, through %s: the lock was taken, the client was told %v (%s)", lost, then, node, err, res.Status)
						}
					}
				}
			}
		})
	}
}

// A request that has changed something, or may have, is not answered with an error
// that says otherwise when a later try of it fails.
func TestFailedTryDoesNotDenyAnEarlierOne(t *testing.T) {
	testutil.Long(t)
	// around has f stand in for the first request that is forwarded to the leader.
	around := func(s *site, f func(next func() error) error) {
		s.setHooks(nil, func(_, _, method string, next func() error) error {
			if method != pb.ControllerService_Decide_FullMethodName {
				return next()
			}
			s.setHooks(nil, nil, nil)
			return f(next)
		}, nil)
	}
	do := func(t *testing.T, s *site, req lockcluster.Request) lockcluster.Result {
		res, err := s.ctl("n1").Do(t.Context(), lockcluster.RequestID{}, req)
		if err != nil || !res.Status.Done() {
			t.Errorf("%T: %s, %v", req, res.Status, err)
		}
		return res
	}

	t.Run("a pull request is unlocked in part", func(t *testing.T) {
		s := newSite(t, nil)
		s.inMode(lockcluster.ModeLegacy)
		s.lead("n1")
		one, other := acquire("acme/app", 7), acquire("acme/app", 7)
		other.Key.Workspace = "other"
		do(t, s, one)
		do(t, s, other)
		around(s, func(next func() error) error {
			// A lock that was found and is not released makes for a second round.
			do(t, s, lockcluster.Release{Namespace: other.Key.Namespace, Text: other.Key.Text()})
			defer s.setHooks(nil, func(string, string, string, func() error) error { return asAnswer(lockcluster.ErrRefused) }, nil)
			return next()
		})
		_, err := s.ctl("n2").Do(t.Context(), lockcluster.RequestID{}, lockcluster.ReleaseByPull{Namespace: one.Key.Namespace, Repo: "acme/app", Pull: 7})
		s.setHooks(nil, nil, nil)
		if holder := s.holder("n1", one); holder != "" {
			t.Fatalf("the first round has left the lock of %s: %v", holder, err)
		}
		if !errors.Is(err, lockcluster.ErrOutcomeUnknown) || errors.Is(err, lockcluster.ErrNoLeader) {
			t.Errorf("a lock was released, the client was told: %v", err)
		}
	})

	t.Run("the next mode does not take the request", func(t *testing.T) {
		s := newSite(t, nil)
		s.inMode(lockcluster.ModeLegacy)
		s.mustMode(lockcluster.ModeGradual, nil)
		s.lead("n1")
		lock := acquire("acme/app", 7)
		granted := do(t, s, lock)
		around(s, func(next func() error) error {
			_ = next() // its answer is lost
			s.mustMode(lockcluster.ModeLegacy, nil)
			return errors.New("connection reset by peer")
		})
		_, err := s.ctl("n2").Do(t.Context(), lockcluster.RequestID{},
			lockcluster.Extend{Namespace: lock.Key.Namespace, Text: lock.Key.Text(), Guard: lockcluster.Guard{Token: granted.Token}, TTL: time.Hour})
		if !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			t.Errorf("the answer was lost, the client was told: %v", err)
		}
	})
}
