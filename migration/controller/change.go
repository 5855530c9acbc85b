package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/migration"
)

// change is one change of the migration state, as it goes on.
type change struct {
	before, next lockcluster.Migration
	// authority is the system whose records count; the other is made equal.
	authority lockcluster.System
	// unverified leaves out what needs the legacy system.
	unverified bool
	reopened   bool // it was given up, and the state is what it was
	superseded bool // it was made, and another leader has taken over since
	// waits is why this leader could not decide right after the change was made.
	waits error

	carried   int // records that were still to be copied when the gate closed
	gateSince time.Time
	gateTime  time.Duration
	after     lockcluster.Migration
}

// Steps are the points of a change, in order, at which tests stop a node.
var Steps = []string{"begin", "close", "drain", "fence", "copy", "verify", "commit", "committed", "open"}

// step marks such a point.
func (c *Controller) step(name string) {
	if c.cfg.step != nil {
		c.cfg.step(name)
	}
	stopAt(name)
}

// run makes the change: close the gate, drain, bring the mirror up, compare,
// commit, open. Until the commit any failure opens the gate again with nothing
// changed; a crash leaves it to the next leader to open. The caller is
// alone.
func (t *term) run(ctx context.Context, c *change) error {
	t.c.step("begin")
	defer t.noting.Store(false)
	if err := t.prepareOpen(ctx, c); err != nil {
		c.reopened = true // it was never closed
		return err
	}
	closed, err := t.closeGate(ctx, c)
	if err == nil {
		err = t.prepare(ctx, c, &closed)
	}
	if err != nil {
		if c.before.Mode == lockcluster.ModeLegacy {
			t.toEnhanced.drop() // the enhanced system is left alone again
		}
		c.reopened = !t.c.Migration().GateClosed // it could not be closed
		return errors.Join(err, t.reopen(&closed, c))
	}
	next := c.next
	next.GateClosed = false
	t.c.step("commit")
	c.after, err = t.setMigration(t.ctx, closed.Epoch, next)
	if c.superseded = errors.Is(err, errSuperseded); err != nil && !c.superseded {
		// Whether it happened is in the log: this leader finds out before it
		// opens the gate, or the next one does.
		if c.after, err = t.resolveOutcome(closed.Epoch, &next, err); err != nil {
			return errors.Join(err, t.reopen(&closed, c))
		}
	}
	t.c.step("committed")
	t.ready.Store(false)
	defer t.openGate(c)
	t.observe(c.after.Mode)
	t.toEnhanced.drop()
	if c.waits = t.reconcileAfter(ctx, c); c.waits != nil {
		t.spawn(func() { t.reconcileAgain(0) })
		return nil // the change has happened; deciding waits until the systems are reconciled
	}
	t.decideAgain(0)
	t.c.step("open")
	return nil
}

// remarks says what locks wait for after a change that was made, if they do.
func (c *change) remarks() []string {
	if c.superseded {
		return []string{"the change is made, and another leader has taken over since: \"lockcluster migration status\" shows the present state"}
	}
	if c.waits == nil || errors.Is(c.waits, lockcluster.ErrFollowed) { // an Atlantis decides, as before
		return nil
	}
	return []string{"the change is made on all nodes, but locks wait until the leader can use the legacy system, which it tries again and again: " + c.waits.Error()}
}

// reconcileAfter makes the new state ready to serve.
func (t *term) reconcileAfter(ctx context.Context, c *change) error {
	m := &c.after
	switch {
	case c.unverified:
		return t.reconcile(ctx, m) // nothing was compared
	case m.Decides(m.Namespace) == lockcluster.SystemEnhanced:
		return nil
	}
	// What is copied was equal when it was compared: the fence has to follow the epoch.
	if err := t.claimAttached(ctx, m); err != nil {
		return err
	}
	// Until all nodes have command.LevelGate, the removal of a user may have granted a lock since then.
	if c.before.Mode == lockcluster.ModeBlueGreen && c.authority == lockcluster.SystemEnhanced {
		if err := t.copyRest(ctx, m, lockcluster.SystemLegacy); err != nil {
			return err
		}
	}
	return t.learnTokens(ctx, m)
}

// logRemoved names the records that are removed from the legacy system because the
// enhanced one does not have them. After a forced switch these are locks that were lost.
func (t *term) logRemoved(into lockcluster.System, legacy state.Reader, b *batch) {
	if into != lockcluster.SystemLegacy || len(b.deletes) == 0 {
		return
	}
	t.c.log.Warn("records that only the legacy system had are removed from it"+listed(legacy, b.deletes), "records", len(b.deletes))
}

