package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// Forgettable is what [Admin.Forget] would give up.
type Forgettable struct {
	Locks        []string // key texts
	ApplyUnknown bool
}

// CheckForget returns what [Admin.Forget] would give up, or why it would be refused. It changes nothing.
func (a Admin) CheckForget(ctx context.Context, pull string) (Forgettable, error) {
	id, state, err := a.forgettable(ctx, pull)
	if err != nil {
		return Forgettable{}, err
	}
	f := Forgettable{ApplyUnknown: state.ApplyUnknown}
	status, err := a.store.Status(ctx, id)
	for _, l := range status.Locks {
		if l.Owner.Same(id.Owner()) {
			f.Locks = append(f.Locks, l.Key.Text())
		}
	}
	return f, err
}

// Forget releases the locks of a pull request, named REPO#NUMBER, and deletes its plans, waiting requests and unposted
// notices. It does not ask the forge. It is refused while a command runs or waits.
func (a Admin) Forget(ctx context.Context, pull string) error {
	id, state, err := a.forgettable(ctx, pull)
	if err != nil {
		return err
	}
	if err := a.order(ctx, id, ledger.OrderForget, ""); err != nil {
		return err
	}
	err = a.await(ctx, "its replica is still cleaning up", func(*ledger.View) bool {
		var unread error
		state, unread = a.store.State(ctx, id)
		return unread == nil && !state.Closed
	})
	if err == nil && state.Generation != "" { // a forgotten one has no state
		return fmt.Errorf("%w: %s has received a command or moved meanwhile: check \"lockcluster pulls show\", then repeat this", lockcluster.ErrRefused, id)
	}
	return err
}

// forgettable finds an idle pull request, which may have only imported locks.
func (a Admin) forgettable(ctx context.Context, pull string) (id ledger.PullID, state ledger.State, err error) {
	id, err = a.locate(ctx, pull)
	if err != nil {
		return id, state, err
	}
	if id.Validate() != nil {
		return id, state, fmt.Errorf("%w: no agent can own %s, because its locks name no valid host and repository: use \"lockcluster locks release\"", lockcluster.ErrRefused, id)
	}
	v, err := a.store.View(ctx)
	if err != nil {
		return id, state, err
	}
	if len(v.Available()) == 0 {
		return id, state, fmt.Errorf("%w: no replica is running: start one, or use \"lockcluster locks release\"", lockcluster.ErrRefused)
	}
	for _, name := range slices.Sorted(maps.Keys(v.Replicas)) {
		if v.Replicas[name].Level < ledger.LevelClosed {
			return id, state, fmt.Errorf("%w: the agent of replica %s cannot forget pull requests: upgrade all agents", lockcluster.ErrRefused, name)
		}
	}
	state, err = a.store.State(ctx, id)
	records := pullRecords{id: id, state: state}
	if commands := append(state.InFlight(), records.summary(v).Waiting...); len(commands) > 0 {
		err = fmt.Errorf("%w: %s is busy with %s: repeat this when that has ended", lockcluster.ErrRefused, id, strings.Join(commands, " and "))
	}
	return id, state, err
}
