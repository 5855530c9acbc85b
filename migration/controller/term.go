package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat/bridge"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const (
	// legacyTimeout bounds one operation of the legacy system. It does not end
	// with its client: half an operation would have to be found out about.
	legacyTimeout = 5 * time.Second
	// legacyTimeoutMin is how long one may take whose client has less time.
	legacyTimeoutMin = time.Second
	dutyPause        = 100 * time.Millisecond
)

// term is the controller of the leader, for as long as it leads.
type term struct {
	c      *Controller
	number uint64
	ctx    context.Context       // the life of the leadership
	ready  atomic.Bool           // the legacy system is fenced and compared: this node may decide
	why    atomic.Pointer[error] // why not, if it is not ready
	noting atomic.Bool           // ModeLegacy: note what changes, for the switch that begins

	claimMu    sync.Mutex                   // held while the store is claimed
	otherStore atomic.Pointer[string]       // why the store is not used: it is another one than the attached
	leftOut    atomic.Pointer[leftOutError] // what the legacy system lacks as the mirror; nil: nothing

	gate       gate
	stripes    stripes
	toEnhanced *dirty // what the legacy system has changed: the enhanced mirror's work
	queue      *shadowQueue
	changing   chan struct{} // holds one token while the migration state is changed
	turns      atomic.Int32  // changes of the migration state that go on or wait for their turn
	wg         sync.WaitGroup
	doubtMu    sync.Mutex // guards doubts
	doubts     int        // since takeOverAgain is at work; 0: it is not
	spawnMu    sync.Mutex // guards ended
	ended      bool       // no more goroutines
}

func (c *Controller) currentTerm() *term {
	c.termMu.Lock()
	defer c.termMu.Unlock()
	return c.term
}

func (c *Controller) setTerm(t *term) {
	c.termMu.Lock()
	defer c.termMu.Unlock()
	c.term = t
}

// watch serves as leader whenever the node is one.
func (c *Controller) watch() {
	if c.cfg.Attached != nil {
		c.wg.Go(c.attach)
		c.wg.Go(c.hold)
	}
	for {
		number, ended, changed := c.node.Leading()
		if number != 0 {
			c.serveTerm(ended, number)
		}
		select {
		case <-changed:
		case <-ended.Done():
		case <-c.ctx.Done():
			return
		}
	}
}

// serveTerm works until this node no longer leads.
func (c *Controller) serveTerm(ended context.Context, number uint64) {
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	defer context.AfterFunc(ended, cancel)()
	t := &term{c: c, number: number, ctx: ctx, toEnhanced: newDirty(), queue: newShadowQueue(), changing: make(chan struct{}, 1)}
	c.changed.drop()
	c.shadow.clear(t.storedObservation())
	c.setTerm(t)
	defer c.setTerm(nil)
	t.spawn(t.mirrorToLegacy)
	t.spawn(t.mirrorToEnhanced)
	t.spawn(t.runShadow)
	t.spawn(t.followLegacy)
	t.spawn(t.keepOpen)
	t.spawn(func() { t.takeOver(0) })
	<-ctx.Done()
	t.reportOtherStore()
	t.spawnMu.Lock()
	t.ended = true
	t.spawnMu.Unlock()
	t.wg.Wait()
}

// spawn runs f as a part of the term, unless that is over.
func (t *term) spawn(f func()) {
	t.spawnMu.Lock()
	defer t.spawnMu.Unlock()
	if !t.ended {
		t.wg.Go(f)
	}
}

// lockChanges lets one change of the migration state at a time go on; done must
// follow.
func (t *term) lockChanges(ctx context.Context) (done func(), err error) {
	t.turns.Add(1)
	select {
	case t.changing <- struct{}{}:
		return func() {
			<-t.changing
			t.turns.Add(-1)
		}, nil
	case <-ctx.Done():
		err = fmt.Errorf("%w: another change of the migration state is under way", lockcluster.ErrOverloaded)
	case <-t.ctx.Done():
		err = lockcluster.ErrNotReady
	}
	t.turns.Add(-1)
	return nil, err
}

