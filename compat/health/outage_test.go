package health

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster"
)

// lapsing is a switcher on a node that can lose its leadership.
type lapsing struct {
	*cluster
	lapsed atomic.Bool
}

func (l *lapsing) State() bool { return !l.lapsed.Load() && l.cluster.State() }

// Failures from a time without leadership count once the node leads, unless the systems were switched since.
func TestFailuresWithoutLeadershipCount(t *testing.T) {
	for switched, want := range map[bool]lockcluster.System{false: legacy, true: enhanced} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, func(p *RollbackPolicy) { p.Enabled = false })
			node := &lapsing{cluster: c}
			ctl, err := NewRollbackController(RollbackConfig{Source: c.monitor, Switcher: node, Enhanced: c.State, Policy: enabledPolicy()})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go ctl.MonitorAndRollback(ctx)
			c.serve(20*time.Second, time.Millisecond, 0)
			node.lapsed.Store(true)
			c.serve(12*time.Second, time.Millisecond, 100)
			if c.current() != enhanced {
				t.Fatal("a node that does not lead has rolled back")
			}
			if switched {
				c.switchTo(legacy)
				time.Sleep(10 * time.Second)
				c.switchTo(enhanced)
			}
			node.lapsed.Store(false)
			time.Sleep(20 * time.Second)
			if got := c.current(); got != want {
				t.Errorf("switched meanwhile %t: %s decides, want %s", switched, got, want)
			}
		})
	}
}

// Without legacy samples the enhanced system is judged by its own error rate.
func TestFailingWithoutLegacySamplesIsIncompatible(t *testing.T) {
	for failed, want := range map[int]bool{0: true, 4: true, 5: false, 80: false} {
		rec := mustRecorder(t, nil)
		for i := range 80 {
			rec.Observe(enhanced, "acquire", time.Millisecond, i < failed)
		}
		h := NewCompatibilityChecker(NewMonitor(MonitorConfig{Source: rec}).Metrics).HealthCheck()
		if h.Compatible != want || strings.Contains(strings.Join(h.Issues, ""), "of 80") == want {
			t.Errorf("%d of 80 failed: compatible %t, issues %q", failed, h.Compatible, h.Issues)
		}
	}
}

// A report that is older than the collector's latest counts nothing twice.
func TestCollectorSkipsAnOlderReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rec := mustRecorder(t, nil)
		c, err := NewCollector()
		if err != nil {
			t.Fatal(err)
		}
		first := rec.Figures()
		c.Collect("n1", first)
		rec.Observe(enhanced, "acquire", time.Millisecond, true)
		c.Collect("n1", rec.Figures())
		time.Sleep(2 * reportGap)
		rec.Observe(enhanced, "acquire", time.Millisecond, true)
		c.Collect("n1", first)
		c.Collect("n1", rec.Figures())
		if w := c.Window(enhanced, DefaultWindow); w.Count != 2 || w.Errors != 2 {
			t.Errorf("%d of %d operations failed, want 2 of 2", w.Errors, w.Count)
		}
	})
}
