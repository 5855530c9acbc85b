package owner

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

const (
	// Intervals at which Atlantis's /status is read while a command may be running, and otherwise.
	busyPoll = 50 * time.Millisecond
	idlePoll = time.Second
	// silenceMax is how long Atlantis may fail to answer before the replica counts as unresponsive.
	silenceMax = 3 * time.Second
)

// monitor is what is known about Atlantis.
type monitor struct {
	client  *child.Client
	process *child.Process

	mu       sync.Mutex // guards what follows
	census   rules.Census
	answered time.Time
	idle     time.Time // start of the last request that found no operation
}

func (a *monitor) record(f func(*rules.Census)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(&a.census)
}

// calling announces an HTTP request for a pull request.
func (a *monitor) calling(id ledger.PullID) (called func(rules.Answer)) {
	a.record(func(c *rules.Census) { c.Calling(id) })
	return func(answer rules.Answer) { a.record(func(c *rules.Census) { c.Called(id, time.Now(), answer) }) }
}

func (a *monitor) activity(id ledger.PullID) (activity rules.Activity) {
	a.record(func(c *rules.Census) { activity = c.Activity(id) })
	return activity
}

func (a *monitor) busy() (ids []ledger.PullID) {
	a.record(func(c *rules.Census) { ids = c.Busy() })
	return ids
}

func (a *monitor) idleAt() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.idle
}

func (a *monitor) intake() rules.Intake {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case time.Since(a.answered) > silenceMax:
		return rules.Unresponsive
	case a.census.Braking() && a.process.Visible():
		return rules.Braking
	}
	return rules.Accepting
}

// workers returns Atlantis's child processes by pull request. Directories can be nested, so it omits a child that may
// belong to two.
func (a *monitor) workers() map[ledger.PullID][]child.Worker {
	found, busy := map[ledger.PullID][]child.Worker{}, a.busy()
	for _, w := range a.process.Workers() {
		ids := slices.DeleteFunc(slices.Clone(busy), func(id ledger.PullID) bool { return !w.In(child.Pull{Repo: id.Repo, Number: id.Number}) })
		if len(ids) == 1 {
			found[ids[0]] = append(found[ids[0]], w)
		}
	}
	return found
}

func (p *pull) signal(order uint64) (sent rules.Signalled) {
	for _, w := range p.m.atlantis.workers()[p.id] {
		if p.signalled[w] != order {
			p.signalled[w] = order
			sent.Processes += w.Interrupt()
		}
	}
	if sent.Processes > 0 {
		p.log.Warn("interrupted the plan", "processes", sent.Processes)
	}
	return sent
}

// Attach sets the Atlantis of this replica. It must precede [Manager.WatchAtlantis] and [Manager.Run].
func (m *Manager) Attach(client *child.Client, process *child.Process) {
	m.atlantis.client, m.atlantis.process = client, process
}

// Responsive reports whether Atlantis has answered recently.
func (m *Manager) Responsive() bool { return m.atlantis.intake() != rules.Unresponsive }

// WatchAtlantis polls Atlantis's status until ctx ends.
func (m *Manager) WatchAtlantis(ctx context.Context) {
	var polled time.Time
	for ok := true; ok; ok = ledger.Sleep(ctx, busyPoll) {
		if len(m.atlantis.busy()) == 0 && time.Since(polled) < idlePoll {
			continue
		}
		polled = time.Now()
		limited, cancel := context.WithTimeout(ctx, silenceMax)
		status, err := m.atlantis.client.Status(limited)
		cancel()
		if err == nil && !status.ShuttingDown {
			m.count(rules.Sample{From: polled, To: time.Now(), Count: status.InProgress})
		}
	}
}

// count passes a sample to the census, and its verdicts to the pull requests.
func (m *Manager) count(s rules.Sample) {
	a := &m.atlantis
	var alive []ledger.PullID
	if s.Count > 0 {
		alive = slices.Collect(maps.Keys(a.workers()))
	}
	a.mu.Lock()
	ended, doubted := a.census.Add(s, alive)
	pause := s.To.Sub(a.answered)
	a.answered = s.To
	if s.Count == 0 {
		a.idle = s.From
	}
	a.mu.Unlock()
	for _, id := range doubted {
		if p := m.find(id); p != nil {
			p.observe(rules.Doubted{Pause: pause})
		}
	}
	for _, v := range ended {
		if p := m.find(v.Pull); p != nil {
			p.log.Info("commands ended", "idle_ns", v.At.UnixNano())
			p.wake()
		}
	}
}
