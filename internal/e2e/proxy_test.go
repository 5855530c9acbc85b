package e2e

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The nodes tell each other about a DEL whose client has been silent since, as it is when a proxy
// has lost the answer. Another node then deletes the next lock only right after it was read,
// through whichever node.
func TestDelAfterSilentDelAtAnotherNode(t *testing.T) {
	testutil.Long(t)
	c, ctx := Setup{Nodes: 3}.Start(t), t.Context()
	dial := func(node int) *redis.Client {
		client := redis.NewClient(&redis.Options{Addr: c.All[node].RESP, PoolSize: 1})
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	key, first := lockRecord("acme/app", "d1", 1)
	_, second := lockRecord("acme/app", "d1", 2)
	silent, next, repeats := dial(0), dial(1), dial(2)
	for _, err := range []error{
		silent.Set(ctx, key, first, 0).Err(), silent.Get(ctx, key).Err(), silent.Del(ctx, key).Err(),
		next.Set(ctx, key, second, 0).Err(), next.Get(ctx, key).Err(),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(silent.Options().ReadTimeout) // until that client would repeat its DEL
	if n, err := repeats.Del(ctx, key).Result(); !redis.HasErrorPrefix(err, "UNKNOWN") {
		t.Fatalf("a DEL that may be repeated: %d, %v, want UNKNOWN", n, err)
	}
	testutil.WaitFor(t, 15*time.Second, func() error { // a busy machine may part the two
		if err := next.Get(ctx, key).Err(); err != nil {
			t.Fatal(err)
		}
		return repeats.Del(ctx, key).Err()
	})
}
