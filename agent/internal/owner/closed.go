package owner

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/rules"
	"github.com/lockcluster/lockcluster/agent/internal/vcs"
	"github.com/lockcluster/lockcluster/compat"
)

const (
	listInterval = time.Minute
	// pollTimeout limits one turn of the poller.
	pollTimeout = 30 * time.Second
	// failuresMax bounds Manager.failures. The holder behind a dropped one is asked about in its routine turn.
	failuresMax = 256
)

// failure is a project that has failed, possibly because another pull request holds its lock.
type failure struct {
	pull ledger.PullID
	key  lockcluster.Key
}

// reportFailures passes a status's failed projects to the poller. Without the queue, nothing else shows a refused
// lock: Atlantis reads it with the same GET as for a listing.
func (p *pull) reportFailures(projects []compat.ProjectStatus) {
	for _, project := range projects {
		if project.Status == compat.PlanErrored || project.Status == compat.ApplyErrored {
			select {
			case p.m.failures <- failure{p.id, p.m.Store.KeyOf(p.id, project)}:
			default:
			}
		}
	}
}

// poller executes a [rules.Poll].
type poller struct {
	*Manager
	poll   rules.Poll
	listed time.Time
}

// pollClosed asks the forge about lock holders until ctx ends.
func (m *Manager) pollClosed(ctx context.Context) {
	p := poller{Manager: m}
	for ledger.Sleep(ctx, tick) {
		var on bool
		m.Mirror.Read(func(v *ledger.View) { on = v.ReleasesClosed() })
		if !on || m.Self.KeepClosed {
			p.poll.Suspend()
		} else if m.Mirror.Current() {
			p.turn(ctx)
		}
	}
}

func (p *poller) turn(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	if time.Since(p.listed) > listInterval {
		p.list(ctx)
	}
	for range len(p.failures) {
		f := <-p.failures
		l, _, _ := p.Store.Client.GetLock(ctx, p.Store.Namespace, f.key.Text()) // an error drops it
		id, ok := ledger.HolderOf(l)
		id, _ = p.resolve(id)
		if ok && id != f.pull {
			p.poll.Refused(time.Now(), id)
		}
	}
	q, due := p.poll.Next(time.Now())
	if !due {
		return
	}
	found := p.ask(ctx, &q)
	var err error
	switch p.poll.Report(time.Now(), q, found) {
	case ledger.OrderOwn:
		err = errors.Join(p.Store.EndInquiry(ctx, q.Pull), p.orderOwner(ctx, q.Pull))
	case ledger.OrderRelease:
		err = p.Store.Order(ctx, q.Pull, ledger.OrderRelease, q.Inquiry.Argument())
	}
	if err != nil {
		p.Log.Warn("could not report a closed pull request to its owner", "repo", q.Pull.Repo, "pull", q.Pull.Number, "error", err)
	}
}

// orderOwner gives a holder an owner. Imported locks may name it by an alias.
func (p *poller) orderOwner(ctx context.Context, id ledger.PullID) error {
	id, err := p.Identify(ctx, id)
	if err != nil {
		return err
	}
	return p.Store.Order(ctx, id, ledger.OrderOwn, "")
}

// list finds the holders that this replica owns, and its share of those without an owner.
func (p *poller) list(ctx context.Context) {
	p.listed = time.Now()
	holders, err := p.Store.Holders(ctx)
	if err != nil {
		p.Log.Warn("could not list the lock holders", "error", err)
		return
	}
	p.Mirror.Read(func(v *ledger.View) {
		holders = v.ResolveHolders(p.Settings.Forges, holders)
		available := v.Available()
		holders = slices.DeleteFunc(holders, func(h ledger.Holder) bool {
			if owner, owned := v.OwnerOf(h.Pull); owned {
				return owner.Boot != p.Self.Boot
			}
			return len(available) == 0 || available[h.Pull.Number%len(available)] != p.Self.Name
		})
	})
	// A replica that restarts often must not begin with the same ones each time.
	rand.Shuffle(len(holders), func(i, j int) { holders[i], holders[j] = holders[j], holders[i] })
	p.poll.Update(time.Now(), holders)
}

// ask starts the inquiry of a first question, and reads the pull request's state from the forge.
func (p *poller) ask(ctx context.Context, q *rules.Question) rules.Finding {
	if q.Inquiry.Revision == 0 {
		var err error
		q.Inquiry, err = p.Store.Inquire(ctx, q.Pull)
		if errors.Is(err, ledger.ErrNoLocks) || errors.Is(err, lockcluster.ErrInvalid) {
			return rules.Skipped
		} else if err != nil {
			return rules.Postponed
		}
	}
	state, err := p.VCS.State(ctx, vcs.Pull{Forge: q.Inquiry.Forge, Host: cmp.Or(q.Inquiry.Host, q.Pull.Host), Repo: q.Pull.Repo, Number: q.Pull.Number})
	switch {
	case errors.Is(err, vcs.ErrNoCredentials), errors.Is(err, vcs.ErrNotAllowed):
		return rules.Skipped
	case err != nil:
		p.Log.Warn("could not read the state of a pull request, so it keeps its locks: if its repository was deleted, run \"lockcluster pulls forget\"",
			"repo", q.Pull.Repo, "pull", q.Pull.Number, "error", err)
		return rules.FoundError
	case state == vcs.Closed:
		return rules.FoundClosed
	}
	return rules.FoundOpen
}

func (p *pull) releaseClosed(ctx context.Context, e rules.ReleaseClosed) (rules.Event, error) {
	released, err := p.m.Store.ReleaseClosed(ctx, p.Fence(), e.Inquiry, e.Deadline)
	if !released {
		return nil, err
	}
	p.log.Info("released the locks of a closed pull request")
	return rules.ClosedReleased{}, nil
}