// reconcile fences the legacy system and brings the mirrors up, as m's mode needs
// before anything may be decided.
func (t *term) reconcile(ctx context.Context, m *lockcluster.Migration) error {
	if m.Decides(m.Namespace) == lockcluster.SystemEnhanced {
		if m.Mode == lockcluster.ModeBlueGreen {
			t.c.changed.addAll() // in the background: the legacy system decides nothing
		}
		return nil
	}
	if t.c.setting(settingTaken) != "" {
		if err := t.c.legacy.take(ctx, m); err != nil {
			return err
		}
	}
	if err := t.claimAttached(ctx, m); err != nil {
		return fmt.Errorf("fence the legacy system: %w", err)
	}
	if err := t.learnTokens(ctx, m); err != nil {
		return err
	}
	switch m.Mode {
	case lockcluster.ModeShadow:
		return t.copyAll(ctx, m, lockcluster.SystemEnhanced)
	case lockcluster.ModeBlueGreen:
		t.toEnhanced.addAll()
	case lockcluster.ModeGradual:
		err := t.reconcileGradual(ctx, m)
		var left *leftOutError
		if errors.As(err, &left) { // these are the enhanced system's, whatever its mirror can keep
			t.c.changed.add(left.refs...)
			return nil
		}
		return err
	}
	return nil
}

// errSuperseded comes with a migration state that was committed, and replaced before it could be read: the next
// leader has taken over.
var errSuperseded = fmt.Errorf("%w: another leader has taken over in the middle of the change: look at \"lockcluster migration status\"",
	lockcluster.ErrOutcomeUnknown)

// setMigration replaces the migration state if its epoch is still expected, and
// returns the new one. An unknown outcome is found out, as long as ctx lasts.
func (t *term) setMigration(ctx context.Context, expected uint64, next lockcluster.Migration) (lockcluster.Migration, error) {
	return t.propose(ctx, lockcluster.SetMigration{ExpectedEpoch: expected, Next: next})
}

func (t *term) propose(ctx context.Context, req lockcluster.SetMigration) (lockcluster.Migration, error) {
	res, err := t.c.node.Do(ctx, lockcluster.RequestID{}, req)
	switch {
	case err != nil:
		return lockcluster.Migration{}, err
	case res.Status == lockcluster.StatusInvalid:
		return lockcluster.Migration{}, fmt.Errorf("%w: %s", lockcluster.ErrRefused, res.Text)
	case res.Status != lockcluster.StatusApplied:
		return lockcluster.Migration{}, fmt.Errorf("%w: the migration state was changed by somebody else: %s", lockcluster.ErrRefused, res.Text)
	}
	var m lockcluster.Migration
	t.c.node.StaleRead(func(r state.Reader, _ uint64) { m = state.GetMigration(r) })
	if m.Epoch != res.Token.Epoch {
		made := req.Next
		made.Epoch, made.Active, made.ChangedAt, made.GradualEpoch = res.Token.Epoch, made.ActiveSystem(), m.ChangedAt, m.GradualEpoch
		return made, errSuperseded
	}
	return m, nil
}

// decide has req decided by the system that decides about it now. Only the
// leader may.
func (t *term) decide(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := t.gate.enter(ctx); err != nil {
		return lockcluster.Result{}, fmt.Errorf("%w: the gate is closed: a switch is under way", lockcluster.ErrNoLeader)
	}
	defer t.gate.leave()
	m := t.c.Migration()
	if t.ready.Load() && !m.GateClosed && m.Decides(command.NamespaceOf(req)) != lockcluster.SystemEnhanced {
		if res, err := t.c.remembered(id, req); res != nil || err != nil {
			return *cmp.Or(res, &lockcluster.Result{}), err
		}
	}
	switch {
	case m.GateClosed || t.ctx.Err() != nil:
		return lockcluster.Result{}, lockcluster.ErrNotReady
	case !t.ready.Load() && t.otherStore.Load() != nil && m.Decides(command.NamespaceOf(req)) != lockcluster.SystemEnhanced:
		return lockcluster.Result{}, t.otherStoreErr()
	case !t.ready.Load():
		return lockcluster.Result{}, t.notReady(m.Decides(command.NamespaceOf(req)))
	}
	if m.Mode != lockcluster.ModeLegacy { // in all others the log gets a copy
		if err := t.c.node.HasSpaceFor(req); err != nil {
			return lockcluster.Result{}, err
		}
	}
	switch m.Decides(command.NamespaceOf(req)) {
	case lockcluster.SystemLegacy:
		res, err := t.decideLegacy(ctx, &m, req)
		t.doubtStore(&m, err)
		return res, err
	case 0:
		res, err := t.decideGradual(ctx, &m, id, req)
		t.doubtStore(&m, err)
		return res, err
	}
	// Decided by the log; the caller's picture of the state is behind.
	return t.c.node.Do(ctx, id, req)
}

