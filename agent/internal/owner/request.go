package owner

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/forge"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// locateTimeout limits the wait for an owner that is ready.
const locateTimeout = 20 * time.Second

// ErrUnavailable means that the pull request has no owner that can serve a request now. Nothing was done.
var ErrUnavailable = errors.New("no replica can serve this request now: try again")

// RefusedError explains why an apply must not run.
type RefusedError string

func (e RefusedError) Error() string { return "apply was refused: " + string(e) }

// request is an HTTP request that wants to start.
type request struct {
	applies bool
	answer  chan admission
}

type admission struct {
	release func()
	err     error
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
	r := request{applies: applies, answer: make(chan admission, 1)}
	for sent := false; !sent; {
		var requests chan request // nil until the pull request has started here
		if p := m.find(id); p != nil {
			requests = p.requests
		}
		select {
		case requests <- r:
			sent = true
		case <-time.After(busyPoll):
		case <-ctx.Done():
			return ErrUnavailable
		}
	}
	admitted := <-r.answer
	if admitted.err != nil {
		return admitted.err
	}
	defer admitted.release()
	serve()
	return nil
}

// admit records an HTTP request as a running command. Without a user it is never repeated.
func (p *pull) admit(ctx context.Context, r request) admission {
	if _, _, leaving := p.look(); leaving || p.is(func() bool { return p.refusal != "" }) {
		return admission{err: ErrUnavailable}
	}
	cmd := ledger.Command{Command: forge.Command{Name: "request"}}
	if r.applies {
		if why := p.objection(math.MaxUint64); why != "" {
			return admission{err: RefusedError(why)}
		}
		cmd.Name = apply
	}
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	release, err := p.begin(ctx, cmd)
	if err != nil {
		release()
		return admission{err: ErrUnavailable}
	}
	p.update(func() { p.unlocking = true })
	return admission{release: release}
}
