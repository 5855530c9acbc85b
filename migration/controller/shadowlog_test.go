package controller

import (
	"sync"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/migration"
)

// newDiffering returns a log, and a function that has it compare two different answers.
func newDiffering() (s *shadowLog, differ func(req lockcluster.Request, keep bool)) {
	s = newShadowLog()
	s.told = func(*migration.Mismatch, bool) {}
	return s, func(req lockcluster.Request, keep bool) {
		s.compare(req, &lockcluster.Result{Status: lockcluster.StatusGranted}, &lockcluster.Result{Status: lockcluster.StatusHeld}, keep)
	}
}

// The log remembers the latest divergences, counts all, on top of what earlier leaders have
// counted, and knows which nobody has explained.
func TestShadowLog(t *testing.T) {
	s, differ := newDiffering()
	if latest := s.newest(5); latest == nil || len(latest) != 0 {
		t.Errorf("latest = %v, want an empty list", latest)
	}
	began := time.Unix(100, 0).UTC()
	s.clear(observation{Since: began, Operations: 10, Compared: 8, Failures: 5, Outages: 2, Unexplained: 1})
	for range mismatchesMax + 1 {
		differ(lockcluster.Acquire{}, true)
	}
	differ(lockcluster.Acquire{}, false)
	differ(lockcluster.Release{}, true)
	const found = mismatchesMax + 3
	if got := s.newest(mismatchesMax + 1); len(got) != mismatchesMax || got[0].Seq != found || got[1].Seq != found-2 || got[0].Operation != "release" || got[0].Time.IsZero() {
		t.Errorf("%d are remembered, the latest are %+v", len(got), got[:2])
	}
	if got := s.newest(1); len(got) != 1 || got[0].Seq != found {
		t.Errorf("the latest = %+v", got)
	}
	c := s.counts()
	if c.Total != 3+found || c.Dropped != 3+3 || c.Unexplained != found || c.Inherited != 1 || c.Compared != 8+found || c.Skipped != 2 ||
		c.ByOperation["acquire"] != found-1 || c.ByOperation["release"] != 1 {
		t.Errorf("counts = %+v", c)
	}
	c.ByOperation["acquire"] = 0 // a copy
	want := observation{Since: began, Operations: 10, Compared: 8 + found, Failures: 5 + found, Outages: 2, Unexplained: 1 + found}
	if got := s.observation(); got != want {
		t.Errorf("observation = %+v, want %+v", got, want)
	}
	s.accept()
	if got := s.newest(1)[0]; !got.Explained || got.Explanation == "" {
		t.Errorf("accepted = %+v", got)
	}
	differ(lockcluster.Acquire{}, true)
	if c := s.counts(); c.Unexplained != 1 || c.Inherited != 0 || c.Total != 3+found+1 || c.ByOperation["acquire"] != found {
		t.Errorf("counts = %+v, want the new one unexplained", c)
	}
}

// Each divergence has a number of its own when many are found at a time.
func TestShadowLogConcurrently(t *testing.T) {
	s, differ := newDiffering()
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 200 {
				differ(lockcluster.Acquire{}, true)
			}
		})
	}
	wg.Wait()
	seen := map[uint64]bool{}
	for _, d := range s.newest(mismatchesMax) {
		seen[d.Seq] = true
	}
	if c := s.counts(); len(seen) != mismatchesMax || c.Total != 1600 || c.Compared != 1600 || c.Dropped != 600 {
		t.Errorf("%d numbers, counts %+v", len(seen), c)
	}
}
