package agent_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// startRelease starts an idle replica with another program as its agent. It needs [fleet.onEqualPaths].
func (f *fleet) startRelease(name, program string) *replica {
	f.t.Helper()
	wrap, idle, stopDelay := f.wrap, f.idle, f.stopDelay
	defer func() { f.wrap, f.idle, f.stopDelay = wrap, idle, stopDelay }()
	f.idle, f.stopDelay = true, nil
	f.wrap = func(name string) ([]string, string) {
		prefix, dataDir := wrap(name)
		return append(prefix, "sh", "-c", `shift && exec "$0" "$@"`, program), dataDir
	}
	return f.start(name)
}

// A rolling update of agents and nodes from release 58a78d1 keeps plans, locks, places in a queue and an unknown apply.
// In between, pull requests move both ways between the versions. LOCKCLUSTER_FULL selects Terraform.
func TestRollingUpdateFromRelease(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	release, server := testutil.Release{Commit: "58a78d1"}.Binary(t), filepath.Join(t.TempDir(), "lockcluster")
	install := func(program string) {
		if err := errors.Join(os.RemoveAll(server), os.Symlink(program, server)); err != nil {
			t.Fatal(err)
		}
	}
	install(release)
	f := fleetOn(t, e2e.Setup{Nodes: 3, Server: server}.Start(t), atlantistest.Options{
		Projects: []string{"held", "x", "y", "unknown", "later"}, StandIn: os.Getenv("LOCKCLUSTER_FULL") == "",
	}).onEqualPaths()
	f.agentFlags = append(f.agentFlags, "--grace=1m") // outlasts every election
	f.run("cluster", "feature", "enable", "priority-queuing")

	// The release writes every kind of record.
	a := f.startRelease("a", release)
	unknown := f.Open("unknown")
	f.expectTurn(unknown, "unknown")
	applying := f.Hold(atlantistest.Apply, "unknown")
	unknown.Comment("atlantis apply")
	applying.Wait()
	a.Kill()
	applying.Release()
	a = f.startRelease("a", release)
	unknown.Expect(textApplyUnknown)
	b := f.startRelease("b", release)
	holder := f.Open("held")
	f.expectTurn(holder, "held")
	partial := f.Open("x", "y")
	f.expectTurn(partial, "x", "y")
	partial.Comment("atlantis apply -d x").Expect("Apply complete!")
	var waiters []*atlantistest.Pull
	for i := range 2 {
		waiters = append(waiters, f.Open("held"))
		waiters[i].Expect(position(i + 1))
	}

	planned, plans := []*atlantistest.Pull{holder, partial}, len(f.Ran(atlantistest.Plan))
	expectIntact := func(owner string) {
		t.Helper()
		for _, pull := range planned {
			f.await(pull, owner, agent.StateReady)
		}
		for i, pull := range waiters {
			f.awaitPull(pull, func(got agent.Pull) bool {
				return got.State == agent.StateNeedsPlan && len(got.Waits) == 1 && got.Waits[0].Position == i+1
			})
		}
		f.await(unknown, owner, agent.StateApplyUnknown)
		unknown.Comment("atlantis apply").Expect("was refused", textApplyUnknown) // in the form of either version
		f.expectPlanCount(plans)
	}
	moveAll := func(to string) {
		t.Helper()
		for _, pull := range slices.Concat(planned, waiters, []*atlantistest.Pull{unknown}) {
			f.run("pulls", "move", nameOf(pull), "--to="+to, "--timeout="+patience.String())
		}
		expectIntact(to)
	}
	expectIntact("")

	// One agent is new. It adds a plan and a waiter, which the release must take over too.
	a.stop(t)
	a = f.start("a")
	f.run("replicas", "drain", "b", "--timeout="+patience.String())
	expectIntact("a")
	planning := f.Hold(atlantistest.Plan, "later")
	later := f.Open("later")
	planning.Wait()
	f.expectCommandFailure("upgrade all agents", "pulls", "interrupt", nameOf(later))
	planning.Release()
	f.expectTurn(later, "later")
	planned, plans = append(planned, later), plans+1
	waiters = append(waiters, f.Open("held"))
	waiters[2].Expect(position(3))
	f.run("replicas", "drain", "b", "--undo")
	moveAll("b")

	install(command(t))
	for _, node := range f.nodes.All {
		node.Stop(t)
		node.Start(t)
		f.nodes.WaitServing(t)
	}
	expectIntact("b")
	b.stop(t)
	f.start("b")
	expectIntact("a")
	a.expectLocks(t, "held#2", "later#6", "unknown#1", "x#3", "y#3")

	for _, pull := range planned {
		pull.Comment("atlantis apply").Expect("Apply complete!")
	}
	f.ExpectApplied(unknown.Change("unknown"), partial.Change("x"), holder.Change("held"), partial.Change("y"), later.Change("later"))
	f.expectPlanCount(plans)
	holder.Close()
	for _, pull := range waiters {
		f.expectHandoff(pull, "held")
		pull.Close()
	}
	f.run("pulls", "resume", nameOf(unknown))
	unknown.ExpectNotice(textReplanning)
	f.expectTurn(unknown, "unknown")
	f.expectCommandFailure("is running no command", "pulls", "interrupt", nameOf(unknown)) // no longer refused for a version
}
