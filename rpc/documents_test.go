package rpc_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
)

var bookkeeping = lockcluster.AgentNamespace(lockcluster.DefaultNamespace)

func mustDo(t *testing.T, c *client.Client, req lockcluster.Request, want lockcluster.Status) lockcluster.Result {
	t.Helper()
	res, err := c.Do(t.Context(), lockcluster.RequestID{}, req)
	if err != nil || res.Status != want {
		t.Fatalf("%T: status %s, error %v; want %s", req, res.Status, err, want)
	}
	return res
}

// Exact values and the agents' bookkeeping are for clients of the namespace, never for viewers.
func TestExactValuesTakeRoleClient(t *testing.T) {
	s := newSecured(t)
	s.add(t, "scoped", "client", lockcluster.DefaultNamespace)
	dial := func(user string, exact bool) *client.Client {
		return rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), TLS: s.tls, Token: s.tokens[user], ExactValues: exact})
	}
	const value = `{"url":"https://bot:secret@example.com/"}`
	for _, ns := range []string{lockcluster.DefaultNamespace, bookkeeping} {
		mustDo(t, dial("scoped", false), lockcluster.PutDocument{Namespace: ns, Key: "k", Value: []byte(value)}, lockcluster.StatusStored)
		doc, _, err := dial("scoped", true).GetDocument(t.Context(), ns, "k")
		if err != nil || string(doc.Value) != value {
			t.Errorf("a client reads %v from %s, error %v", doc, ns, err)
		}
		for _, user := range []string{"viewer", "elsewhere"} {
			c := dial(user, true)
			_, _, get := c.GetDocument(t.Context(), ns, "k")
			_, _, lock := c.GetLock(t.Context(), ns, "a/b/./default/")
			_, _, command := c.GetCommandLock(t.Context(), ns, "apply")
			_, _, locks := c.CollectLocks(t.Context(), client.LockFilter{Namespace: ns})
			_, list := c.ListDocuments(t.Context(), ns, "")
			for i, err := range []error{get, lock, command, locks, list} {
				if !errors.Is(err, lockcluster.ErrDenied) {
					t.Errorf("read %d of %s by %s: %v, want a denial", i, ns, user, err)
				}
			}
		}
	}
	if _, _, err := dial("viewer", false).GetDocument(t.Context(), bookkeeping, "k"); !errors.Is(err, lockcluster.ErrDenied) {
		t.Errorf("a viewer reads the bookkeeping: %v", err)
	}
}

// A transaction in the agent namespace makes a lock conditional on the bookkeeping.
func TestTransactionFencesAnotherNamespace(t *testing.T) {
	c := rpctest.Dial(t, client.Config{Endpoints: rpctest.New(t, 1).Endpoints()})
	owner := lockcluster.PutDocument{Namespace: bookkeeping, Key: "owner", Value: []byte("a")}
	fenced := func(revision uint64) lockcluster.Txn {
		return lockcluster.Txn{
			Namespace:  bookkeeping,
			Conditions: []lockcluster.Condition{{Kind: lockcluster.RecordDocument, Key: owner.Key, Revision: revision}},
			Requests:   []lockcluster.Request{lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)}},
		}
	}
	old := mustDo(t, c, owner, lockcluster.StatusStored).Index
	current := mustDo(t, c, owner, lockcluster.StatusStored).Index
	mustDo(t, c, fenced(old), lockcluster.StatusConflict)
	mustDo(t, c, fenced(current), lockcluster.StatusApplied)
	if lock, _, err := c.GetLock(t.Context(), lockcluster.DefaultNamespace, rpctest.Key(1).Text()); lock == nil {
		t.Fatalf("the lock is not in the default namespace (error: %v)", err)
	}
}

// A watch delivers the listing, then new, changed and deleted documents of its prefix and no others.
func TestWatchDocuments(t *testing.T) {
	c := rpctest.Dial(t, client.Config{Endpoints: rpctest.New(t, 1).Endpoints()})
	put := func(key, value string) {
		mustDo(t, c, lockcluster.PutDocument{Namespace: bookkeeping, Key: key, Value: []byte(value)}, lockcluster.StatusStored)
	}
	large := string(make([]byte, 300<<10)) // a batch of several messages
	put("in/a", large)
	put("in/b", "1")

	var mu sync.Mutex
	var watching sync.WaitGroup
	seen := map[string]string{}
	ctx, stop := context.WithCancel(t.Context())
	defer watching.Wait()
	defer stop()
	watching.Go(func() {
		_ = c.WatchDocuments(ctx, bookkeeping, "in/", func(changes client.DocumentChanges) {
			mu.Lock()
			defer mu.Unlock()
			if changes.Reset {
				clear(seen)
			}
			for _, doc := range changes.Changed {
				seen[doc.Key] = string(doc.Value)
			}
			for _, key := range changes.Deleted {
				delete(seen, key)
			}
		})
	})
	expect := func(want map[string]string) {
		t.Helper()
		testutil.WaitFor(t, time.Minute, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return maps.Equal(seen, want)
		})
	}
	expect(map[string]string{"in/a": large, "in/b": "1"})
	put("out/c", "1")
	put("in/b", "2")
	put("in/c", "1")
	mustDo(t, c, lockcluster.DeleteDocument{Namespace: bookkeeping, Key: "in/a"}, lockcluster.StatusDeleted)
	expect(map[string]string{"in/b": "2", "in/c": "1"})
}
