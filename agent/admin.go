package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/space"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// orderPoll is the interval at which an order's effect is checked.
const orderPoll = 100 * time.Millisecond

// Admin inspects and directs the agents of a namespace. Its methods need the role client.
type Admin struct{ store *ledger.Store }

// NewAdmin returns an Admin that uses c.
func NewAdmin(c *client.Client, namespace string) Admin {
	return Admin{&ledger.Store{Client: c, Namespace: cmp.Or(namespace, lockcluster.DefaultNamespace)}}
}

// Replica is a running agent. The JSON names are those that "lockcluster replicas list" prints.
type Replica struct {
	Name            string    `json:"name"`
	State           string    `json:"state"` // ready, disk-low, disk-full, drained or stopping
	Pulls           int       `json:"pulls"`
	Address         string    `json:"address"`
	DataDir         string    `json:"data_dir"` // plans are carried only between equal paths
	AtlantisVersion string    `json:"atlantis_version"`
	Started         time.Time `json:"started"`
}

// Replicas returns the running replicas, sorted by name.
func (a Admin) Replicas(ctx context.Context) ([]Replica, error) {
	v, err := a.store.View(ctx)
	replicas, load := []Replica{}, v.Load()
	for _, name := range slices.Sorted(maps.Keys(v.Replicas)) {
		r := v.Replicas[name]
		replicas = append(replicas, Replica{name, replicaState(v, name), load[name], r.Address, r.Paths, r.Version, r.Started})
	}
	return replicas, err
}

func replicaState(v *ledger.View, name string) string {
	switch r := v.Replicas[name]; {
	case r.Stopping:
		return "stopping"
	case v.Drained[name]:
		return "drained"
	case r.Shortage == space.Full:
		return "disk-full"
	case r.Shortage == space.Low:
		return "disk-low"
	}
	return "ready"
}

// Drain makes a replica hand over its pull requests and take no more, also after a restart, and waits until it has none.
func (a Admin) Drain(ctx context.Context, name string) error {
	v, err := a.store.View(ctx)
	if err != nil {
		return err
	}
	if _, ok := v.Replicas[name]; !ok {
		return noReplica(name)
	}
	v.Drained[name] = true
	if !slices.ContainsFunc(v.Available(), func(other string) bool { return !v.Drained[other] && v.Replicas[other].Shortage != space.Full }) {
		return fmt.Errorf("%w: no other replica can take the pull requests of %s: start one first, or free space on its disk", lockcluster.ErrRefused, name)
	}
	if err := a.store.SetDrained(ctx, name, true); err != nil {
		return err
	}
	return a.await(ctx, name+" still has pull requests, and hands each over when its commands have finished", func(v *ledger.View) bool {
		return !slices.ContainsFunc(slices.Collect(maps.Values(v.Owners)), func(o ledger.Owner) bool { return o.Name == name })
	})
}

// Undrain lets a drained replica take pull requests again.
func (a Admin) Undrain(ctx context.Context, name string) error {
	v, err := a.store.View(ctx)
	if _, ok := v.Replicas[name]; err != nil || !ok && !v.Drained[name] {
		return cmp.Or(err, noReplica(name))
	}
	return a.store.SetDrained(ctx, name, false)
}

func noReplica(name string) error {
	return fmt.Errorf("no replica %q is running: \"lockcluster replicas list\" shows those that are", name)
}

// await waits until the view satisfies done. pending describes the situation if ctx ends first.
func (a Admin) await(ctx context.Context, pending string, done func(*ledger.View) bool) error {
	for {
		if v, err := a.store.View(ctx); err == nil && done(v) {
			return nil
		}
		if !ledger.Sleep(ctx, orderPoll) {
			return fmt.Errorf("the order is stored, but not completed yet: %s", pending)
		}
	}
}

// The states of a [Pull].
const (
	StateReady        = "ready"
	StateBusy         = "busy"
	StateNeedsPlan    = "needs-plan"
	StateApplyUnknown = "apply-unknown"
)

// Pull is an open pull request. The JSON names are those that "lockcluster pulls list" prints.
type Pull struct {
	Repo   string `json:"repo"`
	Pull   int    `json:"pull"`
	Owner  string `json:"owner"` // empty while it has none
	State  string `json:"state"`
	Reason string `json:"reason"` // for the state
	Host   string `json:"host"`
	Inbox  int    `json:"inbox"` // events that wait for delivery
	// PlanCopies is the number of other running replicas that have confirmed a copy of the current plans.
	PlanCopies int    `json:"plan_copies"`
	Priority   string `json:"priority"`
	Waits      []Wait `json:"waits"`
	// Running and Waiting name the commands in flight and in the inbox, oldest first. A push is "autoplan".
	Running []string `json:"running"`
	Waiting []string `json:"waiting"`
}

