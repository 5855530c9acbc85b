package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/compat/health"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/rounds"
	"github.com/lockcluster/lockcluster/migration"
)

// The systems of a legacy kind.
const (
	KindBoltDB = "boltdb"
	KindRedis  = "redis"
)

// Node is the replicated state machine as the controller needs it. A node of
// package cluster is one.
type Node interface {
	Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error)
	Read(ctx context.Context, f func(r state.Reader, index uint64)) error
	View(ctx context.Context) (*state.View, error)
	StaleView() (*state.View, time.Duration)
	StaleRead(f func(r state.Reader, index uint64))
	// Leader returns the id and gRPC address of the leader, empty when not known.
	Leader() (id, grpcAddr string)
	// Leading returns the term in which this node may serve as leader, 0 when it
	// may not, a context that ends with that, and a channel that is closed when
	// any of this may have changed.
	Leading() (term uint64, ended context.Context, changed <-chan struct{})
	// Address returns the gRPC address of a node, empty when not known.
	Address(id string) string
	// OtherAddresses returns the gRPC addresses of the other nodes, as far as they are
	// known.
	OtherAddresses() []string
	// Size returns how many nodes the cluster has.
	Size() int
	// TakesOrigins reports whether all nodes understand who has sent a request.
	TakesOrigins(ctx context.Context) (bool, error)
	// HasSpaceFor returns an error that wraps [lockcluster.ErrNoSpace] while the disks
	// are too full for what req adds; the leader knows.
	HasSpaceFor(req lockcluster.Request) error
}

// Calls reaches the controllers of other nodes.
type Calls interface {
	// Call calls a method of the controller that the node at addr has registered by
	// [Controller.Register]. served reports whether the method was called there, so
	// that err is its error, as far as errors.Is goes.
	Call(ctx context.Context, addr, method string, in, out proto.Message) (served bool, err error)
}

// Attached is the legacy system that this node was configured with.
type Attached struct {
	Kind string // KindBoltDB or KindRedis
	// Open opens the system. The controller calls it when it first needs it, and
	// again after the system was lost.
	Open func(ctx context.Context) (backends.Backend, error)
	// Namespace is what the legacy system covers.
	Namespace string
}

// Config is what a controller needs to know.
type Config struct {
	NodeID   string
	Node     Node
	Calls    Calls
	Attached *Attached // nil: none on this node
	// Settings are the replicated settings that a new cluster starts with.
	Settings  map[string]string
	Recorder  *health.Recorder         // of this node; nil: nothing is counted
	Collector *health.Collector        // on the leader, of all nodes; nil with Recorder
	Metrics   *health.MigrationMetrics // nil: they are counted and not exported
	// Window returns how far back the figures reach that a new leader gets; nil: [health.DefaultWindow].
	Window func() time.Duration
	// Health returns the figures of both systems, for who asks the leader; may be nil.
	Health func() *Health
	// Unfit returns why the enhanced system should not decide, going by its figures,
	// and empty if nothing speaks against it; may be nil.
	Unfit   func() string
	Granted func(namespace string, kind lockcluster.RecordKind, key string) // told of what the legacy system grants
	Logger  *slog.Logger

	// RequestTimeout bounds a call whose context has no deadline (10 s).
	RequestTimeout time.Duration

	step     func(name string) // told of each of [Steps]; nil but in tests
	readHold time.Duration     // readHoldDefault but in tests
}

