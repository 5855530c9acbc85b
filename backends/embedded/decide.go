package embedded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// entry is what requests that were decided together have changed.
type entry struct {
	index, term uint64
	id          string  // of an entry in a shared store
	writes      []write // by key

	leases    []state.LeaseChange
	ended     []state.EndedTicket
	migration *lockcluster.Migration // nil: not changed
	replaced  bool                   // by a backup

	configures bool // it changes users or settings
}

// write puts or deletes a record.
type write struct {
	key     string
	value   []byte
	deleted bool
}

// recorder is a transaction that only notes what is written.
type recorder struct {
	state.Tx
	e *entry
}

// Put implements [state.Tx].
func (r recorder) Put(key string, value []byte) {
	r.e.writes = append(r.e.writes, write{key: key, value: value})
}

// Delete implements [state.Tx].
func (r recorder) Delete(key string) {
	r.e.writes = append(r.e.writes, write{key: key, deleted: true})
}

// work decides what is queued until the node closes.
func (n *Node) work() {
	for {
		for calls := n.queue.take(); len(calls) > 0; calls = n.queue.take() {
			n.process(calls)
			n.queue.done(len(calls))
		}
		select {
		case <-n.queue.wake:
		case <-n.ctx.Done():
			return
		}
	}
}

// process answers calls, all commands after one commit.
func (n *Node) process(calls []*call) {
	ctx, cancel := n.bounded(calls)
	defer cancel()
	if c := calls[0]; c.state != nil {
		// Its deadline may be minutes away, and the calls after it wait.
		defer context.AfterFunc(c.ctx, cancel)()
		n.answer(calls, n.decide(ctx, calls, func() (*entry, error) { return n.replace(c), nil }))
		return
	}
	var commands, reads []*call
	for _, c := range calls {
		if c.data != nil {
			commands = append(commands, c)
		} else {
			reads = append(reads, c)
		}
	}
	stored := false
	if len(commands) > 0 {
		stored = n.answer(commands, n.decide(ctx, commands, func() (*entry, error) { return n.apply(commands) }))
	}
	switch {
	case stored: // on top of everything that others had stored
		n.answer(reads, nil)
	case len(reads) > 0:
		n.answer(reads, n.follow(ctx))
	}
}

// answer gives calls their results, or an error.
func (n *Node) answer(calls []*call, err error) (decided bool) {
	for _, c := range calls {
		if err != nil {
			c.answer = answer{err: err}
		}
		c.out <- c.answer
	}
	return err == nil
}

// bounded returns a context that ends with the last deadline of calls, or with the node.
func (n *Node) bounded(calls []*call) (context.Context, context.CancelFunc) {
	var last time.Time
	for _, c := range calls {
		until, ok := c.ctx.Deadline()
		if !ok {
			return context.WithCancel(n.ctx)
		}
		if until.After(last) {
			last = until
		}
	}
	return context.WithDeadline(n.ctx, last)
}

// decide stores what decide makes of calls, and tells of it. In a shared store others may be
// quicker: then calls are decided again, on top of what those have stored, but for those whose
// callers have given up.
func (n *Node) decide(ctx context.Context, calls []*call, decide func() (*entry, error)) error {
	// After a failure a second fsync would succeed without the pages that the first one has lost.
	if err := n.failed.Load(); err != nil {
		return *err
	}
	for ctx.Err() == nil {
		if n.unloaded {
			if err := n.follow(ctx); err != nil {
				return err
			}
		}
		e, err := decide()
		if err != nil {
			n.fail(err)
			return *n.failed.Load()
		}
		err = n.store.Commit(ctx, e)
		switch {
		case err == nil:
			n.refuses.Store(false)
			n.noteAway(nil)
			n.lost.Store(nil)
			n.install(e)
			n.report(e, calls)
			return nil
		case n.shared == nil:
			n.fail(err)
			return fmt.Errorf("%w: %w", lockcluster.ErrOutcomeUnknown, err)
		case errors.Is(err, errBehind):
			if err := n.follow(ctx); err != nil {
				return err
			}
		case errors.Is(err, errLost):
			n.cfg.Logger.Warn("the Redis was started again or replaced: locks that it had not stored or copied by then are lost; new fencing tokens are above all before")
			n.noteLost()
		case calls[0].state != nil && calls[0].ctx.Err() != nil: // the caller has ended it, not the Redis
			return err
		default:
			if ctx.Err() == nil { // else the callers' time was too short
				n.refuses.Store(true)
			}
			n.noteAway(err)
			return err
		}
	}
	return fmt.Errorf("%w: others kept changing the records until the deadline", lockcluster.ErrOverloaded)
}

