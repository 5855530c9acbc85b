package e2e

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// A watcher that goes on at another node again and again, while locks are taken and released, sees each event once
// and in order, or is told that old ones are gone. LOCKCLUSTER_EVENTS says how many events there are; it
// goes to another node about once in a thousand.
func TestWatcherGoesFromNodeToNode(t *testing.T) {
	testutil.Long(t)
	events, rnd := times(t, "LOCKCLUSTER_EVENTS", 20_000), testutil.Rand(t)
	c := Start(t, 3)
	c.SwitchOn(t, lockcluster.FeatureEvents)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	writer, err := client.New(client.Config{Endpoints: c.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	begin, err := writer.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: "begin"})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { writeEvents(ctx, t, writer, events) })
	after, last, seen, moves, gaps := begin.Index, 0, 0, 0, 0
	for last < events && !t.Failed() {
		node, err := client.New(client.Config{Endpoints: []string{c.All[rnd.IntN(len(c.All))].GRPC}})
		if err != nil {
			t.Fatal(err)
		}
		left := 1 + rnd.IntN(2000)
		for e, err := range node.Events(ctx, client.EventFilter{After: after, Namespace: lockcluster.DefaultNamespace}) {
			var compacted *lockcluster.CompactedError
			if errors.As(err, &compacted) {
				after, last, gaps = compacted.Index, 0, gaps+1
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if e.Index != after && left <= 0 {
				break // the rest of an entry belongs together
			}
			number, err := strconv.Atoi(e.User)
			if number *= 2; e.Type == lockcluster.EventAcquired {
				number--
			}
			if err != nil || last != 0 && number != last+1 {
				t.Fatalf("%s of %q at index %d after event %d", e.Type, e.User, e.Index, last)
			}
			after, last, seen, left = e.Index, number, seen+1, left-1
			if last == events {
				break
			}
		}
		_ = node.Close()
		moves++
	}
	cancel()
	wg.Wait()
	t.Logf("%d of %d events seen, in order and none twice; %d times at another node, %d times told that old ones are gone", seen, events, moves, gaps)
	if gaps == 0 && seen != events {
		t.Errorf("%d events are missing", events-seen)
	}
}

// writeEvents makes that many events, a hundred in each entry of the log.
func writeEvents(ctx context.Context, t *testing.T, c *client.Client, events int) {
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/app", Path: ".", Workspace: "default"}
	for made := 0; made < events && ctx.Err() == nil; {
		txn := lockcluster.Txn{Namespace: key.Namespace}
		for range 50 {
			made += 2
			txn.Requests = append(txn.Requests, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "o"}, User: fmt.Sprint(made / 2)},
				lockcluster.Release{Namespace: key.Namespace, Text: key.Text()})
		}
		if res, err := c.Do(ctx, lockcluster.RequestID{}, txn); ctx.Err() == nil && (err != nil || res.Status != lockcluster.StatusApplied) {
			t.Errorf("write events: %s, %v", res.Status, err)
			return
		}
	}
}
