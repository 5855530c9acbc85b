package main

import (
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// What docs/operations says about waiting for locks works as it stands, on a new cluster.
func TestRunbookForWaiting(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	r := newNodeReader(t, func(string) string { return "127.0.0.1" })
	r.startNodes(t)
	blocks := readRunbook(t, "../../docs/operations/locks.md")
	for _, section := range []string{"Wait for a lock", "Force-release a lock", "Watch events", "Block locks for maintenance"} {
		r.follow(t, blocks, section)
	}
	r.follow(t, readRunbook(t, "../../docs/operations/locks-run.md"), "Run a command under a lock")
}