// Wait is a pull request's place in the queue of a lock.
type Wait struct {
	Lock     string `json:"lock"`
	Holder   string `json:"holder"`
	Position int    `json:"position"` // from 1
}

// Pulls returns the pull requests that the agents know, sorted. The client must return exact values.
func (a Admin) Pulls(ctx context.Context) ([]Pull, error) {
	v, err := a.store.View(ctx)
	if err != nil {
		return nil, err
	}
	states, unreadable, err := a.store.States(ctx)
	if err != nil {
		return nil, err
	}
	statuses, err := a.store.Statuses(ctx)
	if err != nil {
		return nil, err
	}
	waits, err := a.waits(ctx, "")
	if err != nil {
		return nil, err
	}
	pulls := []Pull{}
	for _, id := range known(v) {
		r := pullRecords{id, states[id], slices.Contains(unreadable, id), statuses[id], waitsOf(waits, id)}
		pulls = append(pulls, r.summary(v))
	}
	return pulls, nil
}

// pullRecords is what is stored about a pull request outside the view.
type pullRecords struct {
	id         ledger.PullID
	state      ledger.State
	unreadable bool // state is empty for that reason
	status     ledger.Status
	waits      []Wait
}

func (r *pullRecords) summary(v *ledger.View) Pull {
	p := Pull{
		Repo: r.id.Repo, Pull: r.id.Number, Host: r.id.Host, Inbox: len(v.Inbox[r.id]), Priority: r.state.Priority().String(),
		Waits: append([]Wait{}, r.waits...), Running: []string{}, Waiting: []string{},
	}
	if owner, ok := v.OwnerOf(r.id); ok {
		p.Owner = owner.Name
	}
	if r.copyHolder(v) != "" {
		p.PlanCopies = 1
	}
	if r.takenOver(v) {
		p.Running = r.state.InFlight()
	}
	for _, c := range r.waiting(v) {
		p.Waiting = append(p.Waiting, c.Command)
	}
	p.State, p.Reason = describe(p, &r.state, r.takenOver(v), r.status)
	if r.unreadable {
		p.State, p.Reason = StateNeedsPlan, "its record cannot be read: a new plan replaces it"
	}
	return p
}

// takenOver reports whether a running owner has written the state.
func (r *pullRecords) takenOver(v *ledger.View) bool {
	_, owned := v.OwnerOf(r.id)
	return owned && r.state.Ownership == v.Owners[r.id].Revision
}

// copyHolder returns the running replica, other than the owner, that has confirmed a copy of the plans.
func (r *pullRecords) copyHolder(v *ledger.View) string {
	for _, replica := range v.Replicas {
		if replica.Boot == r.state.Seal.Holder && replica.Boot != v.Owners[r.id].Boot {
			return replica.Name
		}
	}
	return ""
}

// waiting returns the webhooks that Atlantis has not been given.
func (r *pullRecords) waiting(v *ledger.View) (commands []PullCommand) {
	for _, e := range v.Inbox[r.id] {
		if e.Order == "" && e.Command != ledger.NameLabels && !slices.ContainsFunc(r.state.Running, func(c ledger.Command) bool { return c.Received == e.Revision }) {
			commands = append(commands, PullCommand{Command: cmp.Or(e.Command, "webhook"), State: "waiting", Since: e.Received.UTC()})
		}
	}
	return commands
}

// waits returns the waiters of a lock, or with "" of all locks.
func (a Admin) waits(ctx context.Context, lock string) (map[ledger.PullID][]Wait, error) {
	queues, err := a.store.Client.Queues(ctx, a.store.Namespace, lock, lockcluster.QueueLengthMax)
	waits := map[ledger.PullID][]Wait{}
	for _, q := range queues {
		holder := "nobody"
		if q.Holder != nil {
			holder = q.Holder.Owner.String()
		}
		for i, ticket := range q.Tickets {
			id, _ := ledger.PullOf(ticket.Owner)
			waits[id] = append(waits[id], Wait{q.Text, holder, i + 1})
		}
	}
	return waits, err
}

