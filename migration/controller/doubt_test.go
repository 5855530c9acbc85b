package controller

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/health"
)

// A leader that comes to doubt what the systems hold while it ends a change of
// the mode (a backup was restored just then) does not decide because that change
// has ended well.
func TestDoubtOutlastsAChange(t *testing.T) {
	s := newSite(t, nil)
	s.inMode(lockcluster.ModeLegacy)
	s.lead("n1")
	c := s.ctl("n1")
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	doubted := false
	ending, goOn, again := make(chan struct{}), make(chan struct{}), make(chan struct{})
	s.setHooks(func(_ string, req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		r, is := req.(lockcluster.SetMigration)
		if is && doubted { // by the leader who begins anew
			select {
			case <-again:
			case <-ctx.Done():
			}
		}
		res, err := next()
		if is && !doubted && r.Next.Mode == lockcluster.ModeGradual && !r.Next.GateClosed {
			doubted = true
			close(ending)
			select {
			case <-goOn:
			case <-ctx.Done():
			}
		}
		return res, err
	}, nil, nil)
	changed := make(chan error, 1)
	go func() {
		_, err := c.SetMode(ctx, lockcluster.ModeRequest{Mode: lockcluster.ModeGradual.String()})
		changed <- err
	}()
	select {
	case <-ending:
	case err := <-changed:
		t.Fatalf("the change did not end as it should: %v", err)
	}
	// Who begins anew drops what there is to copy; in this mode nobody else does.
	work := c.currentTerm().toEnhanced
	work.addAll()
	c.NoteRestored()
	s.Eventually("it has begun anew, and waits for the change", func() bool { return work.size() == 0 })
	close(goOn)
	if err := <-changed; err != nil {
		t.Fatal(err)
	}
	if c.Leads() {
		t.Error("the leader decides while it is in doubt")
	}
	close(again)
	s.leader()
	s.want("n2", acquire("acme/app", 7), lockcluster.StatusGranted)
}

// A decision of the legacy system that cannot be copied, because that system was lost at this moment, keeps no client
// beyond its deadline. Until both systems were compared nobody else gets the lock, not even by the other system; and
// whoever is told so has met a failure of the legacy system.
func TestDecisionThatCannotBeCopied(t *testing.T) {
	recorder, err := health.NewRecorder(nil)
	collector, collectorErr := health.NewCollector()
	if err = errors.Join(err, collectorErr); err != nil {
		t.Fatal(err)
	}
	s := newSite(t, map[string]func(*Config){"n2": func(c *Config) { c.Recorder, c.Collector = recorder, collector }})
	s.begin(lockcluster.ModeLegacy)
	s.gradually(0, lockcluster.CanaryRule{UserGroup: "platform"})
	s.lead("n2")
	mine, theirs := acquire("acme/app", 7), acquire("acme/app", 8)
	mine.Value, theirs.Value = valueOf(mine, "others"), valueOf(theirs, "platform")
	granted := make(chan struct{})
	var lost atomic.Bool // n1, which has the legacy system
	s.setHooks(nil, func(_, to, _ string, next func() error) error {
		if to == "n1" && lost.Load() {
			return lockcluster.ErrNoLeader
		}
		return next()
	}, func(req lockcluster.Request, next func() (lockcluster.Result, error)) (lockcluster.Result, error) {
		res, err := next()
		if _, copied := req.(lockcluster.Mirror); !copied && !lost.Swap(true) {
			close(granted)
		}
		return res, err
	})
	ask := func(node string, req lockcluster.Request, patience time.Duration) <-chan string {
		answer := make(chan string, 1)
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), patience)
			defer cancel()
			res, err := s.ctl(node).Do(ctx, lockcluster.RequestID{}, req)
			answer <- fmt.Sprint(res.Status, errors.Is(err, lockcluster.ErrOutcomeUnknown))
		}()
		return answer
	}
	first := ask("n2", mine, 300*time.Millisecond)
	<-granted
	second := ask("n3", theirs, 600*time.Millisecond)
	select {
	case got := <-first:
		if want := fmt.Sprint(lockcluster.Status(0), true); got != want {
			t.Errorf("the client was told %s, want %s", got, want)
		}
	case <-time.After(5 * time.Second):
		t.Fatal("the client waits for the legacy system")
	}
	if got := <-second; got != fmt.Sprint(lockcluster.Status(0), false) {
		t.Errorf("the next client was told %s", got)
	}
	s.Eventually("the leader cannot compare the systems", func() bool { return s.ctl("n2").currentTerm().why.Load() != nil })
	<-ask("n2", theirs, 100*time.Millisecond)
	if all := recorder.Figures().Systems; all[lockcluster.SystemEnhanced].Errors != 0 || all[lockcluster.SystemLegacy].Errors != 2 {
		t.Errorf("the failures of the legacy system are counted as %+v", all)
	}
	lost.Store(false)
	s.leader()
	s.setHooks(nil, nil, nil)
	s.want("n3", theirs, lockcluster.StatusHeld)
}

// A client that goes away while its request is under way is no failure of the lock system: three of them would have a
// cluster with little to do roll back.
func TestClientThatHasGoneIsNoFailure(t *testing.T) {
	recorder, err := health.NewRecorder(nil)
	collector, collectorErr := health.NewCollector()
	if err := errors.Join(err, collectorErr); err != nil {
		t.Fatal(err)
	}
	s := newSite(t, map[string]func(*Config){"n2": func(c *Config) { c.Recorder, c.Collector = recorder, collector }})
	req := acquire("acme/app", 7)
	req.Key.Namespace = "db1" // the enhanced system decides
	s.leader()
	ask := func(ctx context.Context, end func()) uint64 {
		s.setHooks(func(string, lockcluster.Request, func() (lockcluster.Result, error)) (lockcluster.Result, error) {
			end()
			<-ctx.Done()
			return lockcluster.Result{}, lockcluster.ErrOutcomeUnknown
		}, nil, nil)
		if _, err := s.ctl("n2").Do(ctx, lockcluster.RequestID{}, req); err == nil {
			t.Error("the request was decided")
		}
		return recorder.Figures().Systems[lockcluster.SystemEnhanced].Errors
	}
	gone, cancel := context.WithCancel(t.Context())
	start := time.Now()
	counted := ask(gone, cancel)
	if counted != 0 && time.Since(start) < patience {
		t.Errorf("%d failures after a client has cancelled its request", counted)
	}
	late, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if n := ask(late, func() {}); n != counted+1 {
		t.Errorf("%d failures after a client had no answer in time, %d before", n, counted)
	}
	if IsFailure(t.Context(), time.Now(), lockcluster.ErrDenied) {
		t.Error("a user who may not do something is a failure")
	}
	if !IsFailure(gone, time.Now().Add(-patience), lockcluster.ErrNoLeader) {
		t.Error("a client that has waited for long in vain is no failure")
	}
}