// Controller routes requests between the two systems. Use [Open].
type Controller struct {
	cfg    Config
	node   Node
	log    *slog.Logger
	legacy *legacy

	state   atomic.Pointer[lockcluster.Migration] // as of the newest applied entry
	movMu   sync.Mutex                            // guards moved and movedAt
	moved   chan struct{}                         // closed when state changes
	movedAt time.Time                             // when it last did

	termMu sync.Mutex // guards term
	term   *term      // while this node leads and is ready, else nil

	shadow  *shadowLog
	history changeHistory
	founded atomic.Bool // see found.go; it never becomes false again
	changed *dirty      // what the log has changed: the legacy mirror's work

	ctx    context.Context // ends when the controller closes
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Open returns a controller. The node's hooks must be given to
// [Controller.NoteMigration] and [Controller.NoteChanges], which is why it
// starts nothing: see [Controller.Start].
func Open(cfg Config) *Controller {
	if cfg.RequestTimeout == 0 {
		cfg.RequestTimeout = 10 * time.Second
	}
	if cfg.readHold == 0 {
		cfg.readHold = readHoldDefault
	}
	if cfg.Metrics == nil {
		cfg.Metrics, _ = health.NewMigrationMetrics(nil) // registers nothing, so nothing fails
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Granted == nil {
		cfg.Granted = func(string, lockcluster.RecordKind, string) {}
	}
	c := &Controller{
		cfg: cfg, log: cfg.Logger.With("node_id", cfg.NodeID), moved: make(chan struct{}),
		changed: newDirty(), shadow: newShadowLog(),
	}
	c.legacy = &legacy{c: c, turn: make(chan struct{}, 1)}
	c.history.told = cfg.Metrics.GateClosed
	c.shadow.told = func(d *migration.Mismatch, kept bool) {
		cfg.Metrics.ShadowDivergence(d.Operation)
		if kept { // the next leader does not have it
			c.log.Warn("the two systems answered differently", "operation", d.Operation, "namespace", d.Namespace, "key", d.Key, "difference", d.Difference,
				"legacy", strings.TrimSpace(d.Legacy.Status+" "+d.Legacy.Holder), "enhanced", strings.TrimSpace(d.Enhanced.Status+" "+d.Enhanced.Holder))
		}
	}
	c.state.Store(&lockcluster.Migration{Mode: lockcluster.ModeEnhanced, Active: lockcluster.SystemEnhanced})
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.legacy.views.rounds = rounds.New(c.ctx, legacyTimeout, c.legacy.askView)
	return c
}

// Start lets the controller work on node, which it did not know before.
func (c *Controller) Start(node Node) {
	c.node = node
	node.StaleRead(func(r state.Reader, _ uint64) { c.NoteMigration(state.GetMigration(r)) })
	c.wg.Go(c.watch)
	c.wg.Go(c.report)
}

// Close ends the controller's work and closes the legacy system.
func (c *Controller) Close() error {
	c.cancel()
	c.wg.Wait()
	return c.legacy.close()
}

// NoteMigration is the node's hook: the log has changed the migration state.
func (c *Controller) NoteMigration(m lockcluster.Migration) {
	c.movMu.Lock()
	defer c.movMu.Unlock()
	c.state.Store(&m)
	close(c.moved)
	c.moved, c.movedAt = make(chan struct{}), time.Now()
	c.cfg.Metrics.SetState(m)
}

// NoteChanges is the node's hook: the log has changed these records.
func (c *Controller) NoteChanges(_ uint64, refs []lockcluster.RecordRef) {
	m := c.state.Load()
	if m.Mode != lockcluster.ModeGradual && (m.Mode != lockcluster.ModeBlueGreen || m.Active != lockcluster.SystemEnhanced) {
		return
	}
	if c.currentTerm() == nil {
		return // a new leader compares everything
	}
	mine := refs[:0:0]
	for _, ref := range refs {
		if ref.Namespace == m.Namespace {
			mine = append(mine, ref)
		}
	}
	c.changed.add(mine...)
}

// NoteRestored is the node's hook: a snapshot has replaced the state. If that was
// a restore, what this leader knew of the mirror is void.
func (c *Controller) NoteRestored() {
	if t := c.currentTerm(); t != nil {
		t.takeOverAgain()
	}
}

// Migration returns the migration state as of the newest entry this node has
// applied.
func (c *Controller) Migration() lockcluster.Migration { return *c.state.Load() }

// changedState returns the migration state and a channel that is closed when
// it changes.
func (c *Controller) changedState() (*lockcluster.Migration, <-chan struct{}) {
	c.movMu.Lock()
	defer c.movMu.Unlock()
	return c.state.Load(), c.moved
}

// Needed reports whether a legacy system is attached, or may still be: a new cluster looks
// for one first. Otherwise the node may be asked directly.
func (c *Controller) Needed() bool {
	return c.state.Load().Mode != lockcluster.ModeEnhanced || !c.isFounded()
}

// Do has req decided by the system that decides about it now. It waits, until
// ctx ends, while the gate is closed, no leader is known or the legacy system
// cannot be reached. Errors are those of a node of package cluster.
func (c *Controller) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	ns := command.NamespaceOf(req)
	if ns != "" && !c.isFounded() {
		if err := c.awaitFounded(ctx); err != nil {
			return lockcluster.Result{}, err
		}
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.cfg.RequestTimeout)
		defer cancel()
	}
	return c.route(ctx, id, req, ns)
}

// retryPause is between two tries while nothing tells that one would succeed.
const retryPause = 20 * time.Millisecond

