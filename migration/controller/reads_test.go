package controller

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// A script can release a lock of another namespace while the legacy system decides about one: it runs on a view of both.
func TestReleaseOnAViewOfBothSystems(t *testing.T) {
	enhanced, legacy := state.NewMem(), state.NewMem()
	env := state.Env{Index: 1, Term: 1, Now: time.UnixMilli(1), Level: command.LevelMax}
	take := acquire("acme/app", 7)
	take.Key.Namespace, take.Owner.Host = "db1", "github.com"
	put := lockcluster.PutDocument{Namespace: "db1", Key: "doc", Value: []byte("x")}
	enhanced.Update(1, 1, func(tx state.Tx) {
		a := state.Begin(tx, env)
		for _, req := range []lockcluster.Request{take, put} {
			a.Do(command.Command{Request: req})
		}
		a.End()
	})
	overlay := state.NewOverlay(join(enhanced.View(), legacy.View(), lockcluster.DefaultNamespace))
	for req, want := range map[lockcluster.Request]lockcluster.Status{
		lockcluster.Release{Namespace: "db1", Text: take.Key.Text()}: lockcluster.StatusReleased,
		lockcluster.DeleteDocument{Namespace: "db1", Key: put.Key}:   lockcluster.StatusDeleted,
	} {
		if res := state.DryRun(overlay, env, req); res.Status != want {
			t.Errorf("%T: %s %s, want %s", req, res.Status, res.Text, want)
		}
	}
}

// Reads leave a Redis to the switch that needs it, on every node, but not for ever.
func TestReadsOfARedisWaitForASwitchWithinALimit(t *testing.T) {
	for name, tc := range map[string]struct {
		hold time.Duration
		held bool
	}{
		"the switch ends first": {time.Hour, true},
		"the limit ends first":  {time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			hold := func(cfg *Config) { cfg.readHold = tc.hold }
			s := newRedisSite(t, lockcluster.ModeBlueGreen, map[string]func(*Config){"n1": hold, "n2": hold, "n3": hold})
			s.want("n1", acquire("acme/app", 7), lockcluster.StatusGranted)

			for range 5 {
				_, leader := s.leader()
				term := leader.currentTerm()
				err := s.switchWhileReading(tc.held)
				if term != nil && leader.currentTerm() == term {
					if err != nil {
						t.Error(err)
					}
					return
				}
				if _, c := s.leader(); c.Migration().Active == lockcluster.SystemEnhanced { // an election came between: once more
					s.mustSwitch(lockcluster.SystemLegacy)
				}
			}
			t.Fatal("no switch without an election")
		})
	}
}

// switchWhileReading switches to the enhanced system, and reads on all nodes when the gate has closed.
func (s *site) switchWhileReading(held bool) error {
	var reads sync.WaitGroup
	errs := make([]error, 2*len(s.Running()))
	s.setHooks(func(_ string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		res, err := next()
		if res.Status != lockcluster.StatusApplied || !isChange(req, func(m *lockcluster.Migration) bool { return m.GateClosed }) {
			return res, err
		}
		for i, id := range s.Running() {
			c := s.ctl(id)
			for m, moved := c.changedState(); m.Epoch < res.Token.Epoch && s.t.Context().Err() == nil; m, moved = c.changedState() {
				waitFor(moved)
			}
			reads.Go(func() { errs[2*i] = readAtGate(c, held, c.Read) })
			reads.Go(func() {
				errs[2*i+1] = readAtGate(c, held, func(ctx context.Context, f func(state.Reader, uint64)) error {
					view, err := c.View(ctx)
					if err == nil {
						f(view, view.Index())
					}
					return err
				})
			})
		}
		answered := make(chan struct{})
		go func() { reads.Wait(); close(answered) }()
		if !held {
			<-answered
		}
		waitFor(answered)
		return res, err
	}, nil, nil)
	_, err := s.switchTo(lockcluster.SystemEnhanced)
	s.setHooks(nil, nil, nil)
	reads.Wait()
	return errors.Join(append(errs, err)...)
}

// readAtGate returns an error unless read finds the lock of acme/app: after the gate has
// opened if it is held, else before.
func readAtGate(c *Controller, held bool, read func(context.Context, func(state.Reader, uint64)) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	key, found := acquire("acme/app", 7).Key, false
	if err := read(ctx, func(r state.Reader, _ uint64) { found = state.GetLock(r, key.Namespace, key.Text()) != nil }); err != nil {
		return err
	}
	if closed := c.Migration().GateClosed; !found || closed == held {
		return fmt.Errorf("on %s: lock found %v, gate closed %v", c.cfg.NodeID, found, closed)
	}
	return nil
}
