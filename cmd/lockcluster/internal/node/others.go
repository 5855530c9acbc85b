package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/compat/resp"
)

const (
	// otherReadingsTimeout is how long a DEL waits for what other nodes know of it.
	otherReadingsTimeout = 1500 * time.Millisecond
	// hearPause is between two questions whether the other nodes are there, and how long
	// an answer may take.
	hearPause = 5 * time.Second
	// awayAfter is how long a node must not have answered to have carried out nothing that
	// a client would still repeat: it may have been lost just before it was asked again.
	awayAfter = resp.RepeatedWithin + 2*hearPause
)

// otherNodes asks the other nodes what Redis clients have read through them. To know
// since when one has been away it asks them now and then whether they are there: two
// followers have nothing else to say to each other.
type otherNodes struct {
	addresses func() []string
	status    func(ctx context.Context, addr string) error
	reading   func(ctx context.Context, addr, host, namespace, key string) (compat.Reading, error)
	since     time.Time // what was before is not known

	mu    sync.Mutex // guards heard
	heard map[string]time.Time
}

func (r *runner) newOtherNodes() *otherNodes {
	return &otherNodes{
		addresses: r.node.OtherAddresses, reading: r.peers.Reading, since: time.Now(), heard: map[string]time.Time{},
		status: func(ctx context.Context, addr string) error {
			if r.raft == nil { // another process on the same Redis
				_, err := r.peers.Reading(ctx, addr, "", lockcluster.DefaultNamespace, "")
				return err
			}
			_, err := r.peers.NodeStatus(ctx, addr)
			return err
		},
	}
}

// hear asks whether the other nodes are there until ctx ends.
func (o *otherNodes) hear(ctx context.Context) {
	tick := time.NewTicker(hearPause)
	defer tick.Stop()
	for {
		o.each(ctx, hearPause, o.status)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// each asks all other nodes at once, and notes who has answered. lost is true if one has
// not that may have been there lately.
func (o *otherNodes) each(ctx context.Context, timeout time.Duration, ask func(ctx context.Context, addr string) error) (lost bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var silent atomic.Bool
	var wg sync.WaitGroup
	for _, addr := range o.addresses() {
		wg.Go(func() {
			err := ask(ctx, addr)
			o.mu.Lock()
			defer o.mu.Unlock()
			if err == nil {
				o.heard[addr] = time.Now()
			} else if !o.awayLocked(addr) {
				silent.Store(true)
			}
		})
	}
	wg.Wait()
	return silent.Load()
}

// awayLocked reports whether a node has been away for so long that nothing it did matters.
func (o *otherNodes) awayLocked(addr string) bool {
	last, ok := o.heard[addr]
	if !ok {
		last = o.since
	}
	return time.Since(last) >= awayAfter
}

var errAway = errors.New("the node has been away for long")

// readings asks what clients at host have read; all is false if a node does not answer
// that may have carried out what a client repeats now.
func (o *otherNodes) readings(ctx context.Context, host, namespace, key string) (found []compat.Reading, all bool) {
	var mu sync.Mutex
	lost := o.each(ctx, otherReadingsTimeout, func(ctx context.Context, addr string) error {
		o.mu.Lock()
		away := o.awayLocked(addr)
		o.mu.Unlock()
		if away {
			return errAway // and nobody waits for it
		}
		one, err := o.reading(ctx, addr, host, namespace, key)
		mu.Lock()
		defer mu.Unlock()
		found = append(found, one)
		return err
	})
	return found, !lost
}
