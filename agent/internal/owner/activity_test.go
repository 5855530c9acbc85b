package owner

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/front"
)

// idleAfter returns a time at which Atlantis was idle, d from now.
func idleAfter(d time.Duration) time.Time {
	time.Sleep(d)
	return time.Now()
}

func TestActivityFinishes(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*activity) // after the delivery of a command
		idle time.Duration
		want bool
	}{
		"not started yet":       {func(*activity) {}, startPatience, false},
		"never started":         {func(*activity) {}, startPatience + tick, true},
		"read the status":       {func(a *activity) { _ = a.Reading() }, tick, true},
		"idle before the read":  {func(a *activity) { _ = a.Reading() }, 0, false},
		"another command reads": {func(a *activity) { a.overlaps, a.reads = true, 1 }, tick, false},
		"a write is pending":    {func(a *activity) { a.Writing() }, time.Hour, false},
		"a result is pending":   {func(a *activity) { a.Stored(front.Stored{}) }, time.Hour, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := &activity{delivered: time.Now()}
			a.Writing()()
			c.then(a)
			if got := a.finish(idleAfter(c.idle)); got != c.want || a.dirty() == got {
				t.Errorf("%s: finished = %t, dirty = %t", name, got, a.dirty())
			}
		})
	}
}

func TestActivityIsDirtyAgainAfterALateWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &activity{}
		a.Writing()()
		idle := idleAfter(tick)
		if !a.finish(idle) || !a.quiet(quietPatience) {
			t.Fatal("not finished")
		}
		a.Writing()()
		if a.finish(idle) || a.quiet(quietPatience) {
			t.Error("finished by an observation from before the write")
		}
		if time.Sleep(quietPatience + tick); !a.quiet(quietPatience) || !a.dirty() {
			t.Errorf("on a busy replica: quiet = %t, dirty = %t, want both", a.quiet(quietPatience), a.dirty())
		}
	})
}

func TestRefusalFailsTheReadsOfOneApply(t *testing.T) {
	a := &activity{refusal: "why"}
	a.Writing()()
	for range 2 {
		if !a.starting() {
			t.Fatal("the next command may start, and would be refused")
		}
		if err := a.Reading(); err == nil || err.Error() != "why" {
			t.Fatalf("got %v, want the refusal", err)
		}
	}
	if a.starting() || a.Reading() != nil {
		t.Error("the refusal outlasts its apply")
	}
}
