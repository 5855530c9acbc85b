package storage

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster/cluster/halt"
	"github.com/lockcluster/lockcluster/fsm/command"
)

// Op names an operation on a store in metrics and errors.
type Op string

const (
	OpAppend     Op = "log append"
	OpTruncate   Op = "log truncate"
	opLogRead    Op = "log read"
	opLogEnd     Op = "sync of the log's end"
	OpStable     Op = "stable store write"
	opStableRead Op = "stable store read"
	opSnapshot   Op = "snapshot write"
)

// guard runs every operation on a store. An error of a write stops the
// node: after a failed write or fsync neither the file nor the page cache can
// be trusted (Rebello et al., "Can Applications Recover from fsync Failures?",
// 2020). So does an operation that takes longer than stall: a leader with a
// hanging disk keeps its heartbeats and blocks the cluster
// (hashicorp/raft#503). The hang is never turned into an error, because the
// late write may still reach the disk.
type guard struct {
	halter  *halt.Halter
	stall   time.Duration
	observe func(Op, time.Duration) // may be nil
	// While the node opens, errors go to the caller: writes are armed before
	// raft starts, reads after that.
	writesArmed, readsArmed atomic.Bool

	newer atomic.Pointer[error] // set when data of a newer version was read
}

// write runs f, which changes a store.
func (g *guard) write(op Op, f func() error) error {
	if g.halter.Halted() {
		return g.stop(op, nil)
	}
	start := time.Now()
	stop := g.watch(op)
	err := safely(f)
	stop()
	if err != nil {
		advice := adviceFor(err, "check this machine's disk, then start the node again")
		if errors.Is(err, errDamaged) {
			advice = adviceDamaged
		}
		err = &halt.Error{Cause: halt.ErrStorage, Op: string(op), Err: err, Advice: advice}
		if g.writesArmed.Load() {
			return g.stop(op, err)
		}
		return err
	}
	if g.halter.Halted() { // it hung and came back: too late
		return g.stop(op, nil)
	}
	if g.observe != nil {
		g.observe(op, time.Since(start))
	}
	return nil
}

// stop halts the node, and holds the goroutine of a write until the node closes. Then the
// goroutine ends, except that of a snapshot: raft can do without a snapshot, and only
// that goroutine completes the future that the node waits for.
func (g *guard) stop(op Op, err error) error {
	if op != opSnapshot {
		g.halter.Stop(err)
	}
	g.halter.Hold(err)
	return g.halter.Cause()
}

// stallTicks is in how many steps the time of an operation is counted.
const stallTicks = 10

// watch stops the node when stop is not called in time. The time is counted in
// steps, not read from the clock: a process that slept takes one step late, and
// its disk does not hang. A step may begin while stop is called, and [time.Timer.Stop]
// does not end it then: so the end is marked, and each step checks the mark.
func (g *guard) watch(op Op) (stop func()) {
	var ended atomic.Bool
	ticks := 0
	var tick func()
	tick = func() {
		switch ticks++; {
		case ended.Load():
		case ticks < stallTicks:
			time.AfterFunc(g.stall/stallTicks, tick)
		default:
			g.halter.Fail(&halt.Error{
				Cause: halt.ErrStorage, Op: fmt.Sprintf("%s takes longer than %s", op, g.stall),
				Advice: "check this machine's disk, then start the node again",
			})
		}
	}
	first := time.AfterFunc(g.stall/stallTicks, tick)
	return func() {
		ended.Store(true)
		first.Stop()
	}
}

const adviceDamaged = "the data of this node is damaged: " + adviceReplace

// read runs f, which reads a store. A panic stops the node.
func (g *guard) read(op Op, f func() error) error {
	err := safely(f)
	if errors.Is(err, errDamaged) {
		return g.corrupt(op, err)
	}
	return err
}

// corrupt stops the node because of something it read.
func (g *guard) corrupt(op Op, err error) error {
	if cause := err; errors.Is(cause, command.ErrNewer) {
		g.newer.Store(&cause)
		err = TooOld(string(op), cause)
	} else {
		err = &halt.Error{Cause: halt.ErrStorage, Op: string(op), Err: cause, Advice: adviceDamaged}
	}
	if g.readsArmed.Load() {
		g.halter.Stop(err)
	}
	return err
}