// resolveOutcome finds out whether the state was replaced by next in spite of an error. The next leader
// opens the gate, too, but gives the change up.
func (t *term) resolveOutcome(epoch uint64, next *lockcluster.Migration, cause error) (lockcluster.Migration, error) {
	var m lockcluster.Migration
	for {
		err := t.c.node.Read(t.ctx, func(r state.Reader, _ uint64) { m = state.GetMigration(r) })
		switch {
		case err == nil && m.Epoch > epoch && !m.GateClosed && m.Mode == next.Mode && m.ActiveSystem() == next.ActiveSystem():
			return m, nil
		case err == nil, t.ctx.Err() != nil:
			return m, cause
		}
		if !t.c.sleep(t.ctx, dutyPause) {
			return m, cause
		}
	}
}

// closeGate stops all requests of the namespace, on this node and in the log,
// and waits for those in flight.
func (t *term) closeGate(ctx context.Context, c *change) (lockcluster.Migration, error) {
	c.gateSince = time.Now()
	t.gate.shut()
	t.c.step("close")
	closed := c.before
	closed.GateClosed, closed.Reason = true, c.next.Reason
	closed, err := t.setMigration(ctx, c.before.Epoch, closed)
	if err != nil {
		return c.before, fmt.Errorf("close the gate: %w", err)
	}
	t.c.step("drain")
	if err := t.gate.drained(ctx); err != nil {
		return closed, fmt.Errorf("drain the requests in flight: %w", err)
	}
	return closed, nil
}

// prepare makes both systems equal, with the gate closed.
func (t *term) prepare(ctx context.Context, c *change, closed *lockcluster.Migration) error {
	if c.unverified && closed.Mode == lockcluster.ModeShadow {
		t.await(ctx, t.queue.idle()) // what was acknowledged and not shadowed yet
	}
	if c.unverified || c.next.Mode == lockcluster.ModeLegacy && c.authority == lockcluster.SystemLegacy && closed.Mode != lockcluster.ModeGradual {
		return t.mayAttach(ctx, closed) // the enhanced system is left alone
	}
	t.c.step("fence")
	// Nothing that was sent before counts any more.
	err := t.claimAttached(ctx, closed)
	switch {
	case errors.Is(err, lockcluster.ErrFollowed) && c.next.Mode == lockcluster.ModeBlueGreen && c.next.Active == lockcluster.SystemLegacy:
		return nil // an Atlantis goes on deciding, and the enhanced system follows
	case errors.Is(err, lockcluster.ErrFollowed):
		return fmt.Errorf("%w: %w; until then the only other mode is blue-green, in which this cluster holds a live copy", lockcluster.ErrRefused, err)
	case err != nil:
		return fmt.Errorf("fence the legacy system: %w", err)
	}
	if err := t.learnTokens(ctx, closed); err != nil {
		return err
	}
	if closed.Mode == lockcluster.ModeShadow {
		select {
		case <-t.queue.idle():
		case <-ctx.Done():
			return fmt.Errorf("finish shadowing: %w", ctx.Err())
		}
	}
	t.c.step("copy")
	c.carried, _ = t.behind()
	if closed.Mode == lockcluster.ModeGradual {
		return t.equalGradual(ctx, closed, c.next.Active)
	}
	into := c.authority.Other()
	if err := t.copyRest(ctx, closed, into); err != nil {
		return fmt.Errorf("bring the %s system up: %w", into, err)
	}
	t.c.step("verify")
	if err := t.verify(ctx, closed); !errors.Is(err, errDiffer) {
		return err
	}
	// The names of what has changed are not all: somebody else writes to the
	// legacy store, or this leader is new.
	if err := t.copyAll(ctx, closed, into); err != nil {
		return fmt.Errorf("bring the %s system up: %w", into, err)
	}
	return t.verify(ctx, closed)
}

// mayAttach takes a store that is about to be attached and to decide, as long as
// there is a way back: another cluster may have been faster.
func (t *term) mayAttach(ctx context.Context, closed *lockcluster.Migration) error {
	if closed.Mode != lockcluster.ModeEnhanced || closed.Legacy == "" {
		return nil
	}
	t.c.step("fence")
	if err := t.claimAttached(ctx, closed); err != nil && !errors.Is(err, lockcluster.ErrFollowed) {
		return fmt.Errorf("%w: fence the legacy system: %w", lockcluster.ErrRefused, err)
	}
	return nil
}

