package backends_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

func wantServes(t *testing.T, url string) {
	t.Helper()
	b := mustOpen(t, backends.Options{Backend: "redis", URL: url, Namespace: lockcluster.DefaultNamespace, Timeout: time.Minute})
	if err := b.Check(t.Context()); err != nil {
		t.Errorf("check: %v", err)
	}
	wantStatus(t, b, acquirePull(lockKey("a"), 1), lockcluster.StatusGranted)
	wantStatus(t, b, acquirePull(lockKey("a"), 2), lockcluster.StatusHeld)
	wantStatus(t, b, putDocument("ours", "1"), lockcluster.StatusStored)
	wantDocuments(t, b, "ours")
}

// Managed services disable administrative commands. Locks do not need them.
func TestRedisWithoutOptionalCommands(t *testing.T) {
	for _, command := range []string{"CLIENT", "INFO", "CONFIG", "SCRIPT", "CLUSTER", "HELLO"} {
		t.Run(command, func(t *testing.T) {
			wantServes(t, "redis://"+redistest.Start(t, "--rename-command", command, "").Addr)
		})
	}
}

// The documented ACL also covers a Redis Cluster and a database other than 0.
func TestRedisDocumentedACL(t *testing.T) {
	guide, err := os.ReadFile(filepath.Join(testutil.Root(), "docs", "migration", "redis.md"))
	if err != nil {
		t.Fatal(err)
	}
	var command []any
	for word := range strings.FieldsSeq(string(regexp.MustCompile(`(?m)^ACL SETUSER lockcluster .*$`).Find(guide))) {
		command = append(command, word)
	}
	addUser := func(t *testing.T, servers ...*redistest.Server) (login string) {
		t.Helper()
		for _, s := range servers {
			raw := s.Client()
			defer raw.Close()
			if err := raw.Do(t.Context(), command...).Err(); err != nil {
				t.Fatal(err)
			}
		}
		return "lockcluster:PASSWORD@" + servers[0].Addr
	}
	t.Run("database", func(t *testing.T) { wantServes(t, "redis://"+addUser(t, redistest.Start(t))+"/3") })
	t.Run("cluster", func(t *testing.T) { wantServes(t, "redis+cluster://"+addUser(t, redistest.StartCluster(t)...)) })
}

// A Redis Cluster that is attached as a single Redis fails with the URL to use, and lists no partial content.
func TestRedisClusterAttachedAsSingle(t *testing.T) {
	for _, node := range redistest.StartCluster(t) {
		b := mustOpen(t, backends.Options{Backend: "redis", URL: "redis://" + node.Addr})
		_, viewErr := b.View(t.Context())
		for _, err := range []error{viewErr, b.Raise(t.Context(), backends.Fence{Term: 1})} {
			if err == nil || !strings.Contains(err.Error(), "redis+cluster://") {
				t.Errorf("%s: %v", node.Addr, err)
			}
		}
	}
}
