package backends_test

import (
	"crypto/sha256"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/redistest"
)

const (
	statusKey   = "github.com::org/app::7"
	statusValue = `{"Projects":[],"Pull":{"Num":7}}`
)

func putDocument(key, value string) lockcluster.PutDocument {
	return lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: key, Value: []byte(value)}
}

func wantStatus(t *testing.T, b backends.Backend, req lockcluster.Request, want lockcluster.Status) lockcluster.Result {
	t.Helper()
	res, err := b.Do(t.Context(), backends.Fence{Term: 1, Epoch: 1}, time.Now(), req)
	if err != nil || res.Status != want {
		t.Errorf("%+v: %s %s, %v; want %s", req, res.Status, res.Text, err, want)
	}
	return res
}

func wantDocuments(t *testing.T, b backends.Backend, want ...string) {
	t.Helper()
	view, err := b.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	state.Keys(view, lockcluster.DefaultNamespace, lockcluster.RecordDocument, "", func(key string) bool {
		got = append(got, key)
		return true
	})
	if !slices.Equal(got, want) {
		t.Errorf("documents %q, want %q", got, want)
	}
}

// Other programs' keys are not listed, returned, overwritten or deleted, even
// if they have the form of a pull status key.
func TestRedisForeignKeys(t *testing.T) {
	t.Run("single", func(t *testing.T) {
		s := redistest.Start(t)
		foreignKeys(t, "redis://"+s.Addr, s.Client())
	})
	t.Run("cluster", func(t *testing.T) {
		addr := redistest.StartCluster(t)[0].Addr
		foreignKeys(t, "redis+cluster://"+addr, redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{addr}}))
	})
}

func foreignKeys(t *testing.T, url string, raw redis.UniversalClient) {
	t.Helper()
	defer raw.Close()
	ctx, ns := t.Context(), lockcluster.DefaultNamespace
	if err := errors.Join(
		raw.Set(ctx, "app:counter", "1", 0).Err(), raw.Set(ctx, "cache::a/b::42", "x", 0).Err(), raw.RPush(ctx, "queue", "x").Err(),
		raw.HSet(ctx, "cache::user::1", "f", "v").Err(), raw.Set(ctx, statusKey, statusValue, 0).Err(),
	); err != nil {
		t.Fatal(err)
	}
	o := backends.Options{Backend: "redis", URL: url}
	b := mustOpen(t, o)
	wantStatus(t, b, putDocument("ours", "1"), lockcluster.StatusStored)
	wantStatus(t, b, putDocument("replaced", "1"), lockcluster.StatusStored)
	if err := raw.Set(ctx, "replaced", "by another program", 0).Err(); err != nil {
		t.Fatal(err)
	}
	wantDocuments(t, b, statusKey, "ours")
	for _, key := range []string{"app:counter", "cache::a/b::42", "queue", "cache::user::1", "replaced"} {
		before := raw.Dump(ctx, key).Val()
		err := b.Read(ctx, func(r state.Reader) {
			if state.GetDocument(r, ns, key) != nil {
				t.Errorf("%s is returned", key)
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		if res := wantStatus(t, b, putDocument(key, "2"), lockcluster.StatusInvalid); !strings.Contains(res.Text, "another program") {
			t.Errorf("%s is refused with %q", key, res.Text)
		}
		wantStatus(t, b, lockcluster.DeleteDocument{Namespace: ns, Key: key}, lockcluster.StatusNotFound)
		wantStatus(t, b, lockcluster.Mirror{Namespace: ns, Epoch: 1, Deletes: []lockcluster.RecordRef{{Namespace: ns, Kind: lockcluster.RecordDocument, Key: key}}},
			lockcluster.StatusApplied)
		if before == "" || raw.Dump(ctx, key).Val() != before {
			t.Errorf("%s was changed", key)
		}
	}
	if bad, err := b.Unreadable(ctx); err != nil || len(bad) > 0 {
		t.Errorf("records that would block a switch: %+v, %v", bad, err)
	}
	wantDocuments(t, mustOpen(t, o), statusKey, "ours")
}

// Earlier releases stored a side record for every string in the Redis. That does not make
// a key ours, unless the enhanced system wrote it; the side record is removed.
func TestRedisSideRecordsOfEarlierReleases(t *testing.T) {
	s := redistest.Start(t)
	raw := s.Client()
	defer raw.Close()
	const adopted = 1<<52 + 1_790_000_000_000_000
	for key, d := range map[string]lockcluster.Document{
		"app:counter": {Value: []byte("1"), Revision: adopted},
		statusKey:     {Value: []byte(statusValue), Revision: adopted + 1},
		"mirrored":    {Value: []byte("1"), Revision: 17},
	} {
		sum := sha256.Sum256(d.Value)
		side := slices.Concat([]byte{1, 0}, sum[:], state.EncodeSide(d))
		if err := errors.Join(raw.Set(t.Context(), key, d.Value, 0).Err(), raw.HSet(t.Context(), "lockcluster:side", "d"+key, side).Err()); err != nil {
			t.Fatal(err)
		}
	}
	b := mustOpen(t, backends.Options{Backend: "redis", URL: "redis://" + s.Addr})
	wantStatus(t, b, putDocument("new", "1"), lockcluster.StatusStored)
	wantDocuments(t, b, statusKey, "mirrored", "new")
	if raw.Get(t.Context(), "app:counter").Val() != "1" || raw.HExists(t.Context(), "lockcluster:side", "dapp:counter").Val() {
		t.Error("want the foreign key unchanged and its side record removed")
	}
}
