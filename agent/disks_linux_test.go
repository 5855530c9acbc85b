package agent_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

// fill leaves no byte on a volume, until free is called.
func fill(t *testing.T, volume string) (free func()) {
	t.Helper()
	filler := filepath.Join(volume, "filler")
	testutil.Fill(t, filler)
	return func() {
		if err := os.Remove(filler); err != nil {
			t.Fatal(err)
		}
	}
}

// planAndApply opens a pull request for a project, and applies it.
func (f *fleet) planAndApply(project string) *atlantistest.Pull {
	f.t.Helper()
	p := f.Open(project)
	p.Expect("Ran Plan", "atlantis apply")
	f.await(p, "", agent.StateReady)
	p.Comment("atlantis apply").Expect("Apply complete")
	return p
}

func (f *fleet) awaitResponse(url, text string) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		if status, body := call(f.t, http.MethodGet, url, nil, ""); !strings.Contains(body, text) {
			return fmt.Errorf("%s lacks %q: %d %s", url, text, status, body)
		}
		return nil
	})
}

func (f *fleet) awaitReplicaState(name, state string) {
	f.t.Helper()
	testutil.WaitFor(f.t, patience, func() error {
		var replicas []agent.Replica
		err := json.Unmarshal([]byte(f.run("replicas", "list", "-o", "json")), &replicas)
		if !slices.ContainsFunc(replicas, func(r agent.Replica) bool { return r.Name == name && r.State == state }) {
			return fmt.Errorf("%s is not %s: %+v (error: %w)", name, state, replicas, err)
		}
		return nil
	})
}

// New pull requests plan and apply while the leader's disk is full, or a follower's. With both, webhooks are refused.
func TestFullDiskOfANode(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	const size = 160 << 20
	volumes := map[string]string{"n1": testutil.Volume(t, size), "n2": testutil.Volume(t, size), "n3": testutil.Volume(t, size)}
	nodes := e2e.Setup{Nodes: 3, Args: func(id string) []string { return []string{"--data-dir", filepath.Join(volumes[id], "data")} }}.Start(t)
	f := fleetOn(t, nodes, atlantistest.Options{StandIn: true, Hooks: true})
	r, leader := f.start("a"), nodes.Leader(t)
	follower := nodes.All[(slices.Index(nodes.All, leader)+1)%3]

	freeLeader := fill(t, volumes[leader.ID])
	f.awaitResponse("http://"+leader.HTTP+"/metrics", "lockcluster_disk_shortage 2")
	first := f.planAndApply("a")
	f.await(first, "a", agent.StateReady)

	fill(t, volumes[follower.ID])
	f.awaitResponse(r.URL+"/readyz", "disk space")
	refused := f.Forge.Send(t.Context(), r.URL+"/events", first.Forge.Comment("atlantis plan"))
	if text := fmt.Sprint(refused); refused.Err == nil || !strings.Contains(text, "no disk space") || !strings.Contains(text, follower.ID+" has") {
		t.Errorf("a webhook with two full nodes: %s", text)
	}

	freeLeader()
	f.awaitResponse(r.URL+"/readyz", `"ok"`)
	f.ExpectApplied(first.Change("a"), f.planAndApply("b").Change("b"))
}

// A full replica gets no pull request, and its own move with their plans. If all are full, unlock and close still work.
func TestFullDiskOfAReplica(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f, volumes := onSmallVolumes(t)
	reviewed := f.pair().Open("p0")
	reviewed.Expect("Ran Plan")
	f.awaitCopy(reviewed)
	full, other := f.sides(reviewed)
	f.SendTo(full.URL)

	free := fill(t, volumes[full.Name])
	f.awaitReplicaState(full.Name, "disk-full")
	f.awaitResponse(full.URL+"/metrics", "lockcluster_agent_disk_shortage 2")
	unlocked, closed := f.planAndApply("p1"), f.planAndApply("p2")
	f.await(reviewed, full.Name, agent.StateReady)
	reviewed.Comment("atlantis apply").Expect("Apply complete")
	f.await(reviewed, other.Name, agent.StateReady)
	f.expectPlanCount(3)
	for _, args := range [][]string{{"pulls", "move", nameOf(reviewed), "--to=" + full.Name}, {"replicas", "drain", other.Name}} {
		if _, err := f.nodes.Run(t.Context(), args...); err == nil || !strings.Contains(err.Error(), "disk") {
			t.Errorf("%q: got %v, want a refusal that names the disk", args, err)
		}
	}

	fill(t, volumes[other.Name])
	f.awaitReplicaState(other.Name, "disk-full")
	unlocked.Comment("atlantis unlock").Expect("unlocked")
	closed.Close().Expect("Locks and plans deleted")
	full.stop(t)
	f.idle = true
	f.start(full.Name)

	free()
	f.awaitReplicaState(full.Name, "ready")
	last := f.planAndApply("p1")
	f.await(last, full.Name, agent.StateReady)
	f.ExpectApplied(unlocked.Change("p1"), closed.Change("p2"), reviewed.Change("p0"), last.Change("p1"))
}

// onSmallVolumes returns a fleet whose replicas a and b have 96 MiB each.
func onSmallVolumes(t *testing.T) (*fleet, map[string]string) {
	t.Helper()
	volumes := map[string]string{"a": testutil.Volume(t, 96<<20), "b": testutil.Volume(t, 96<<20)}
	f := newFleet(t, atlantistest.Options{StandIn: true, Hooks: true, Projects: numbered(3)}).onEqualPaths()
	for name, volume := range volumes {
		if err := errors.Join(os.MkdirAll(f.DataDir(""), 0o700), os.Symlink(volume, f.DataDir(name))); err != nil {
			t.Fatal(err)
		}
	}
	return f, volumes
}

func TestPlansMoveBetweenNearlyFullDisks(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f, volumes := onSmallVolumes(t)
	for _, volume := range volumes {
		noError(t, os.WriteFile(filepath.Join(volume, "filler"), make([]byte, 88<<20), 0o600))
	}
	p := f.pair().Open("p0")
	p.Expect("Ran Plan")
	owner, other := f.sides(p)
	f.awaitReplicaState(other.Name, "disk-low")
	owner.stop(t)
	f.await(p, other.Name, agent.StateReady)
	p.Comment("atlantis apply").Expect("Apply complete")
	f.expectPlanCount(1)
}
