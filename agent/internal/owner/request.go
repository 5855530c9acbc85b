package owner

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
)

// locateTimeout limits the wait for an owner, and likewise for a request's turn.
const locateTimeout = 20 * time.Second

// ErrUnavailable means that the pull request has no owner that can serve a request now. Nothing was done.
var ErrUnavailable = errors.New("no replica can serve this request now: try again")

// ErrBusy means that a request's turn has not come in time. Nothing was done.
var ErrBusy = errors.New("another command of this pull request is running: try again when it has ended")

// RefusedError explains why an apply must not run.
type RefusedError string

func (e RefusedError) Error() string { return "apply was refused: " + string(e) }

// request is an HTTP request that waits for its turn.
type request struct {
	rules.Requested
	answer chan admission
	gone   <-chan struct{}
}

type admission struct {
	refusal string
	called  func(rules.Answer)
}

// apiCalls counts the calls of /api/plan and /api/apply, which Atlantis's own counter omits.
type apiCalls struct {
	running    atomic.Int64
	unanswered atomic.Int64 // applies, including those that Atlantis never answered
}

// Call runs an API call that a stopping replica must wait for. serve reports whether Atlantis has answered.
func (m *Manager) Call(applies bool, serve func() (answered bool)) error {
	m.calls.running.Add(1)
	defer m.calls.running.Add(-1)
	if m.Stopping() {
		return ErrUnavailable
	}
	if applies {
		m.calls.unanswered.Add(1)
	}
	if serve() && applies {
		m.calls.unanswered.Add(-1)
	}
	return nil
}

// Locate returns the owner of a pull request. If it has none, it gets one.
func (m *Manager) Locate(ctx context.Context, id ledger.PullID) (ledger.Replica, error) {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	for ordered := false; ; ordered = true {
		var owner ledger.Replica
		var owned bool
		var full error
		changed := m.Mirror.Read(func(v *ledger.View) {
			owner, owned = v.OwnerOf(id)
			full = v.Admits(id, 0)
		})
		if owned {
			return owner, nil
		}
		if !ordered && (full != nil || m.Store.Order(ctx, id, ledger.OrderOwn, "") != nil) {
			return owner, ErrUnavailable
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return owner, ErrUnavailable
		}
	}
}

// Serve calls serve, which passes an HTTP request for an owned pull request to Atlantis and waits for the response.
// Such a request may delete the pull request's locks. One that applies is recorded and refused like a comment.
func (m *Manager) Serve(ctx context.Context, id ledger.PullID, applies bool, serve func()) error {
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	r := request{rules.Requested{Applies: applies}, make(chan admission), ctx.Done()}
	for sent := false; ; {
		var requests chan request
		if p := m.find(id); p != nil && !sent {
			requests = p.requests
		}
		select {
		case requests <- r:
			sent = true
		case a := <-r.answer:
			defer a.called(rules.Handled)
			if a.refusal != "" {
				return RefusedError(a.refusal)
			}
			serve()
			return nil
		case <-time.After(busyPoll):
			if !sent && m.Stopping() {
				return ErrUnavailable
			}
		case <-ctx.Done():
			if !sent && m.atlantis.activity(id) != rules.Ended {
				return ErrBusy
			}
			return ErrUnavailable
		}
	}
}

func (p *pull) admit(refusal string) {
	a := admission{refusal, func(rules.Answer) {}}
	if refusal == "" {
		a.called = p.m.atlantis.calling(p.id)
	}
	select {
	case p.request.answer <- a:
	case <-p.request.gone:
		a.called(rules.Handled)
	}
}