// route tries until somebody has decided. Once a try has an unknown outcome, no
// later failure makes it known: the request may have been carried out. The same
// holds once a try has released a part of a pull request's locks.
func (c *Controller) route(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request, ns string) (_ lockcluster.Result, err error) {
	if err := command.Validate(req); err != nil {
		return lockcluster.Result{}, err
	}
	start := time.Now()
	why := errors.New("the gate is closed: a switch is under way")
	var unknown error // of the first try that may have been carried out
	var p, last resolved
	var lastRes lockcluster.Result // to last, after which another target was chosen
	defer func() { err = afterEarlierTries(err, unknown, len(p.released) > 0) }()
	fail := func(m *lockcluster.Migration, err error) (lockcluster.Result, error) {
		c.failed(ctx, m, req, start, err)
		return lockcluster.Result{}, err
	}
	for {
		m, moved := c.changedState()
		if !serves(m, req, ns) {
			now := &lockcluster.Migration{} // this node may not have heard of a switch yet
			if err := c.node.Read(ctx, func(r state.Reader, _ uint64) { *now = state.GetMigration(r) }); err != nil {
				return fail(m, err)
			}
			if m = now; !serves(m, req, ns) && lockcluster.IsAgentNamespace(ns) {
				return lockcluster.Result{}, fmt.Errorf("%w: in mode %s a transaction cannot span namespaces %s and %s", lockcluster.ErrRefused, m.Mode, ns, m.Namespace)
			}
			if !serves(m, req, ns) {
				return lockcluster.Result{}, fmt.Errorf("%w: in mode %s there are no queues, sessions, batches and maintenances in namespace %s: "+
					"they need the enhanced system to decide about all locks, see \"lockcluster migration status\"", lockcluster.ErrRefused, m.Mode, ns)
			}
		}
		if !m.GateClosed || ns != m.Namespace {
			res, err := c.tryResolved(ctx, m, id, req, &p)
			switch {
			case errors.Is(err, errNotAlone):
				last.tries++
				answer, _, err := last.answer(req, lastRes)
				return answer, err
			case err == nil && res.Status != lockcluster.StatusNotActive:
				answer, again, err := p.answer(req, res)
				if !again {
					return answer, err
				}
				last, lastRes = p, res
				p = resolved{released: answer.Locks, round: p.round + 1}
				continue
			case err != nil:
				if unknown == nil && errors.Is(err, lockcluster.ErrOutcomeUnknown) {
					unknown = err
				}
				if !retryable(err) || errors.Is(err, errOnce) {
					return fail(m, err)
				}
				why = err
			default:
				why = errors.New(res.Text)
				p.released = append(p.released, res.Locks...)
			}
		}
		timer := time.NewTimer(retryPause)
		select {
		case <-moved:
			timer.Stop()
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
		if ctx.Err() != nil { // it may have ended together with the pause
			return fail(m, fmt.Errorf("%w: %w", lockcluster.ErrNoLeader, why))
		}
	}
}

// afterEarlierTries returns the error of a request whose last try has failed with err. Only a
// request of which no try can have changed anything gets an error that says so. unknown is the
// error of a try that may have been carried out; released is true if one has released locks.
func afterEarlierTries(err, unknown error, released bool) error {
	switch {
	case err == nil, errors.Is(err, errChangedSince):
		return err
	case unknown != nil:
		return unknown
	case released:
		//nolint:errorlint // its kind would say that nothing was changed
		return fmt.Errorf("%w: some locks were released, others may be left: %v", lockcluster.ErrOutcomeUnknown, err)
	}
	return err
}

// serves reports whether the system that decides about namespace ns by m takes requests of the type of req.
func serves(m *lockcluster.Migration, req lockcluster.Request, ns string) bool {
	if lockcluster.IsAgentNamespace(ns) && command.Concerns(req, m.Namespace) {
		return m.Decides(m.Namespace) == lockcluster.SystemEnhanced
	}
	_, extends := req.(lockcluster.Extend)
	return ns == "" || m.Decides(ns) == lockcluster.SystemEnhanced || command.TypeOf(req).Legacy || extends && m.Mode == lockcluster.ModeGradual
}

// errOnce is what is told of a transaction that is too large to be tried again
// safely.
var errOnce = fmt.Errorf("%w: the transaction has too many requests to tell whether it was done", lockcluster.ErrOutcomeUnknown)

// tryResolved resolves the target of req if need be, and asks once. A resolved request
// goes without the client's id: under that is its target.
func (c *Controller) tryResolved(ctx context.Context, m *lockcluster.Migration, id lockcluster.RequestID, req lockcluster.Request, p *resolved) (res lockcluster.Result, err error) {
	if !p.by {
		now, answer, err := c.resolve(ctx, m, id, req, p.round)
		if err != nil || answer.Status != 0 {
			return answer, notSent(err)
		}
		p.become(now)
	}
	if p.by {
		id = lockcluster.RequestID{}
	}
	if p.once && p.tries > 0 {
		return res, errOnce
	}
	res, err = c.try(ctx, m, id, p.req)
	if err == nil && res.Status == lockcluster.StatusResolved { // by a call with this id, while the legacy system decided
		now, answer, err := c.follow(ctx, id, req, 0, res)
		if err != nil || answer.Status != 0 {
			return answer, notSent(err)
		}
		p.become(now)
		return c.tryResolved(ctx, m, id, req, p)
	}
	if err == nil && res.Status != lockcluster.StatusNotActive || errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		p.tries++
	}
	return res, err
}

