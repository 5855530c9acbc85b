package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// startDisaster starts three nodes, with a lock in each of some projects, and the variables
// that the runbooks for disasters have set. Each node has an address of its own.
func startDisaster(t *testing.T, blocks []runbookBlock) *reader {
	t.Helper()
	net := func() string { return fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(255)) }
	old := net()
	r := newNodeReader(t, func(id string) string { return old + strings.TrimPrefix(id, "n") })
	r.vars["OLD_NET"], r.vars["NEW_NET"], r.vars["LEFT"] = old, net(), r.perNode["n1"]["LOCKCLUSTER_GRPC_ADDR"]
	for _, block := range blocks {
		if block.kind == "set" {
			for name := range r.vars {
				if !strings.Contains(block.script, name+"=") {
					t.Fatalf("the document does not tell its reader to set %s", name)
				}
			}
		}
	}
	r.startNodes(t)
	for pull := range 10 {
		r.acquire(t, pull+1, r.vars["LOCKCLUSTER_ENDPOINTS"])
	}
	return r
}

// acquire takes a lock for a pull request in a project of its own, and returns its token.
func (r *reader) acquire(t *testing.T, pull int, endpoints string) (token struct{ Epoch, Counter uint64 }) {
	t.Helper()
	testutil.WaitFor(t, startTimeout, func() error {
		a := lockclusterCommand(t, "locks", "acquire", fmt.Sprintf("org/app%d/./default", pull), "--pull", fmt.Sprint(pull), "-o", "json", "--endpoints", endpoints)
		var lock struct{ Token string }
		if a.code != 0 || json.Unmarshal([]byte(a.stdout), &lock) != nil {
			return fmt.Errorf("acquire: %s\n%s", a, r.logs(t))
		}
		_, err := fmt.Sscanf(lock.Token, "%d:%d", &token.Epoch, &token.Counter)
		return err
	})
	return token
}

// follow executes a section of the runbook.
func (r *reader) follow(t *testing.T, blocks []runbookBlock, section string) {
	t.Helper()
	ran := 0
	for _, b := range blocks {
		if b.section == section && b.kind == "runs" {
			r.execute(t, b)
			ran++
		}
	}
	if ran == 0 {
		t.Fatalf("the section %q has no commands", section)
	}
}

func wantLocks(t *testing.T, endpoints string, n int) {
	t.Helper()
	if a := lockclusterCommand(t, "locks", "list", "--endpoints", endpoints); strings.Count(a.stdout, "org/app") != n {
		t.Errorf("want %d locks: %s", n, a)
	}
}

// Three nodes that come back under new addresses serve again after the runbook, with all
// locks.
func TestRunbookForNewAddresses(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	blocks := readRunbook(t, disasters)
	r := startDisaster(t, blocks)
	before := r.acquire(t, 11, r.vars["LOCKCLUSTER_ENDPOINTS"])
	r.follow(t, blocks, "All nodes have new addresses")
	endpoints := strings.ReplaceAll(r.vars["LOCKCLUSTER_ENDPOINTS"], r.vars["OLD_NET"], r.vars["NEW_NET"])
	if after := r.acquire(t, 12, endpoints); after.Epoch != before.Epoch || after.Counter <= before.Counter {
		t.Errorf("token %v after %v", after, before)
	}
	wantLocks(t, endpoints, 12)
	testutil.WaitFor(t, startTimeout, func() error {
		a := lockclusterCommand(t, "cluster", "members", "--endpoints", endpoints)
		if a.code != 0 || strings.Contains(a.stdout, r.vars["OLD_NET"]) {
			return fmt.Errorf("the old addresses are still there: %s", a)
		}
		return nil
	})
}

// After the loss of two of three disks the runbook brings the service back, names what may be
// lost, and ends with three voters. Tokens go on rising.
func TestRunbookForLostDisks(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	blocks := readRunbook(t, disasters)
	r := startDisaster(t, blocks)
	before := r.acquire(t, 11, r.vars["LOCKCLUSTER_ENDPOINTS"])
	wantLocks(t, r.vars["LEFT"], 11) // n1 has them: the other two were enough to grant one
	if err := r.systemctl("stop", "lockcluster", "n1"); err != nil {
		t.Fatal(err)
	}
	lockclusterCommand(t, "cluster", "recover", "--data-dir", filepath.Join(r.dir, "n1", "data"), "--yes",
		"n1="+r.perNode["n1"]["LOCKCLUSTER_RAFT_ADDR"]).want(t, 1, "so nothing is lost: start this node as it is")
	for _, id := range []string{"n2", "n3"} {
		r.mu.Lock()
		err := errors.Join(r.nodes[id].Process.Kill(), ignore(r.nodes[id].Wait()), os.Rename(filepath.Join(r.dir, id, "data"), filepath.Join(r.dir, id+"-lost")))
		r.mu.Unlock()
		if err != nil {
			t.Fatal(err)
		}
	}
	r.follow(t, blocks, "Too few nodes left")
	after := r.acquire(t, 12, r.vars["LEFT"])
	if after.Epoch <= before.Epoch {
		t.Errorf("token %v after %v", after, before)
	}
	wantLocks(t, r.vars["LEFT"], 12)
	// A disk that turns up again does not make a second cluster.
	lockclusterCommand(t, "cluster", "recover", "--data-dir", filepath.Join(r.dir, "n2-lost"), "--yes",
		"n2=127.0.0.1:7000").want(t, 1, "goes on from the same data without this node")
	// Nor do two disks, which are a majority of the old cluster.
	lockclusterCommand(t, "cluster", "recover", "--data-dir", filepath.Join(r.dir, "n2-lost"),
		"n2=127.0.0.1:7000,n3=127.0.0.2:7000").want(t, 1, "goes on from the same data without this node")
	testutil.WaitFor(t, startTimeout, func() error {
		a := lockclusterCommand(t, "cluster", "members", "--endpoints", r.vars["LEFT"])
		if a.code != 0 || strings.Count(a.stdout, " voter ") != 3 || !strings.Contains(a.stdout, "n2b") {
			return fmt.Errorf("want three voters: %s", a)
		}
		return nil
	})
}

// ignore is for the end of a process that was killed.
func ignore(error) error { return nil }
