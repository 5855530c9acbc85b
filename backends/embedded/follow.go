package embedded

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state"
)

const (
	// pollWaiting is how late a request that waits here may learn that another process has
	// handed it its lock, pollIdle how old the image may be while nobody asks.
	pollWaiting = 50 * time.Millisecond
	pollIdle    = time.Second
)

// poll keeps the image current: for those who wait for tickets, and because the leases of a
// process that has died end here.
func (n *Node) poll() {
	tick := time.NewTicker(pollWaiting)
	defer tick.Stop()
	last := time.Now()
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		if n.tickets.Waited() || time.Since(last) >= pollIdle {
			_ = n.AwaitCurrent(n.ctx) // the next one tells, too
			// After a loss, users and settings are there only after an entry, and without users nobody else makes one.
			// Whether a Redis takes writes again shows only by one.
			if n.lost.Load() != nil || n.refuses.Load() || !n.isRegistered() {
				ctx, cancel := context.WithTimeout(n.ctx, pollIdle) // reads wait for it
				_, _ = n.Do(ctx, lockcluster.RequestID{}, n.registration)
				cancel()
			}
			last = time.Now()
		}
	}
}

// isRegistered reports whether the others know this process. One that came back after a loss may have forgotten it.
func (n *Node) isRegistered() (known bool) {
	n.image.Read(func(r state.Reader, _ uint64) { _, known = state.GetNode(r, n.cfg.NodeID) })
	return known
}

// noteAway notes why a shared store cannot be used, nil if it can.
func (n *Node) noteAway(err error) {
	before := n.away.Load()
	if err == nil {
		if before != nil {
			n.away.Store(nil)
			n.cfg.Logger.Info("the Redis can be used again")
		}
		return
	}
	err = fmt.Errorf("%w: the Redis that has the locks cannot be used: %w", lockcluster.ErrNoLeader, err)
	n.away.Store(&err)
	if before == nil {
		n.cfg.Logger.Warn("requests wait or fail", "err", err)
	}
}

// LostAt returns when this process last found that its Redis had lost acknowledged entries, zero if it never has.
func (n *Node) LostAt() time.Time {
	if at := n.lostAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// follow brings the image up to what others have stored.
func (n *Node) follow(ctx context.Context) error {
	e, err := n.shared.Pull(ctx)
	if err == nil && n.unloaded {
		err = errGap
	}
	if errors.Is(err, errGap) || errors.Is(err, errLost) {
		if errors.Is(err, errLost) {
			n.cfg.Logger.Warn("the Redis has lost locks that it had acknowledged; new fencing tokens are above all before")
			n.noteLost()
			now := time.Now()
			n.lostAt.Store(&now)
		}
		all, cancel := context.WithTimeout(n.ctx, loadTimeout) // the callers' time may not be enough for any number of records
		err = n.load(all)
		cancel()
		if n.unloaded = err != nil; err == nil {
			e = nil // the image has it
			n.leases.Rescan()
			n.tickets.LookAgain()
		}
	}
	if err != nil || !n.refuses.Load() {
		n.noteAway(err)
	}
	if err != nil {
		return *n.away.Load()
	}
	if e != nil {
		n.take(e)
	}
	return nil
}

// take changes the image as others have changed the store, and tells of it.
func (n *Node) take(e *entry) {
	slices.SortFunc(e.writes, func(a, b write) int { return strings.Compare(a.key, b.key) })
	var now, before records
	n.image.Read(func(r state.Reader, _ uint64) {
		for _, w := range e.writes {
			if old, had := r.Get(w.key); had {
				before = append(before, write{key: w.key, value: old})
			}
			if !w.deleted {
				now = append(now, w)
			}
		}
	})
	state.Leases(before, func(l state.Lease) bool {
		e.leases = append(e.leases, state.LeaseChange{Lease: l})
		return true
	})
	state.Leases(now, func(l state.Lease) bool {
		e.leases = append(e.leases, state.LeaseChange{Lease: l, Armed: true})
		return true
	})
	n.install(e)
	n.shared.Pulled(e)
	n.leases.Changed(e.leases)
	n.tickets.LookAgain()
	n.tellMigration()
	if n.cfg.Granted != nil {
		n.tellGrants(before, now)
	}
}

// tellGrants tells of the locks that have another token than before.
func (n *Node) tellGrants(before, now records) {
	for _, ns := range state.Namespaces(now) {
		state.Keys(now, ns, lockcluster.RecordLock, "", func(key string) bool {
			if old := state.GetLock(before, ns, key); old == nil || old.Token != state.GetLock(now, ns, key).Token {
				n.cfg.Granted(ns, lockcluster.RecordLock, key)
			}
			return true
		})
		state.Keys(now, ns, lockcluster.RecordCommand, "", func(name string) bool {
			if old := state.GetCommandLock(before, ns, name); old == nil || old.Token != state.GetCommandLock(now, ns, name).Token {
				n.cfg.Granted(ns, lockcluster.RecordCommand, name)
			}
			return true
		})
	}
}

// records are some records in the order of their keys.
type records []write

func (r records) from(key string) int {
	i, _ := slices.BinarySearchFunc(r, key, func(w write, key string) int { return strings.Compare(w.key, key) })
	return i
}

// Get implements [state.Reader].
func (r records) Get(key string) ([]byte, bool) {
	if i := r.from(key); i < len(r) && r[i].key == key {
		return r[i].value, true
	}
	return nil, false
}

// Scan implements [state.Reader].
func (r records) Scan(prefix, from string, yield func(key string, value []byte) bool) {
	for i := r.from(max(prefix, from)); i < len(r) && strings.HasPrefix(r[i].key, prefix); i++ {
		if !yield(r[i].key, r[i].value) {
			return
		}
	}
}