// notSent returns the error of a step that comes before the request is sent. An
// outcome that is unknown there is that of the step, not of the request.
func notSent(err error) error {
	if errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		return fmt.Errorf("%w: %v", lockcluster.ErrNotReady, err) //nolint:errorlint // its kind is what must not be seen
	}
	return err
}

// try asks once whoever decides by m.
func (c *Controller) try(ctx context.Context, m *lockcluster.Migration, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if m.Decides(command.NamespaceOf(req)) == lockcluster.SystemEnhanced {
		start := time.Now()
		res, err := c.node.Do(ctx, id, req)
		if err == nil && res.Status != lockcluster.StatusNotActive {
			c.observe(lockcluster.SystemEnhanced, req, start, nil)
		}
		return res, err
	}
	req, _ = command.WithoutOptions(req) // they need the enhanced system alone, and the leader may be of an earlier version
	if t := c.currentTerm(); t != nil {
		return t.decide(ctx, id, req)
	}
	leader, addr := c.node.Leader()
	if addr == "" || leader == c.cfg.NodeID {
		return lockcluster.Result{}, lockcluster.ErrNotReady
	}
	return c.callDecide(ctx, addr, id, req)
}

// retryable tells the errors after which another try may succeed. A legacy
// system decides a repeated request anew; that is harmless: who holds a lock is
// told that it holds it, and what removes or replaces a record names the one
// that it means (resolve.go).
func retryable(err error) bool {
	return errors.Is(err, lockcluster.ErrNotReady) || errors.Is(err, lockcluster.ErrFenced) || errors.Is(err, lockcluster.ErrLegacyUnavailable) ||
		errors.Is(err, lockcluster.ErrNoLeader) || errors.Is(err, lockcluster.ErrOutcomeUnknown)
}

// patience is how long a client waits at least that gives up because it gets no answer. A cluster that is well takes less.
const patience = 100 * time.Millisecond

// IsFailure reports whether err, the error of a request that began at start, is a failure of the
// lock system that was asked. Bad input is none, nor what a user may not do, nor a full disk: the other
// system's copy needs the same space. Nor is a client that cancels its request, or closes its connection, soon after.
func IsFailure(ctx context.Context, start time.Time, err error) bool {
	if err == nil || errors.Is(err, lockcluster.ErrInvalid) || errors.Is(err, lockcluster.ErrDenied) || errors.Is(err, lockcluster.ErrNoSpace) {
		return false
	}
	cancelled := ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	return !cancelled || time.Since(start) >= patience
}

// failed observes a request that nobody has decided, once, whatever number of
// tries it had.
func (c *Controller) failed(ctx context.Context, m *lockcluster.Migration, req lockcluster.Request, start time.Time, err error) {
	if !IsFailure(ctx, start, err) || m.GateClosed {
		return
	}
	s := m.Decides(command.NamespaceOf(req))
	if s == 0 {
		if s, _ = c.assignedTo(m, req); errors.Is(err, lockcluster.ErrLegacyUnavailable) {
			s = lockcluster.SystemLegacy // without it the leader decides nothing
		}
	}
	c.observe(s, req, start, err)
}

func (c *Controller) observe(s lockcluster.System, req lockcluster.Request, start time.Time, err error) {
	if c.cfg.Recorder != nil && !command.IsBookkeeping(req) {
		c.cfg.Recorder.Observe(s, migration.OperationOf(req), time.Since(start), err != nil)
	}
}
