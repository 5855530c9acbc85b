package front

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// backlogMax bounds the writes that wait for an unreachable cluster.
const backlogMax = 10_000

var (
	errBacklogFull = errors.New("too many writes are waiting for the lock cluster: try again when it is reachable")
	errPending     = refused("ERR the lock cluster did not answer in time: the agent keeps retrying this write")
)

// backlog commits writes, in order for each key, for as long as it takes.
type backlog struct {
	ctx context.Context
	log *slog.Logger

	mu      sync.Mutex        // guards what follows
	last    map[string]*write // the newest uncommitted write of each key
	pending int
}

type write struct {
	done chan struct{}
	err  error // set before done is closed

	mu   sync.Mutex // guards what follows
	late bool       // Atlantis has been answered with errPending
	over bool
}

// run retries an idempotent write until it is committed or fenced, and waits for that until ctx ends. It then
// returns errPending, and from then on try is called with late set: at least once, unless the write fails for good.
func (b *backlog) run(ctx context.Context, key string, p Pull, try func(ctx context.Context, late bool) error) error {
	w := &write{done: make(chan struct{})}
	b.mu.Lock()
	if b.pending >= backlogMax {
		b.mu.Unlock()
		b.log.Error("dropped a write: the backlog is full", "key", key)
		return errBacklogFull
	}
	before := b.last[key]
	b.last[key] = w
	b.pending++
	b.mu.Unlock()

	finished := p.Writing()
	go func() {
		if before != nil {
			<-before.done
		}
		w.commit(b.ctx, try)
		if w.err != nil {
			b.log.Warn("abandoned a write", "key", key, "error", w.err)
		}
		finished()
		b.mu.Lock()
		if b.pending--; b.last[key] == w {
			delete(b.last, key)
		}
		b.mu.Unlock()
		close(w.done)
	}()
	select {
	case <-w.done:
	case <-ctx.Done():
		w.mu.Lock()
		w.late = !w.over
		w.mu.Unlock()
		if w.late {
			b.log.Warn("the cluster has not confirmed a write: retrying", "key", key)
			return errPending
		}
		<-w.done
	}
	return w.err
}

func (w *write) commit(ctx context.Context, try func(ctx context.Context, late bool) error) {
	for over := false; !over; {
		var late bool
		w.err = ledger.Retry(ctx, func() error {
			w.mu.Lock()
			late = w.late
			w.mu.Unlock()
			return try(ctx, late)
		})
		w.mu.Lock()
		w.over = w.err != nil || late == w.late
		over = w.over
		w.mu.Unlock()
	}
}

// await waits for the writes to a key, so that Atlantis never reads a state older than its own last write.
func (b *backlog) await(ctx context.Context, key string) error {
	b.mu.Lock()
	w := b.last[key]
	b.mu.Unlock()
	if w == nil {
		return nil
	}
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *backlog) size() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pending
}