// notReady is the answer to a request that this term cannot decide yet. If an Atlantis decides about it, waiting does not help.
func (t *term) notReady(decides lockcluster.System) error {
	why := t.why.Load()
	switch {
	case why == nil:
		return lockcluster.ErrNotReady
	case decides != lockcluster.SystemEnhanced && errors.Is(*why, lockcluster.ErrFollowed):
		return fmt.Errorf("%w: an Atlantis decides about these locks, and the cluster only follows; to change that, stop it, then "+
			"\"lockcluster cluster switch enhanced\"", lockcluster.ErrRefused)
	}
	is := lockcluster.ErrNotReady
	if errors.Is(*why, lockcluster.ErrLegacyUnavailable) {
		is = lockcluster.ErrLegacyUnavailable // which is whose failure it counts as
	}
	return &answerError{text: fmt.Sprintf("%v: %v", lockcluster.ErrNotReady, *why), is: is}
}

// decideLegacy lets the legacy system decide.
func (t *term) decideLegacy(ctx context.Context, m *lockcluster.Migration, req lockcluster.Request) (lockcluster.Result, error) {
	if m.Mode == lockcluster.ModeShadow {
		// Operations on one thing are shadowed in the order they were decided.
		defer t.stripes.lock(stripesOf(req))()
	}
	if err := wanted(ctx); err != nil {
		return lockcluster.Result{}, err
	}
	res, err := t.askLegacy(ctx, m, req)
	switch m.Mode {
	case lockcluster.ModeShadow:
		t.shadow(m, req, res, err)
	case lockcluster.ModeLegacy:
		if t.noting.Load() {
			t.note(req, &res, err)
		}
	case lockcluster.ModeBlueGreen:
		t.note(req, &res, err)
	}
	return res, err
}

// note tells the enhanced system's mirror what the legacy system has changed.
func (t *term) note(req lockcluster.Request, res *lockcluster.Result, err error) {
	if err != nil {
		t.toEnhanced.addAll() // it may have been done
		return
	}
	t.toEnhanced.add(changedBy(req, res)...)
}

// wanted returns an error if the caller of a request that had to wait for its turn
// has given it up. It may have asked again and gone on since: a lock that it took and
// released would now be taken for nobody.
func wanted(ctx context.Context) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%w: the caller has given up: %w", lockcluster.ErrNotReady, ctx.Err())
	}
	return nil
}

// askLegacy has the legacy system decide req. That ends with the deadline of client, but not
// when client is cancelled; and not if another node has the system: a call to it that did not end
// costs a new epoch.
func (t *term) askLegacy(client context.Context, m *lockcluster.Migration, req lockcluster.Request) (lockcluster.Result, error) {
	limit := legacyTimeout
	if at, ok := client.Deadline(); ok && t.c.legacy.here(m) {
		limit = min(limit, max(time.Until(at), legacyTimeoutMin))
	}
	ctx, cancel := context.WithTimeout(t.ctx, limit)
	defer cancel()
	start := time.Now()
	res, err := t.c.legacy.do(ctx, m, t.fence(m), req)
	if err != nil && !errors.Is(err, lockcluster.ErrFenced) && !errors.Is(err, lockcluster.ErrOtherStore) && !t.c.legacy.here(m) {
		// The call may still be on its way: under the next epoch it is refused.
		t.takeOverAgain()
	}
	if _, mirror := req.(lockcluster.Mirror); !mirror && err == nil {
		if r, ok := req.(lockcluster.Routed); ok {
			req = r.Request
		}
		t.c.observe(lockcluster.SystemLegacy, req, start, nil) // failures are the caller's to count
		err = t.confirmLeads(m)
	}
	if err == nil {
		t.reportGrants(&res)
	}
	return res, err
}

