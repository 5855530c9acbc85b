package atlantistest_test

import (
	"path/filepath"
	"testing"

	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// Plans that Atlantis made with its own store stay appliable when the cluster takes that store
// over, until their locks are released from outside.
func TestPlansOfALegacyStore(t *testing.T) {
	testutil.Long(t)
	for _, store := range []string{"boltdb", "redis"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d := &direct{t: t, Rig: atlantistest.New(t, atlantistest.Options{RunSteps: true})}
			var own []string
			attach := []string{"--legacy-boltdb", filepath.Join(d.DataDir("atlantis"), "atlantis.db")}
			if store == "redis" {
				addr := redistest.Start(t).Addr
				own, attach = atlantistest.RedisFlags(addr), []string{"--legacy-redis", "redis://" + addr + "/0"}
			}
			before := d.StartAtlantis(own...)
			pull := d.Open("a", "b")
			pull.Expect("Ran Plan")
			before.Kill()

			d.nodes = e2e.Setup{Nodes: 3, Args: func(id string) []string {
				if store == "boltdb" && id != "n3" { // Atlantis's node reads the file through another node
					return nil
				}
				return attach
			}}.Start(t)
			testutil.WaitFor(t, patience, func() error {
				_, err := d.nodes.Run(t.Context(), "locks", "get", lockKey("a"))
				return err
			})
			d.StartAtlantis(atlantistest.RedisFlags(d.nodes.All[0].RESP)...)

			d.run("locks", "release", "--force", lockKey("a"))
			d.expectNoApply(pull, "a")
			pull.Comment("atlantis plan -d a").Expect("Ran Plan")
			d.run("locks", "release", lockKey("a"), "--pull=1")
			d.expectNoApply(pull, "a")
			pull.Comment("atlantis apply -d b").Expect("Apply complete!")
			d.ExpectApplied(pull.Change("b"))
		})
	}
}
