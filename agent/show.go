package agent

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// StateUntracked is the state of a pull request of which only a history or locks exist. [Admin.Pulls] omits it.
const StateUntracked = "untracked"

// PullDetails explains one pull request. The JSON names are those that "lockcluster pulls show" prints.
// Viewers can read it: it has no arguments of commands other than directory, workspace and project.
type PullDetails struct {
	Pull
	CopyHolder string        `json:"copy_holder"` // the replica that PlanCopies counts
	Locks      []HeldLock    `json:"locks"`
	Commands   []PullCommand `json:"commands"`
	Notices    []string      `json:"notices"` // not posted yet
	Events     []PullEvent   `json:"events"`  // the last 50, oldest first
	// HistoryError says why Events is empty although a history is stored.
	HistoryError string `json:"history_error,omitempty"`
}

// HeldLock is a lock of a pull request.
type HeldLock struct {
	Lock  string    `json:"lock"`
	User  string    `json:"user"`
	Since time.Time `json:"since,omitzero"`
}

// PullCommand is a command that has not ended.
type PullCommand struct {
	Command string `json:"command"`
	// State is running, finishing, waiting (for its turn), queued (for a lock), scheduled (by the agent),
	// or unknown (its replica has failed).
	State  string    `json:"state"`
	User   string    `json:"user"`           // empty while waiting or finishing
	Since  time.Time `json:"since,omitzero"` // its start, or the arrival of a waiting one
	Reason string    `json:"reason"`         // why the agent issues it
}

// PullEvent is an entry in the history of a pull request.
type PullEvent struct {
	Time    time.Time `json:"time"` // by the replica's clock
	Replica string    `json:"replica"`
	User    string    `json:"user"`
	Command string    `json:"command"`
	Outcome string    `json:"outcome"`
	Reason  string    `json:"reason"`
}

// Show explains a pull request, named REPO#NUMBER, also after its close. It needs no running replica.
// The client must return exact values.
func (a Admin) Show(ctx context.Context, pull string) (PullDetails, error) {
	id, err := a.locate(ctx, pull)
	if err != nil {
		return PullDetails{}, err
	}
	d, err := a.details(ctx, id)
	if err != nil {
		return PullDetails{}, err
	}
	events, err := a.store.History(ctx, id)
	if errors.Is(err, lockcluster.ErrInvalid) {
		d.HistoryError, err = "the history cannot be read: the next event replaces it", nil
	}
	for _, e := range events {
		d.Events = append(d.Events, PullEvent(e))
	}
	return d, err
}

// locate finds a pull request by its history or its locks, and only otherwise among all owners.
func (a Admin) locate(ctx context.Context, name string) (ledger.PullID, error) {
	path, number, err := splitPull(name)
	if err != nil {
		return ledger.PullID{}, err
	}
	ids, err := a.traces(ctx, path, number)
	if _, repo, _ := strings.Cut(path, "/"); err == nil && len(ids) == 0 && repo != "" { // it may begin with a host
		ids, err = a.traces(ctx, repo, number)
	}
	if err != nil {
		return ledger.PullID{}, err
	}
	id, err := choose(slices.DeleteFunc(slices.Clone(ids), func(id ledger.PullID) bool { return id.Host == "" }), name)
	if errors.Is(err, ErrUnknownPull) {
		id, _, err = a.find(ctx, name)
	}
	if errors.Is(err, ErrUnknownPull) { // it may hold a lock without a host
		return a.hostless(ctx, ids, name)
	}
	return id, err
}

// hostless chooses among the owners of locks, and takes the host from a lock's value if it has one.
func (a Admin) hostless(ctx context.Context, ids []ledger.PullID, name string) (ledger.PullID, error) {
	id, err := choose(ids, name)
	if err != nil {
		return id, err
	}
	status, err := a.store.Status(ctx, id)
	for _, l := range status.Locks {
		if holder, ok := ledger.HolderOf(&l); ok {
			return holder, nil
		}
	}
	return id, err
}

// traces returns the pull requests with that repository and number that have a history or a lock.
func (a Admin) traces(ctx context.Context, repo string, number int) ([]ledger.PullID, error) {
	ids, err := a.store.WithHistory(ctx, repo, number)
	if err != nil {
		return nil, err
	}
	locks, _, err := a.store.Client.CollectLocks(ctx, client.LockFilter{Namespace: a.store.Namespace, Repo: repo, Pull: number})
	for _, l := range locks {
		if id, ok := ledger.PullOf(l.Owner); ok && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// details reads everything but the history.
func (a Admin) details(ctx context.Context, id ledger.PullID) (PullDetails, error) {
	v, err := a.store.ViewOf(ctx, id)
	if err != nil {
		return PullDetails{}, err
	}
	r, err := a.recordsOf(ctx, id)
	if err != nil {
		return PullDetails{}, err
	}
	d := PullDetails{
		Pull: r.summary(v), CopyHolder: r.copyHolder(v), Commands: r.commands(v),
		Locks: []HeldLock{}, Notices: []string{}, Events: []PullEvent{},
	}
	for _, l := range r.status.Locks {
		if cmp.Or(l.Owner.Host, id.Host) == id.Host {
			d.Locks = append(d.Locks, HeldLock{l.Key.Text(), l.User, l.AcquiredAt.UTC()})
		}
	}
	for _, notice := range append([]ledger.Notice{r.state.Posting}, r.state.Notices...) {
		if notice.Text != "" {
			d.Notices = append(d.Notices, notice.Text)
		}
	}
	if !slices.Contains(known(v), id) {
		d.State, d.Reason = StateUntracked, "it is closed, or has no plans and no locks"
		if len(d.Locks) > 0 {
			d.Reason = "it holds locks, and gets an owner with its next webhook"
		}
	}
	return d, nil
}

func (a Admin) recordsOf(ctx context.Context, id ledger.PullID) (pullRecords, error) {
	state, err := a.store.State(ctx, id)
	r := pullRecords{id: id, state: state}
	if errors.Is(err, lockcluster.ErrInvalid) {
		r = pullRecords{id: id, unreadable: true}
	} else if err != nil {
		return r, err
	}
	var locks []string
	for _, wait := range r.state.Queue.Waits {
		for _, key := range wait.Keys {
			locks = append(locks, key.Text())
		}
	}
	slices.Sort(locks)
	for _, lock := range slices.Compact(locks) {
		waits, err := a.waits(ctx, lock)
		if err != nil {
			return r, err
		}
		r.waits = append(r.waits, waitsOf(waits, id)...)
	}
	r.status, err = a.store.Status(ctx, id)
	return r, err
}

func (r *pullRecords) commands(v *ledger.View) []PullCommand {
	all, running := []PullCommand{}, "unknown"
	if r.takenOver(v) {
		running = "running"
		for _, label := range r.state.Finishing {
			all = append(all, PullCommand{Command: label, State: "finishing"})
		}
	}
	for _, c := range r.state.Running {
		all = append(all, PullCommand{Command: c.Summary(), State: running, User: c.User, Since: c.Started.UTC(), Reason: c.Why})
	}
	all = append(all, r.waiting(v)...)
	for _, c := range r.state.Todo {
		all = append(all, PullCommand{Command: c.Summary(), State: "scheduled", User: c.User, Reason: c.Why})
	}
	for _, c := range r.state.Queue.Commands {
		all = append(all, PullCommand{Command: c.Summary(), State: "queued", User: c.User})
	}
	return all
}
