package controller

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// newSiteWithForeignCopies returns a site as an earlier release left it after a switch to the enhanced
// system, which has copies of app:counter and app:gone. Their program has changed its keys since.
func newSiteWithForeignCopies(t *testing.T) *redisSite {
	t.Helper()
	var s *redisSite
	var copying atomic.Bool
	steps := map[string]func(*Config){}
	for _, id := range []string{"n1", "n2", "n3"} {
		steps[id] = func(cfg *Config) {
			cfg.step = func(name string) {
				if name != "commit" || !copying.Load() {
					return
				}
				m := s.ctl(id).Migration()
				req := lockcluster.Mirror{Namespace: m.Namespace, Epoch: m.Epoch}
				for _, key := range []string{"app:counter", "app:gone"} {
					req.Documents = append(req.Documents, lockcluster.Document{Namespace: m.Namespace, Key: key, Value: []byte("1"), Revision: 1<<52 + 1_790_000_000_000_000})
				}
				_, _ = s.Node(id).Do(t.Context(), lockcluster.RequestID{}, req) // checked below
			}
		}
	}
	s = newRedisSite(t, lockcluster.ModeBlueGreen, steps)
	s.hold(lockcluster.ModeBlueGreen)
	copying.Store(true)
	s.mustSwitch(lockcluster.SystemEnhanced)
	copying.Store(false)
	if !s.enhancedHas("app:gone") {
		t.Fatal("the copies were not made")
	}
	if err := errors.Join(s.raw.MSet(t.Context(), "app:counter", "2", "app:new", "x").Err(), s.raw.Del(t.Context(), "app:gone").Err()); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *site) enhancedHas(key string) (there bool) {
	s.Node(s.Leader()).StaleRead(func(r state.Reader, _ uint64) { there = state.GetDocument(r, lockcluster.DefaultNamespace, key) != nil })
	return there
}

// wantInStep waits until status and comparison show equal systems, then checks the other program's keys.
func (s *redisSite) wantInStep() {
	s.t.Helper()
	testutil.WaitFor(s.t, ChangeTimeout, func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), ChangeTimeout)
		defer cancel()
		_, c := s.leader()
		st, err := c.Status(ctx)
		cmp, cmpErr := c.Compare(ctx)
		if err == nil && (st.MirrorBehind > 0 || st.MirrorUnknown || st.Legacy.SystemStatus != st.Enhanced || len(cmp.Records) > 0) {
			err = fmt.Errorf("status %+v, comparison %+v", st, cmp)
		}
		return errors.Join(err, cmpErr)
	})
	if got := fmt.Sprint(s.raw.MGet(s.t.Context(), "app:counter", "app:new", "app:gone").Val()); got != "[2 x <nil>]" {
		s.t.Fatalf("app:counter, app:new and app:gone are %s, want [2 x <nil>]", got)
	}
}

// Copies of another program's keys that an earlier release made are never written back, and block nothing.
func TestForeignCopiesAreNotWrittenBack(t *testing.T) {
	testutil.Long(t)
	for name, change := range map[string]func(s *redisSite){
		"new leader": func(s *redisSite) { s.handOver() },
		"gradual": func(s *redisSite) {
			s.mustMode(lockcluster.ModeGradual, nil)
			s.handOver()
		},
		"attached again": func(s *redisSite) {
			s.mustMode(lockcluster.ModeEnhanced, nil)
			s.mustMode(lockcluster.ModeBlueGreen, func(req *lockcluster.ModeRequest) { req.Authority = "enhanced" })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSiteWithForeignCopies(t)
			change(s)
			s.wantInStep()
			s.mustSwitch(lockcluster.SystemLegacy)
			s.wantInStep()
			s.mustSwitch(lockcluster.SystemEnhanced)
			s.wantInStep()
			if s.enhancedHas("app:counter") || s.enhancedHas("app:new") {
				t.Error("the enhanced system has foreign keys after a switch back and forth")
			}
			if got := s.holder("n1", acquire("acme/app", 7)); got != "#7" {
				t.Errorf("the lock is held by %q", got)
			}
		})
	}
}

// A key that is written through the cluster while another program has it in the Redis is not
// mirrored, and blocks the switch back until it is deleted through the cluster.
func TestKeyThatAnotherProgramHas(t *testing.T) {
	s := newSiteWithForeignCopies(t)
	s.want("n1", lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: "app:new", Value: []byte("ours")}, lockcluster.StatusStored)
	if _, err := s.switchTo(lockcluster.SystemLegacy); !errors.Is(err, lockcluster.ErrRefused) {
		t.Fatalf("a switch that would lose the key: %v", err)
	}
	for _, key := range []string{"app:new", "app:counter"} {
		s.want("n1", lockcluster.DeleteDocument{Namespace: lockcluster.DefaultNamespace, Key: key}, lockcluster.StatusDeleted)
	}
	s.wantInStep()
	s.mustSwitch(lockcluster.SystemLegacy)
	s.wantInStep()
}
