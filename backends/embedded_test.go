package backends_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/backends/backendtest"
	"github.com/lockcluster/lockcluster/backends/embedded"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// TestEmbeddedBoltDB: the embedded system in a file keeps to the same suites as the cluster, and
// whatever is claimed still holds after the file was opened again.
func TestEmbeddedBoltDB(t *testing.T) {
	reopening := func(t *testing.T) (first *embedded.Node, reopen func(testing.TB) *embedded.Node) {
		path := filepath.Join(t.TempDir(), "enhanced.db")
		var n *embedded.Node
		open := func(t testing.TB) *embedded.Node {
			t.Helper()
			var err error
			if n, err = embedded.OpenBoltDB(path, embedded.Config{NodeID: "n1"}); err != nil {
				t.Fatal(err)
			}
			return n
		}
		t.Cleanup(func() { _ = n.Close(t.Context()) })
		return open(t), func(t testing.TB) *embedded.Node {
			t.Helper()
			if err := n.Close(t.Context()); err != nil {
				t.Fatal(err)
			}
			return open(t)
		}
	}
	backendtest.Run(t, func(t *testing.T) backendtest.Harness {
		n, reopen := reopening(t)
		return backendtest.Harness{
			Backend: enhancedSystem{node: n}, Namespace: lockcluster.DefaultNamespace,
			Reopen: func(t testing.TB) backends.Backend { return enhancedSystem{node: reopen(t)} },
		}
	})
	backendtest.RunEnhanced(t, func(t *testing.T) backendtest.Enhanced {
		n, reopen := reopening(t)
		return backendtest.Enhanced{
			Node: n, Namespace: lockcluster.DefaultNamespace,
			Reopen: func(t testing.TB) backendtest.Node { return reopen(t) },
		}
	})
}

// TestEmbeddedRedis: the embedded system in a Redis keeps to the same suites, through two
// processes at once.
func TestEmbeddedRedis(t *testing.T) {
	testutil.Long(t)
	open := func(t testing.TB, url, id string) *embedded.Node {
		t.Helper()
		n, err := embedded.OpenRedis(url, 0, embedded.Config{NodeID: id})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close(context.Background()) })
		return n
	}
	master := redistest.Start(t)
	sentinel := redistest.StartSentinel(t, "mymaster", master)
	var cluster []string
	for _, s := range redistest.StartCluster(t) {
		cluster = append(cluster, s.Addr)
	}
	n := 0
	for name, url := range map[string]string{
		"Single": "redis://" + redistest.Start(t).Addr, "Sentinel": "redis+sentinel://" + sentinel.Addr + "/mymaster",
		"Cluster": "redis+cluster://" + strings.Join(cluster, ","),
	} {
		t.Run(name, func(t *testing.T) {
			backendtest.Run(t, func(t *testing.T) backendtest.Harness {
				n++
				return backendtest.Harness{
					Backend: enhancedSystem{node: open(t, url, "n1")}, Namespace: fmt.Sprintf("ns%d", n),
					Reopen: func(t testing.TB) backends.Backend { return enhancedSystem{node: open(t, url, "n2")} },
				}
			})
			backendtest.RunEnhanced(t, func(t *testing.T) backendtest.Enhanced {
				n++
				return backendtest.Enhanced{
					Node: open(t, url, "n1"), Other: open(t, url, "n2"), Namespace: fmt.Sprintf("ns%d", n),
					Reopen: func(t testing.TB) backendtest.Node { return open(t, url, "n3") },
				}
			})
		})
	}
}