// confirmLeads returns an error unless a majority confirms, after the call, that this node leads. The process may have been
// suspended while the legacy system decided, and another node may lead since. If that one could not fence the legacy
// system, a person may have let the enhanced system, or another node's copy of the file, grant the same lock. Callers
// share one round of messages.
func (t *term) confirmLeads(m *lockcluster.Migration) error {
	ctx, cancel := context.WithTimeout(t.ctx, t.c.cfg.RequestTimeout) // the legacy system may have taken all of the client's time
	defer cancel()
	host := m.LegacyHost
	err := t.c.node.Read(ctx, func(r state.Reader, _ uint64) { host = state.GetMigration(r).LegacyHost })
	if number, _, _ := t.c.node.Leading(); err == nil && (number != t.number || host != m.LegacyHost) {
		err = errors.New("another leader was elected, or another node has the legacy system")
	}
	if err != nil {
		return fmt.Errorf("%w: the legacy system has decided, but this node may not lead any more: %w", lockcluster.ErrOutcomeUnknown, err)
	}
	return nil
}

// reportGrants tells those that wait for a lock that it was taken.
func (t *term) reportGrants(res *lockcluster.Result) {
	switch {
	case len(res.Results) > 0:
		for i := range res.Results {
			t.reportGrants(&res.Results[i])
		}
	case res.Status != lockcluster.StatusGranted:
	case res.Lock != nil:
		t.c.cfg.Granted(res.Lock.Key.Namespace, lockcluster.RecordLock, res.Lock.Key.Text())
	case res.CommandLock != nil:
		t.c.cfg.Granted(res.CommandLock.Namespace, lockcluster.RecordCommand, res.CommandLock.Name)
	}
}

// warn logs a failed duty, unless the term is over.
func (t *term) warn(msg string, err error) {
	if t.ctx.Err() == nil && !errors.Is(err, context.Canceled) {
		t.c.log.Warn(msg, "err", err) //nolint:sloglint // the callers give constants
	}
}

// sleep waits for d; false means that ctx or the controller ended.
func (c *Controller) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	case <-c.ctx.Done():
		return false
	}
}

// attach lets the legacy system of this node decide if the cluster is empty and never had one. A cluster that holds
// locks is never changed by a configuration: that takes an administrator (cluster mode).
func (c *Controller) attach() {
	told := false
	for {
		err := c.awaitFounded(c.ctx) // the leader asks the nodes of a new cluster itself
		if err == nil {
			ctx, cancel := context.WithTimeout(c.ctx, c.cfg.RequestTimeout)
			attached := c.attached()
			attached.Settings = nil // the leader asks for them when it founds a cluster; one of an earlier version would carry them out
			_, err = c.control(ctx, controlRequest{Attach: attached})
			cancel()
		}
		switch {
		case err == nil:
			return
		case errors.Is(err, lockcluster.ErrRefused):
			c.log.Warn("the legacy system of this node was not attached by itself: the cluster holds locks, or was detached from one before",
				"advice", bridge.AttachHint+", or start the node without it", "err", err)
			return
		case !told && !errors.Is(err, lockcluster.ErrNoLeader):
			c.log.Warn("what this node was started with has no effect yet", "err", err)
			told = true
		}
		if !c.sleep(c.ctx, dutyPause) {
			return
		}
	}
}

// attachedHost is the node that has the legacy system: this one for a file,
// none in particular for a Redis.
func (c *Controller) attachedHost() string {
	if c.cfg.Attached.Kind == KindBoltDB {
		return c.cfg.NodeID
	}
	return ""
}

// Leads reports whether this node's controller is the leader's, and decides.
func (c *Controller) Leads() bool {
	t := c.currentTerm()
	return t != nil && t.ready.Load()
}

// Divergences returns how many differences between the systems this node has
// found as leader.
func (c *Controller) Divergences() uint64 { return c.shadow.counts().Total }
