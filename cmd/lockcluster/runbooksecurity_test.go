package main

import (
	"os"
	"strconv"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// What docs/security says about securing a running cluster and rotating tokens and its key works as it stands.
func TestRunbookForSecurity(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	r := newNodeReader(t, func(string) string { return "127.0.0.1" })
	r.vars["KEY_FILE"], r.vars["NODE_USER"] = "", strconv.Itoa(os.Getuid())
	r.startNodes(t)
	blocks := readPages(t, "../../docs/security")
	for _, page := range []string{"cluster-key.md", "rotation.md"} {
		r.follow(t, blocks, page)
	}
}
