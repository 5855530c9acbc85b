package owner

import (
	"errors"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/front"
)

const (
	// startPatience is how long Atlantis may take from accepting a command to counting it.
	startPatience = 3 * time.Second
	// quietPatience is how long after its last sign of life a pull request counts as quiet on a replica that other
	// pull requests keep busy.
	quietPatience = 10 * time.Second
	// policyPatience replaces it where a policy check, which is silent, may be following a plan.
	policyPatience = 10 * time.Minute
)

// activity estimates what Atlantis is doing for a pull request. Nothing marks the end of a command, so it has
// finished when Atlantis was idle after the command's first status read, or some seconds after its delivery.
// Any later write makes the pull request dirty again.
type activity struct {
	changed chan struct{} // wakes the pull request's goroutine

	mu        sync.Mutex // guards what follows
	ready     bool       // the takeover is complete
	ended     bool       // the ownership is over
	exited    bool       // so is the goroutine
	isDirty   bool       // Atlantis may be working on the pull request
	holds     int        // deliveries, HTTP requests and writes in progress
	last      time.Time  // of the latest sign of life
	delivered time.Time  // of the latest command
	overlaps  bool       // another command was running then, so a read proves nothing
	sole      bool       // Atlantis had finished all earlier ones
	reads     int        // of the status since then
	unread    bool       // a read has failed since Atlantis last finished
	refusal   string     // fails the reads
	unposted  string     // a refusal that Atlantis did not read
	unlocking bool
	applies   bool
	stored    []front.Stored // not yet recorded in the state
}

func (a *activity) wake() {
	select {
	case a.changed <- struct{}{}:
	default:
	}
}

func (a *activity) update(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

func (a *activity) is(f func() bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return f()
}

// Reading implements [front.Pull].
func (a *activity) Reading() (err error) {
	a.update(func() {
		if a.reads, a.last = a.reads+1, time.Now(); a.refusal != "" {
			err = errors.New(a.refusal)
		}
	})
	a.wake()
	return err
}

// ReadFailed implements [front.Pull].
func (a *activity) ReadFailed() { a.update(func() { a.unread = true }) }

// Writing implements [front.Pull]. The pull request does not finish before done is called.
func (a *activity) Writing() (done func()) {
	a.update(func() { a.isDirty, a.holds = true, a.holds+1 })
	return func() {
		a.update(func() { a.holds, a.last = a.holds-1, time.Now() })
		a.wake()
	}
}

// Stored implements [front.Pull].
func (a *activity) Stored(s front.Stored) {
	a.update(func() { a.stored = append(a.stored, s) })
	a.wake()
}

// Unlocking implements [front.Pull].
func (a *activity) Unlocking() bool { return a.is(func() bool { return a.unlocking }) }

func (a *activity) serving() bool  { return a.is(func() bool { return a.ready && !a.ended }) }
func (a *activity) dirty() bool    { return a.is(func() bool { return a.isDirty }) }
func (a *activity) applying() bool { return a.is(func() bool { return a.applies }) }

// quiet reports whether Atlantis has probably finished, although it may not have been idle since.
func (a *activity) quiet(patience time.Duration) bool {
	return a.is(func() bool { return !a.isDirty || a.holds == 0 && time.Since(a.last) > patience })
}

// lingering reports whether the only command since the last finish has been silent for a moment. If it has stored its
// result, its files are complete, although other pull requests keep Atlantis busy.
func (a *activity) lingering() bool {
	return a.is(func() bool { return a.isDirty && a.sole && a.holds == 0 && time.Since(a.last) > tick })
}

// starting reports whether the latest command has yet to read the status. The next one waits for that, because
// Atlantis runs each in a goroutine of its own. A refusal is read twice.
func (a *activity) starting() bool {
	return a.is(func() bool {
		if a.reads >= 2 || !a.isDirty || time.Since(a.last) > quietPatience {
			a.endRefusal()
		}
		return a.refusal != "" || a.isDirty && a.reads == 0 && time.Since(a.delivered) < startPatience
	})
}

// endRefusal lets reads pass again. The caller holds the mutex.
func (a *activity) endRefusal() {
	if a.refusal != "" && a.reads < 2 { // a slow hook or the global apply lock came between the reads
		a.unposted = a.refusal
	}
	a.refusal = ""
}

// finish clears the dirty mark if Atlantis, last idle at that time, has finished. It reports whether it did.
func (a *activity) finish(idle time.Time) bool {
	return a.is(func() bool {
		started := a.reads > 0 && !a.overlaps || idle.Sub(a.delivered) > startPatience
		if !a.isDirty || a.holds > 0 || !idle.After(a.last) || !started || len(a.stored) > 0 && !a.ended {
			return false
		}
		a.isDirty, a.unlocking, a.applies = false, false, false
		a.endRefusal()
		return true
	})
}
