package migration

import (
	"errors"
	"fmt"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/redistest"
)

// An import or follower that is given one node of a Redis Cluster as redis:// reads all shards, or fails.
func TestImportRedisClusterByOneNode(t *testing.T) {
	nodes := redistest.StartCluster(t)
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{nodes[0].Addr}})
	defer c.Close()
	const locks = 30
	for i := range locks {
		path := fmt.Sprintf("d%d", i)
		if err := c.Set(t.Context(), "pr/acme/app/"+path+"/default/", lockValue("acme/app", path, i+1, noon, ""), 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for _, node := range nodes {
		from := mustOrigin(t, "redis://"+node.Addr)
		r, err := Import(t.Context(), newCluster(), from, ImportOptions{})
		if err != nil {
			t.Fatal(err)
		}
		follow := FollowRedis(from.Redis)
		src, _, err := follow.Read(t.Context())
		if err := errors.Join(err, follow.Close()); err != nil {
			t.Fatal(err)
		}
		if r.Imported != locks || len(src.Records) != locks {
			t.Errorf("%s: imported %d and followed %d of %d locks", node.Addr, r.Imported, len(src.Records), locks)
		}
	}

	raw := nodes[0].Client()
	defer raw.Close()
	if err := raw.Do(t.Context(), "acl", "setuser", "reader", "on", ">secret", "~pr/*", "+@read").Err(); err != nil {
		t.Fatal(err)
	}
	if r, err := Import(t.Context(), newCluster(), mustOrigin(t, "redis://reader:secret@"+nodes[0].Addr), ImportOptions{}); !errors.Is(err, ErrRedis) {
		t.Errorf("a user that cannot find the other shards: %+v, %v", r, err)
	}
}

// Another program's keys in the form of a pull status key are neither quarantined nor a change of the source.
func TestImportRedisSkipsForeignKeys(t *testing.T) {
	server := redistest.Start(t)
	c := server.Client()
	defer c.Close()
	ctx := t.Context()
	if err := errors.Join(c.Set(ctx, "cache::user::1", "1", 0).Err(), c.HSet(ctx, "cache::user::2", "f", "v").Err()); err != nil {
		t.Fatal(err)
	}
	from := mustOrigin(t, "redis://"+server.Addr)
	first, err := Import(ctx, newCluster(), from, ImportOptions{})
	if err != nil || !first.Complete() || first.OtherKeys != 2 {
		t.Fatalf("%+v, %v", first, err)
	}
	if err := c.Incr(ctx, "cache::user::1").Err(); err != nil {
		t.Fatal(err)
	}
	if r, err := Import(ctx, newCluster(), from, ImportOptions{}); err != nil || r.SourceSHA256 != first.SourceSHA256 {
		t.Errorf("the source counts as changed: %+v, %v", r, err)
	}
	// Under a repository's name it is more likely a damaged pull status, which is reported.
	if err := c.Set(ctx, "github.com::acme/app::1", "{", 0).Err(); err != nil {
		t.Fatal(err)
	}
	if r, err := Import(ctx, newCluster(), from, ImportOptions{}); err != nil || len(r.Quarantined) != 1 {
		t.Errorf("%+v, %v", r, err)
	}
}