// waitsOf includes the requests without a host, as on a forge with aliases.
func waitsOf(waits map[ledger.PullID][]Wait, id ledger.PullID) []Wait {
	return slices.Concat(waits[id], waits[ledger.PullID{Repo: id.Repo, Number: id.Number}])
}

func describe(p Pull, s *ledger.State, takenOver bool, status ledger.Status) (state, reason string) {
	switch {
	case s.Applying() && s.Rewound != "":
		return StateApplyUnknown, "an apply from before the recovery or restore may still be running: wait for its end, and leave the state lock alone"
	case s.ApplyUnknown || s.Applying() && !takenOver:
		return StateApplyUnknown, "its replica or the cluster failed during an apply: check the infrastructure, then plan or resume"
	case p.Owner == "":
		return StateBusy, "waiting for a replica"
	case !takenOver:
		return StateBusy, "taking over"
	case s.Interrupted == s.Generation && s.Interruptible():
		return StateBusy, "interrupting the plan"
	case len(s.Running) > 0:
		return StateBusy, strings.TrimSuffix("running "+s.Running[0].Name+": "+s.Running[0].Why, ": ")
	case len(s.Finishing) > 0:
		return StateBusy, "finishing " + s.Finishing[0]
	case p.Inbox > 0:
		return StateBusy, "delivering events"
	case len(s.Todo) > 0:
		return StateNeedsPlan, "will be planned: " + s.Todo[0].Why
	case len(p.Waits) > 0:
		return StateNeedsPlan, fmt.Sprintf("queued for %s at position %d, behind %s", p.Waits[0].Lock, p.Waits[0].Position, p.Waits[0].Holder)
	case s.NeedsPlan != "":
		return StateNeedsPlan, s.NeedsPlan
	case status.HasDiscarded():
		return StateNeedsPlan, "a plan was discarded, or its lock was released"
	}
	return StateReady, ""
}

func known(v *ledger.View) []ledger.PullID {
	ids := slices.AppendSeq(slices.Collect(maps.Keys(v.Owners)), maps.Keys(v.Inbox))
	slices.SortFunc(ids, func(a, b ledger.PullID) int {
		return cmp.Or(cmp.Compare(a.Repo, b.Repo), cmp.Compare(a.Number, b.Number), cmp.Compare(a.Host, b.Host))
	})
	return slices.Compact(ids)
}

// find returns the pull request named REPO#NUMBER or HOST/REPO#NUMBER.
func (a Admin) find(ctx context.Context, name string) (ledger.PullID, *ledger.View, error) {
	if _, _, err := splitPull(name); err != nil {
		return ledger.PullID{}, nil, err
	}
	v, err := a.store.View(ctx)
	if err != nil {
		return ledger.PullID{}, nil, err
	}
	id, err := choose(known(v), name)
	return id, v, err
}

// splitPull splits a pull request's name at the "#".
func splitPull(name string) (path string, number int, err error) {
	path, digits, _ := strings.Cut(name, "#")
	number, err = strconv.Atoi(digits)
	if err != nil || strings.Trim(digits, "0123456789") != "" || path == "" || len(name) > lockcluster.NameSizeMax || !utf8.ValidString(name) {
		return "", 0, invalid("%.200q is no pull request: use REPO#NUMBER, for example acme/infra#14", name)
	}
	return path, number, nil
}

// ErrUnknownPull means that the agents have no record of a pull request.
var ErrUnknownPull = errors.New("the agents know no pull request")

// choose returns the one pull request with that name. It overwrites ids.
func choose(ids []ledger.PullID, name string) (ledger.PullID, error) {
	ids = slices.DeleteFunc(ids, func(id ledger.PullID) bool { return id.String() != name && id.Host+"/"+id.String() != name })
	switch len(ids) {
	case 0:
		return ledger.PullID{}, fmt.Errorf("%w %q: \"lockcluster pulls list\" shows those they do", ErrUnknownPull, name)
	case 1:
		return ids[0], nil
	}
	return ledger.PullID{}, invalid("%s exists on several hosts: name one, as in %s/%s", name, ids[0].Host, name)
}

