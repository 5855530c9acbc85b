package front

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

func testBacklog(ctx context.Context) *backlog {
	return &New(ctx, Config{Log: slog.New(slog.DiscardHandler)}).backlog
}

// runBriefly waits for a write as long as a Redis command does.
func runBriefly(b *backlog, key string, try func(context.Context, bool) error) error {
	ctx, cancel := context.WithTimeout(b.ctx, answerTimeout)
	defer cancel()
	return b.run(ctx, key, unowned{}, try)
}

func TestBacklogCommitsInOrderAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := testBacklog(t.Context())
		var reachable atomic.Bool
		var committed []int
		for i := range 3 {
			if err := runBriefly(b, "key", func(context.Context, bool) error {
				if !reachable.Load() {
					return errors.New("unreachable")
				}
				committed = append(committed, i)
				return nil
			}); !errors.Is(err, errPending) {
				t.Fatalf("write %d: %v", i, err)
			}
		}
		brief, cancel := context.WithTimeout(t.Context(), answerTimeout)
		defer cancel()
		if b.await(brief, "other") != nil || b.await(brief, "key") == nil || b.size() != 3 {
			t.Errorf("a read must wait for the writes of its key alone; %d are pending", b.size())
		}
		reachable.Store(true)
		if err := b.await(t.Context(), "key"); err != nil || !slices.Equal(committed, []int{0, 1, 2}) || b.size() != 0 {
			t.Errorf("committed %v, %d pending (error: %v)", committed, b.size(), err)
		}
	})
}

func TestBacklogRepeatsAWriteThatBecameLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := testBacklog(t.Context())
		var tries []bool
		err := runBriefly(b, "key", func(_ context.Context, late bool) error {
			tries = append(tries, late)
			time.Sleep(answerTimeout + time.Second)
			return nil
		})
		if _ = b.await(t.Context(), "key"); !errors.Is(err, errPending) || !slices.Equal(tries, []bool{false, true}) {
			t.Errorf("got %v, and late was %v", err, tries)
		}
	})
}

func TestBacklogAbandonsAFencedWrite(t *testing.T) {
	b := testBacklog(t.Context())
	err := b.run(t.Context(), "key", unowned{}, func(context.Context, bool) error { return ledger.ErrFenced })
	if !errors.Is(err, ledger.ErrFenced) || b.size() != 0 {
		t.Errorf("got %v, %d pending", err, b.size())
	}
}

func TestBacklogIsBounded(t *testing.T) {
	b := testBacklog(t.Context())
	answered, cancel := context.WithCancel(t.Context())
	cancel()
	for i := range backlogMax + 1 {
		err := b.run(answered, "key", unowned{}, func(ctx context.Context, _ bool) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if errors.Is(err, errBacklogFull) != (i == backlogMax) {
			t.Fatalf("write %d: %v", i, err)
		}
	}
}