// prepareOpen brings the target up while the gate is still open, so that it has
// to be closed only for what changes meanwhile.
func (t *term) prepareOpen(ctx context.Context, c *change) error {
	m := &c.before
	if c.unverified || m.Mode == lockcluster.ModeGradual || m.Mode == lockcluster.ModeShadow || m.Mode == lockcluster.ModeEnhanced ||
		c.next.Mode == lockcluster.ModeLegacy && c.authority == lockcluster.SystemLegacy {
		return nil
	}
	if m.Mode == lockcluster.ModeBlueGreen {
		t.await(ctx, t.c.changed.idle(), t.toEnhanced.idle())
		return nil
	}
	t.noting.Store(true) // from here on every change is named
	if err := t.copyAll(ctx, m, c.authority.Other()); err != nil {
		return fmt.Errorf("bring the %s system up: %w", c.authority.Other(), err)
	}
	return nil
}

// awaitMax bounds the wait for a mirror that is behind, before the gate closes.
const awaitMax = 2 * time.Second

func (t *term) await(ctx context.Context, idle ...<-chan struct{}) {
	timer := time.NewTimer(awaitMax)
	defer timer.Stop()
	for _, c := range idle {
		select {
		case <-c:
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// copyRest copies what is known to have changed; the gate is closed.
func (t *term) copyRest(ctx context.Context, m *lockcluster.Migration, into lockcluster.System) error {
	d := t.c.changed
	if into == lockcluster.SystemEnhanced {
		d = t.toEnhanced
	}
	d.takeBack() // what the mirror sends under the epoch before the gate is refused
	for {
		refs, whole := d.take(migration.BatchRecordsMax)
		if whole {
			err := t.copyAll(ctx, m, into)
			d.done(nil, true, err != nil)
			return err
		}
		if len(refs) == 0 {
			return nil
		}
		err := t.copyRecords(ctx, m, refs, into)
		d.done(refs, false, err != nil)
		if err != nil {
			return err
		}
	}
}

// errDiffer means that the two systems do not hold the same.
var errDiffer = fmt.Errorf("%w: the two systems differ", lockcluster.ErrRefused)

// verify compares what the two systems hold.
func (t *term) verify(ctx context.Context, m *lockcluster.Migration) error {
	mine, _ := t.c.node.StaleView()
	var a []byte
	var n int
	var wg sync.WaitGroup
	wg.Go(func() {
		var r state.Reader = mine
		if m.Decides(m.Namespace) != lockcluster.SystemLegacy { // else the copy that follows a difference removes them
			r = withoutForeign(r, m)
		}
		a, n = state.ContentDigest(r, m.Namespace)
	})
	b, k, err := t.c.legacy.digest(ctx, m)
	wg.Wait()
	if err != nil {
		return fmt.Errorf("read the legacy system back: %w", err)
	}
	if n != k || !bytes.Equal(a, b) {
		return fmt.Errorf("%w after everything was copied (%d records in the enhanced, %d in the legacy system); "+
			"look at \"lockcluster migration compare\"", errDiffer, n, k)
	}
	return nil
}

// reopen gives a change up. The next leader does it if this one cannot.
func (t *term) reopen(closed *lockcluster.Migration, c *change) error {
	c.gateTime = time.Since(c.gateSince)
	defer t.gate.open()
	m := t.c.Migration()
	if !m.GateClosed {
		return nil
	}
	ctx, cancel := context.WithTimeout(t.ctx, t.c.cfg.RequestTimeout)
	defer cancel()
	next := reopened(c.before, "a change of the migration state was given up")
	m, err := t.setMigration(ctx, max(m.Epoch, closed.Epoch), next)
	c.reopened = err == nil
	if err == nil && m.Decides(m.Namespace) != lockcluster.SystemEnhanced {
		if err = t.claimAttached(ctx, &m); errors.Is(err, lockcluster.ErrFollowed) {
			return nil // its Atlantis goes on deciding
		}
	}
	if err != nil {
		t.ready.Store(false)
		t.spawn(t.reopenLater)
		return fmt.Errorf("open the gate again: %w (it is tried on)", err)
	}
	return nil
}

// reopened is m with its gate open. What was to be attached is not.
func reopened(m lockcluster.Migration, reason string) lockcluster.Migration {
	m.GateClosed, m.Reason = false, reason
	if m.Mode == lockcluster.ModeEnhanced {
		m.Legacy, m.LegacyHost = "", ""
	}
	return m
}

// reopenLater opens the gate again as soon as that can be done.
func (t *term) reopenLater() {
	for {
		if m := t.c.Migration(); !m.GateClosed {
			break
		}
		if t.inherited() || !t.c.sleep(t.ctx, dutyPause) {
			break
		}
	}
	t.reconcileAgain(0)
}

func (t *term) openGate(c *change) {
	c.gateTime = time.Since(c.gateSince)
	t.gate.open()
}