// apply has the rules decide calls on top of the image, which it does not change. It leaves out a
// call whose caller has given up, and may have continued elsewhere. An error means that a record or
// an invariant is broken.
func (n *Node) apply(calls []*call) (e *entry, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v\n%s", ErrRules, r, debug.Stack())
		}
	}()
	commands := make([]command.Command, len(calls))
	for i, c := range calls {
		if commands[i], err = command.DecodeCommand(c.data); err != nil {
			return nil, err
		}
	}
	n.image.Read(func(r state.Reader, index uint64) {
		e = &entry{index: index + 1, term: n.nextTerm()}
		overlay := state.NewOverlay(r)
		if lost := n.lost.Load(); lost != nil {
			rewind := state.Rewind{Cause: state.RewindRecovery, Index: e.index}
			if n.shared.Configured() > lost.term { // others have changed users or settings since
				rewind.RaiseEpochOnly(overlay, lost.view)
			} else {
				rewind.RaiseEpoch(overlay, lost.view)
			}
		}
		now := time.Now()
		a := state.Begin(overlay, state.Env{Index: e.index, Term: e.term, Level: command.LevelMax, Now: now})
		for i, c := range calls {
			if c.abandoned(now) {
				c.answer = answer{err: fmt.Errorf("%w: it was not decided until the deadline", lockcluster.ErrOverloaded)}
			} else {
				c.answer = answer{res: a.Do(commands[i])}
			}
		}
		e.leases, e.ended = a.End(), a.Ended()
		if m, changed := a.MigrationChanged(); changed || n.lost.Load() != nil {
			e.migration = &m
		}
		overlay.Flush(recorder{e: e})
		e.configures = slices.ContainsFunc(e.writes, func(w write) bool {
			old, had := r.Get(w.key)
			return state.IsConfiguration(w.key) && (had == w.deleted || !bytes.Equal(old, w.value))
		})
	})
	return e, nil
}

// replace makes the records those of a backup. As with a node of package cluster, what says how
// the system is configured stays, and every later token is greater than all before.
func (n *Node) replace(c *call) *entry {
	before := n.image.View()
	e := &entry{index: before.Index() + 1, term: n.nextTerm(), replaced: true}
	rewind := state.Rewind{Cause: state.RewindRestore, Index: e.index}
	c.state.Update(e.index, e.term, func(tx state.Tx) { c.res.Token = rewind.RaiseEpoch(tx, before) })
	c.res.Status, c.res.Index = lockcluster.StatusApplied, e.index
	after := c.state.View()
	before.Scan("", "", func(key string, _ []byte) bool {
		if _, stays := after.Get(key); !stays {
			e.writes = append(e.writes, write{key: key, deleted: true})
		}
		return true
	})
	after.Scan("", "", func(key string, value []byte) bool {
		if old, had := before.Get(key); !had || !bytes.Equal(old, value) {
			e.writes = append(e.writes, write{key: key, value: value})
		}
		return true
	})
	e.configures = slices.ContainsFunc(e.writes, func(w write) bool { return state.IsConfiguration(w.key) })
	m := state.GetMigration(after)
	e.migration = &m
	return e
}

// nextTerm returns the term of the next entry.
func (n *Node) nextTerm() uint64 {
	t := n.currentTerm().number
	if lost := n.lost.Load(); lost != nil {
		return max(t, lost.term) + 1 // an emptied store begins with the first term again
	}
	return t
}

// noteLost has the next entry granted tokens that nobody has had, whatever was lost.
func (n *Node) noteLost() {
	if n.lost.Load() == nil {
		n.lost.Store(&known{n.image.View(), n.currentTerm().number})
	}
}

// install changes the image as the store was changed.
func (n *Node) install(e *entry) {
	defer n.tellChanged()
	defer n.setTerm(e.term)
	n.image.Update(e.index, e.term, func(tx state.Tx) {
		for _, w := range e.writes {
			if w.deleted {
				tx.Delete(w.key)
			} else {
				tx.Put(w.key, w.value)
			}
		}
	})
	if slices.ContainsFunc(e.writes, func(w write) bool { return state.IsUser(w.key) }) {
		n.tellUsers()
	}
}

// report tells everybody what an entry has done who is to know it.
func (n *Node) report(e *entry, calls []*call) {
	if e.replaced {
		n.leases.Rescan()
		n.tickets.LookAgain()
	}
	n.leases.Changed(e.leases)
	n.tickets.Ended(e.ended)
	if e.migration != nil && n.cfg.Migration != nil {
		n.cfg.Migration(*e.migration)
	}
	if n.cfg.Granted == nil {
		return
	}
	for _, c := range calls {
		state.EachGrant(&c.res, n.cfg.Granted)
	}
	for i := range e.ended {
		for j := range e.ended[i].Result.Results {
			state.EachGrant(&e.ended[i].Result.Results[j], n.cfg.Granted)
		}
	}
}
