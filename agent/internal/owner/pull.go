package owner

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/child"
	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/front"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/compat"
)

// pull is one ownership of a pull request. Its goroutine feeds events to the rules and performs their effects.
type pull struct {
	m        *Manager
	id       ledger.PullID
	log      *slog.Logger
	cancel   context.CancelFunc
	exited   atomic.Bool
	done     chan struct{} // closed when a former owner has nothing left to report
	gate     atomic.Pointer[rules.Gate]
	template atomic.Pointer[forge.Template] // of the state
	changed  chan struct{}
	requests chan request
	seen     front.SeenLocks

	mu       sync.Mutex // guards observed
	observed []rules.Event

	// Only the pull request's goroutine changes what follows.
	rules       rules.Pull
	removed     []uint64                      // revisions of entries that the mirror may still show
	labels      map[uint64]string             // of the entries that an older agent has stored without one
	awaiting    map[uint64]context.CancelFunc // by ticket
	request     request                       // that the rules are deciding on
	slot        bool                          // holds a token of Manager.replans
	stopCopy    func()
	stopFailing func()
	signalled   map[child.Worker]uint64 // by which order
}

func newPull(m *Manager, fence ledger.Fence, cancel context.CancelFunc) *pull {
	p := &pull{
		m: m, id: fence.Pull, log: m.Log.With("repo", fence.Pull.Repo, "pull", fence.Pull.Number), cancel: cancel, done: make(chan struct{}),
		changed: make(chan struct{}, 1), requests: make(chan request), signalled: map[child.Worker]uint64{},
		labels: map[uint64]string{}, awaiting: map[uint64]context.CancelFunc{}, stopCopy: func() {},
	}
	p.rules.Config = rules.Config{
		Fence: fence, Self: m.Self.Name, Nonce: rand.Text(), Executable: m.Settings.Executable, PolicyChecks: m.Settings.PolicyChecks,
		Tested: child.Tested(m.Self.Version),
		KeyOf:  func(project compat.ProjectStatus) lockcluster.Key { return m.Store.KeyOf(p.id, project) },
	}
	p.gate.Store(&rules.Gate{})
	return p
}

func (p *pull) wake() {
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// observe queues an event from another goroutine. No command starts while events are queued, which bounds them.
func (p *pull) observe(e rules.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.observed = append(p.observed, e)
	p.wake()
}

// run serves the pull request until its ownership ends.
func (p *pull) run(ctx context.Context) {
	var err error
	for err == nil && p.rules.Phase != rules.Gone {
		err = p.turn(ctx)
	}
	if errors.Is(err, ledger.ErrFenced) {
		p.log.Warn("another replica has taken over the pull request")
	}
	p.cancel()
	p.holdSlot(false)
	p.stopCopy()
	p.exited.Store(true)
}

// turn passes on the observations, or without any a tick. If that has no effect, it waits for a change.
func (p *pull) turn(ctx context.Context) error {
	now, err := p.look(ctx) // first, so that the end of a command never overtakes its result
	if err != nil {
		return err
	}
	p.mu.Lock()
	observed := p.observed
	p.observed = nil
	p.mu.Unlock()
	for _, e := range observed {
		if err := p.execute(ctx, p.step(e)); err != nil {
			return err
		}
	}
	if len(observed) > 0 {
		return nil
	}
	effects := p.step(now)
	if len(effects) > 0 {
		return p.execute(ctx, effects)
	}
	p.watchTickets(ctx)
	var requests chan request
	if p.rules.AtRest() {
		requests = p.requests
	}
	select {
	case <-ctx.Done():
	case <-p.changed:
	case p.request = <-requests:
		return p.execute(ctx, p.step(p.request.Requested))
	}
	return ctx.Err()
}

func (p *pull) step(e rules.Event) []rules.Effect {
	if p.rules.Phase != rules.Running {
		p.seen.Reset()
	}
	effects := p.rules.Step(time.Now(), e)
	p.gate.Store(new(p.rules.Gate()))
	p.template.Store(new(p.rules.State.Template))
	p.holdSlot(p.rules.NeedsSlot())
	return effects
}

// look returns the pull request's surroundings.
func (p *pull) look(ctx context.Context) (rules.Tick, error) {
	self := p.m.Self
	t := rules.Tick{Slot: p.slot}
	p.m.Mirror.Read(func(v *ledger.View) {
		gone := func(revision uint64) bool {
			return !slices.ContainsFunc(v.Inbox[p.id], func(e ledger.Entry) bool { return e.Revision == revision })
		}
		p.removed = slices.DeleteFunc(p.removed, gone)
		maps.DeleteFunc(p.labels, func(revision uint64, _ string) bool { return gone(revision) })
		t.Inbox = slices.DeleteFunc(slices.Clone(v.Inbox[p.id]), func(e ledger.Entry) bool { return slices.Contains(p.removed, e.Revision) })
		available := v.Available()
		for _, name := range available {
			if name != self.Name {
				t.Available = append(t.Available, v.Replicas[name])
			}
		}
		for _, r := range v.Replicas {
			if r.Boot != self.Boot && r.Paths == self.Paths && !r.Stopping && p.fitsOn(r) {
				t.Holders = append(t.Holders, r.Boot)
			}
		}
		t.Draining = p.m.Stopping() || v.Drained[self.Name] && len(available) > 0 && !slices.Contains(available, self.Name) ||
			p.needsSpace(p.m.avoidable(v), t.Inbox)
	})
	slices.Sort(t.Holders)
	for i, e := range t.Inbox {
		if e.Order == "" && e.Command == "" && p.labels[e.Revision] == "" {
			loaded, err := p.retry(ctx, rules.Load{Entry: e})
			if err != nil {
				return t, err
			}
			p.labels[e.Revision] = cmp.Or(loaded.(rules.Loaded).Command.Label(), string(rules.Unreadable))
		}
		t.Inbox[i].Command = cmp.Or(e.Command, p.labels[e.Revision])
	}
	t.Activity, t.Intake = p.m.atlantis.activity(p.id), p.m.atlantis.intake()
	return t, ctx.Err()
}

// holdSlot takes a token for a command of the agent's own if one is free, or returns it.
func (p *pull) holdSlot(needed bool) {
	if p.slot && !needed {
		<-p.m.replans
		p.slot = false
	} else if needed && !p.slot {
		select {
		case p.m.replans <- struct{}{}:
			p.slot = true
			p.wake()
		default:
		}
	}
}
