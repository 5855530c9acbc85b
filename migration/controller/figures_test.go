package controller

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// A new leader gets the operations of the window from before its election, each once.
func TestNewLeaderGetsRecentFigures(t *testing.T) {
	testutil.Long(t)
	configs := map[string]func(*Config){}
	for _, id := range []string{"n1", "n2", "n3"} {
		recorder, err := health.NewRecorder(nil)
		collector, collectorErr := health.NewCollector()
		if err = errors.Join(err, collectorErr); err != nil {
			t.Fatal(err)
		}
		configs[id] = func(c *Config) { c.Recorder, c.Collector = recorder, collector }
	}
	s := newSite(t, configs)
	var reported atomic.Bool
	s.setHooks(nil, func(from, _, method string, next func() error) error {
		if from == "n3" && strings.HasSuffix(method, "/Observe") {
			reported.Store(true)
		}
		return next()
	}, nil)
	s.lead("n1")
	s.Eventually("n3 has reported", reported.Load)
	for i := range 121 {
		s.ctl("n3").cfg.Recorder.Observe(lockcluster.SystemEnhanced, "acquire", time.Millisecond, i < 80)
	}
	for _, id := range []string{"n1", "n2", "n3", "n1"} {
		s.lead(id)
		s.Eventually(id+" counts 80 failures in 121 operations", func() bool {
			w := s.ctl(id).cfg.Collector.Window(lockcluster.SystemEnhanced, health.HorizonMax)
			return w.Count == 121 && w.Errors == 80
		})
	}
}
