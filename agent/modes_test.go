package agent_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/redistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// awaitCommand repeats a command until it succeeds: a change of mode is refused until the stores agree.
func awaitCommand(t *testing.T, nodes *e2e.Nodes, args ...string) {
	t.Helper()
	testutil.WaitFor(t, patience, func() error {
		_, err := nodes.Run(t.Context(), args...)
		return err
	})
}

func awaitSwitch(t *testing.T, nodes *e2e.Nodes, system string) {
	t.Helper()
	awaitCommand(t, nodes, "cluster", "switch", system)
}

func followersOf(t testing.TB, nodes *e2e.Nodes) []*e2e.Node {
	t.Helper()
	leader := nodes.Leader(t)
	return slices.DeleteFunc(slices.Clone(nodes.All), func(n *e2e.Node) bool { return n == leader })
}

// In each mode a pull request is planned, applied and closed, and a plan from the mode before is applied.
func TestPlanAndApplyAcrossModes(t *testing.T) {
	testutil.Long(t)
	nodes := e2e.Start(t, 3, "--legacy-redis=redis://"+redistest.Start(t).Addr+"/0")
	f := fleetOn(t, nodes, atlantistest.Options{RunSteps: true})
	r := f.start("a", "--grace=1m")
	var applied []string
	apply := func(p *atlantistest.Pull, project string) {
		t.Helper()
		p.Comment("atlantis apply -d " + project).Expect("Apply complete!")
		applied = append(applied, p.Change(project))
		p.Close().Expect("Locks and plans deleted")
	}
	for _, change := range []func(){
		func() { awaitCommand(t, nodes, "cluster", "mode", "shadow") },
		func() { awaitCommand(t, nodes, "cluster", "mode", "gradual", "--percentage=50") },
		func() { awaitSwitch(t, nodes, "enhanced") },
		func() { provokeRollback(t, nodes) },
	} {
		before := f.Open("a")
		before.Expect("Plan made")
		change()
		after := f.Open("b")
		after.Expect("Plan made")
		apply(before, "a")
		apply(after, "b")
	}
	f.ExpectApplied(applied...)
	if locks, err := r.Locks(); err != nil || len(locks) > 0 {
		t.Errorf("locks left: %q, %v", locks, err)
	}
}

// provokeRollback makes requests fail, by freezing the followers, until the cluster has rolled back to the legacy system.
func provokeRollback(t *testing.T, nodes *e2e.Nodes) {
	t.Helper()
	c, err := client.New(client.Config{Endpoints: nodes.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const prefix = "enhanced-locking.migration."
	if _, err := c.SetSettings(t.Context(), map[string]string{
		prefix + "automatic-rollback": "true", prefix + "rollback-min-samples": "20", prefix + "rollback-check-interval": "200ms",
		prefix + "health-check-enabled": "false",
	}, "test"); err != nil {
		t.Fatal(err)
	}
	var provoked time.Time
	testutil.WaitFor(t, patience, func() bool {
		if status, err := nodes.Status(t.Context()); err != nil || status.Active == "legacy" || time.Since(provoked) < 3*time.Second {
			return status.Active == "legacy"
		}
		followers := followersOf(t, nodes)
		_, _, _ = c.GetDocument(t.Context(), lockcluster.DefaultNamespace, "absent") // connects to the leader
		for _, n := range followers {
			n.Signal(syscall.SIGSTOP)
			defer n.Signal(syscall.SIGCONT)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer time.AfterFunc(120*time.Millisecond, cancel).Stop() // before the leader's lease ends
		var requests sync.WaitGroup
		for i := range 40 {
			requests.Go(func() {
				_, _ = c.Do(ctx, lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: fmt.Sprint("late", i), Value: []byte("{}")})
			})
		}
		requests.Wait()
		provoked = time.Now()
		return false
	})
}

func TestSingleProcessWithBoltDB(t *testing.T) {
	testutil.Long(t)
	addr := testutil.FreeAddr(t)
	runInBackground(t, "", "server", "--node-id=n1", "--data-dir="+t.TempDir(), "--enhanced-locking-backend=boltdb",
		"--grpc-addr="+addr, "--http-addr="+testutil.FreeAddr(t), "--resp-addr="+testutil.FreeAddr(t))
	f := fleetOn(t, &e2e.Nodes{All: []*e2e.Node{{GRPC: addr}}}, atlantistest.Options{RunSteps: true})
	f.idle = true // these nodes cannot run the command line
	owner := f.start("a")
	p := f.Open("a")
	p.Expect("Plan made")
	f.SendTo(f.start("b").URL)
	owner.Kill()
	p.ExpectNotice(textReplanning)
	p.Expect("Plan made")
	p.Comment("atlantis apply -d a").Expect("Apply complete!")
	f.ExpectApplied(p.Change("a"))
}

// An outage of the cluster that is longer than the default grace period moves nothing, and loses no plan.
func TestLostQuorumPlansNothingAgain(t *testing.T) {
	testutil.Long(t)
	const outage = 15 * time.Second
	f := fleetOn(t, e2e.Start(t, 3), atlantistest.Options{RunSteps: true, Projects: []string{"a", "b", "c"}})
	f.agentFlags = append(f.agentFlags, "--grace="+agent.DefaultGrace.String())
	f.pair()
	pulls, owners := map[string]*atlantistest.Pull{}, map[string]string{}
	for _, project := range []string{"a", "b"} {
		pulls[project] = f.Open(project)
		pulls[project].Expect("Plan made")
		owners[project] = f.await(pulls[project], "", agent.StateReady).Owner
	}
	late, event, err := f.Repo.Open(map[string]string{"c/main.tf": "# late\n"})
	if err != nil {
		t.Fatal(err)
	}

	followers := followersOf(t, f.nodes)
	for _, n := range followers {
		n.Kill()
	}
	over := time.After(outage)
	var webhooks sync.WaitGroup
	for _, r := range []*replica{f.replica("a"), f.replica("b")} {
		webhooks.Go(func() {
			if d := f.Forge.Send(t.Context(), r.URL+"/events", event); d.Status != http.StatusServiceUnavailable {
				t.Errorf("%s answered a webhook with %d: %v", r.Name, d.Status, d.Err)
			}
		})
	}
	webhooks.Wait()
	testutil.WaitFor(t, patience, func() bool { return len(late.Comments()) > 0 })
	if notice := late.Comments()[0].Body; !strings.Contains(notice, textUnconfirmed) || !strings.Contains(notice, "may still run") {
		t.Errorf("the notice during the outage is %q", notice)
	}
	<-over
	for _, n := range followers {
		n.Start(t)
	}
	f.nodes.WaitServing(t)

	for project, p := range pulls {
		p.Comment("atlantis apply -d " + project).Expect("Apply complete!") // the next reply: no notice, no plan
		f.await(p, owners[project], agent.StateReady)
	}
}