// Move gives a pull request, named REPO#NUMBER, to a replica, and waits until that one owns it. With an empty
// name it chooses the least loaded other replica. It returns the new owner.
func (a Admin) Move(ctx context.Context, pull, to string) (string, error) {
	id, v, err := a.find(ctx, pull)
	if err != nil {
		return "", err
	}
	if others, load := slices.DeleteFunc(v.Available(), func(name string) bool { return name == v.Owners[id].Name }), v.Load(); to == "" {
		if len(others) == 0 {
			return "", fmt.Errorf("%w: no other replica can take %s", lockcluster.ErrRefused, id)
		}
		to = slices.MinFunc(others, func(a, b string) int { return load[a] - load[b] })
	}
	if _, ok := v.Replicas[to]; !ok {
		return "", noReplica(to)
	} else if !slices.Contains(v.Available(), to) {
		return "", fmt.Errorf("%w: replica %s is %s: choose another", lockcluster.ErrRefused, to, replicaState(v, to))
	}
	if err := a.store.Order(ctx, id, ledger.OrderMove, to); err != nil {
		return "", err
	}
	return to, a.await(ctx, id.String()+" moves when its commands have finished", func(v *ledger.View) bool {
		owner, ok := v.OwnerOf(id)
		return ok && owner.Name == to
	})
}

// Resume lets a pull request, named REPO#NUMBER, be planned again after an apply with an unknown outcome.
func (a Admin) Resume(ctx context.Context, pull string) error {
	id, v, err := a.find(ctx, pull)
	if err != nil {
		return err
	}
	state, err := a.store.State(ctx, id)
	if err != nil {
		return err
	}
	_, owned := v.OwnerOf(id)
	if interrupted := state.Applying() && (!owned || state.Ownership != v.Owners[id].Revision); !state.ApplyUnknown && !interrupted && state.NeedsPlan == "" {
		return fmt.Errorf("%w: %s is not waiting for a person", lockcluster.ErrRefused, id)
	}
	return a.order(ctx, id, ledger.OrderResume, "")
}

// Interrupt ends the running plan of a pull request, named REPO#NUMBER, and waits until it has ended. It cancels the
// remaining projects, sends SIGINT to the plan's processes, and discards all plans of the pull request.
func (a Admin) Interrupt(ctx context.Context, pull string) error {
	id, v, err := a.find(ctx, pull)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(v.Replicas)) {
		if v.Replicas[name].Level < ledger.LevelInterrupt {
			return fmt.Errorf("%w: the agent of replica %s cannot interrupt plans: upgrade all agents", lockcluster.ErrRefused, name)
		}
	}
	before, err := a.store.State(ctx, id)
	if err != nil {
		return err
	}
	if !before.Interruptible() {
		return fmt.Errorf("%w: %s is running %s: only a plan can be interrupted", lockcluster.ErrRefused, id, cmp.Or(strings.Join(before.InFlight(), " and "), "no command"))
	}
	if err := a.order(ctx, id, ledger.OrderInterrupt, before.Generation); err != nil {
		return err
	}
	var now ledger.State
	err = a.await(ctx, "the plan is not known to have ended: repeat this only if \"lockcluster pulls list\" still shows it a minute later", func(*ledger.View) bool {
		var unread error
		now, unread = a.store.State(ctx, id)
		return unread == nil && (now.Generation != before.Generation || now.Interrupted != before.Generation || len(now.InFlight()) == 0)
	})
	if err == nil && now.Generation != "" && now.Interrupted != before.Generation { // a closed one has no state
		return fmt.Errorf("%w: the plan of %s ended or moved before it could be interrupted", lockcluster.ErrRefused, id)
	}
	return err
}

// SetPriority sets the priority in the queues of a pull request, named REPO#NUMBER. With 0 its labels decide again.
func (a Admin) SetPriority(ctx context.Context, pull string, priority lockcluster.Priority) error {
	id, _, err := a.find(ctx, pull)
	if err != nil {
		return err
	}
	if priority == 0 {
		return a.order(ctx, id, ledger.OrderPriority, "")
	}
	return a.order(ctx, id, ledger.OrderPriority, priority.String())
}

// order gives an order to a pull request's owner, and waits until it has taken it.
func (a Admin) order(ctx context.Context, id ledger.PullID, order ledger.Order, argument string) error {
	if err := a.store.Order(ctx, id, order, argument); err != nil {
		return err
	}
	return a.await(ctx, "no replica has taken it", func(v *ledger.View) bool {
		return !slices.ContainsFunc(v.Inbox[id], func(e ledger.Entry) bool { return e.Order == order })
	})
}
