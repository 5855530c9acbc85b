package agent_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/e2e"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// benchGrace keeps a slow machine from turning a benchmark into a takeover.
const benchGrace = "--grace=1m"

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// dialAdmin returns an Admin for a cluster that is not secured. It is cheaper to poll than the command line.
func (f *fleet) dialAdmin() agent.Admin {
	f.t.Helper()
	c, err := client.New(client.Config{Endpoints: f.nodes.GRPC(), ExactValues: true})
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close() })
	return agent.NewAdmin(c, "")
}

// reportTimes reports the median and the maximum.
func reportTimes(b *testing.B, name string, times []time.Duration) {
	b.Helper()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(milliseconds(e2e.Percentile(times, 50)), name+"-p50-ms")
	b.ReportMetric(milliseconds(e2e.Percentile(times, 100)), name+"-max-ms")
}

// timeUntil returns how long a condition takes to become true. Unlike [testutil.WaitFor], it does not back off.
func timeUntil(b *testing.B, done func() bool) time.Duration {
	b.Helper()
	start := time.Now()
	for !done() {
		if time.Since(start) > patience {
			b.Fatalf("not true within %v", patience)
		}
		time.Sleep(5 * time.Millisecond)
	}
	return time.Since(start)
}

// busyPair starts three nodes and two busy replicas that run hooks and policy checks, and carry plans.
func busyPair(b *testing.B) *fleet {
	b.Helper()
	f := fleetOn(b, e2e.Start(b, 3), atlantistest.Options{Hooks: true, PolicyChecks: true}).onEqualPaths()
	f.agentFlags = append(f.agentFlags, benchGrace)
	return f.pair()
}

// awaitChecked returns at the last comment of a plan, when the command may still be running.
func awaitChecked(b *testing.B, p *atlantistest.Pull) {
	b.Helper()
	for _, text := range []string{"1 to add", "Ran Policy Check"} {
		if reply := p.Reply(); !strings.Contains(reply, text) {
			b.Fatalf("the reply on #%d lacks %q:\n%s", p.Number, text, reply)
		}
	}
}

// BenchmarkCopyAndMove measures the time from the last comment of a push's plan until its copy is confirmed, and,
// with a move ordered at that comment, until the pull request is ready on the other replica.
func BenchmarkCopyAndMove(b *testing.B) {
	f := busyPair(b)
	admin, pull := f.dialAdmin(), f.Open("a")
	awaitChecked(b, pull)
	ready := func(copies int) bool {
		pulls, _ := admin.Pulls(b.Context())
		pulls = inRepo(atlantistest.RepoName, pulls)
		return len(pulls) == 1 && pulls[0].State == agent.StateReady && pulls[0].PlanCopies >= copies
	}
	var copies, moves []time.Duration
	for b.Loop() {
		awaitChecked(b, pull.Push("a"))
		copies = append(copies, timeUntil(b, func() bool { return ready(1) }))

		awaitChecked(b, pull.Push("a"))
		start := time.Now()
		f.run("pulls", "move", nameOf(pull), "--timeout="+patience.String())
		timeUntil(b, func() bool { return ready(0) })
		moves = append(moves, time.Since(start))
	}
	f.expectPlanCount(1 + 2*b.N)
	reportTimes(b, "copy", copies)
	reportTimes(b, "move", moves)
	b.Log(loadAverage())
}

// BenchmarkQueueHandoff measures the time from closing the holder until the next "terraform plan" starts.
func BenchmarkQueueHandoff(b *testing.B) {
	f := busyPair(b)
	f.run("cluster", "feature", "enable", "priority-queuing")
	holder := f.Open("a")
	awaitChecked(b, holder)
	var times []time.Duration
	for b.Loop() {
		next := f.Open("a")
		next.Expect(position(1))
		hold, start := f.Hold(atlantistest.Plan, "a"), time.Now()
		holder.Close()
		timeUntil(b, hold.Reached)
		times = append(times, time.Since(start))
		hold.Release()
		next.ExpectNotice(textTurn)
		awaitChecked(b, next)
		holder = next
	}
	reportTimes(b, "handoff", times)
	b.Log(loadAverage())
}

// BenchmarkReply measures the time from "atlantis plan" until the plan's comment. A busy replica, whose webhooks arrive
// at its peer, takes turns with an idle Atlantis alone on BoltDB.
func BenchmarkReply(b *testing.B) {
	f := busyPair(b)
	managed := f.Open("a")
	awaitChecked(b, managed)
	_, peer := f.sides(managed)
	atlantis, unmanaged := f.StartAtlantis(), f.Open("b")
	awaitChecked(b, unmanaged)
	plan := func(url string, p *atlantistest.Pull) time.Duration {
		f.WaitIdle()
		f.awaitCopy(managed)
		f.SendTo(url)
		comments, start := len(p.Forge.Comments()), time.Now()
		p.Comment("atlantis plan")
		timeUntil(b, func() bool { return len(p.Forge.Comments()) > comments+1 })
		took := time.Since(start)
		awaitChecked(b, p)
		return took
	}
	var withAgent, alone []time.Duration
	for b.Loop() {
		withAgent, alone = append(withAgent, plan(peer.URL, managed)), append(alone, plan(atlantis.URL, unmanaged))
	}
	reportTimes(b, "agent", withAgent)
	reportTimes(b, "alone", alone)
	b.ReportMetric(milliseconds(e2e.Percentile(withAgent, 50)-e2e.Percentile(alone, 50)), "added-ms")
	b.Log(loadAverage())
}

// BenchmarkWebhooks sends commands at a fixed rate for 10 s to two replicas on a secured cluster, each over a new
// connection, while the replicas deliver them. Latency counts from the time at which a webhook was due.
func BenchmarkWebhooks(b *testing.B) {
	for _, rate := range []int{10, 100} {
		b.Run(fmt.Sprintf("rate=%d", rate), func(b *testing.B) {
			f := startSecuredCluster(b).fleet(b, atlantistest.Options{RunSteps: true})
			replicas := []*replica{f.start("a", benchGrace), f.start("b", benchGrace)}
			var pulls []*fakeforge.Pull
			for i := range rate / 2 {
				pull, _, err := f.Repo.Open(fakeforge.Files{"a/main.tf": fmt.Sprintf("# %d\n", i)})
				if err != nil {
					b.Fatal(err)
				}
				pulls = append(pulls, pull)
			}
			var latencies []time.Duration
			for b.Loop() {
				took, start := make([]time.Duration, 10*rate), time.Now()
				var senders sync.WaitGroup
				for i := range took {
					event, due := pulls[i%len(pulls)].Comment("atlantis unlock"), start.Add(time.Duration(i)*time.Second/time.Duration(rate))
					time.Sleep(time.Until(due))
					senders.Go(func() {
						if err := f.Forge.Send(b.Context(), replicas[i%2].URL+"/events", event).Err; err != nil {
							b.Error(err)
						}
						took[i] = time.Since(due)
					})
				}
				senders.Wait()
				latencies = append(latencies, took...)
			}
			b.ReportMetric(float64(len(latencies))/b.Elapsed().Seconds(), "webhooks/s")
			b.ReportMetric(milliseconds(e2e.Percentile(latencies, 50)), "p50-ms")
			b.ReportMetric(milliseconds(e2e.Percentile(latencies, 99)), "p99-ms")
			b.Log(loadAverage())
		})
	}
}

// BenchmarkMemory measures the agent of a busy replica that owns all pull requests, each of which Atlantis has planned.
// They change the same project, which takes no lock.
func BenchmarkMemory(b *testing.B) {
	const config = `version: 3
projects: [{dir: a, workflow: echo, repo_locks: {mode: disabled}}]
workflows: {echo: {plan: {steps: [run: echo Plan made]}}}
`
	for _, pulls := range []int{100, 1000} {
		b.Run(fmt.Sprintf("pulls=%d", pulls), func(b *testing.B) {
			cluster := startSecuredCluster(b)
			f := cluster.fleet(b, atlantistest.Options{})
			r, repos := f.start("a", benchGrace), 0
			for b.Loop() {
				var planning []*atlantistest.Pull
				for i := range pulls {
					if i%50 == 0 { // a clone takes longer with every branch
						repos++
						var err error
						if f.Repo, err = f.Forge.CreateRepo(fmt.Sprint("acme/infra", repos), fakeforge.Files{"atlantis.yaml": config}); err != nil {
							b.Fatal(err)
						}
					}
					if planning = append(planning, f.Open("a")); len(planning) == 8 {
						if reply := planning[0].Reply(); !strings.Contains(reply, "Plan made") {
							b.Fatal(reply)
						}
						planning = planning[1:]
					}
				}
				testutil.WaitFor(b, patience, func() error {
					all, err := agent.NewAdmin(cluster.client, "").Pulls(b.Context())
					all = slices.DeleteFunc(all, func(p agent.Pull) bool { return p.Repo == busyRepo })
					for _, p := range all {
						if p.State == agent.StateBusy {
							return fmt.Errorf("not finished: %+v", p)
						}
					}
					if err == nil && len(all) < pulls {
						err = fmt.Errorf("the agent knows only %d pull requests", len(all))
					}
					return err
				})
			}
			status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.PID))
			if err != nil {
				b.Skip(err)
			}
			for field, unit := range map[string]string{"VmRSS:": "resident-MiB", "VmHWM:": "peak-MiB", "RssAnon:": "anonymous-MiB"} {
				var kiB float64
				_, rest, _ := strings.Cut(string(status), field)
				if _, err := fmt.Sscan(rest, &kiB); err == nil {
					b.ReportMetric(kiB/1024, unit)
				}
			}
			b.Log(loadAverage())
		})
	}
}

// BenchmarkManyLocks times the lock page, and closing a pull request until Atlantis's comment, while other pull
// requests of the repository hold locks. Atlantis under an agent takes turns with one on a follower's Redis port.
func BenchmarkManyLocks(b *testing.B) {
	for _, locks := range []int{150, 1500} {
		b.Run(fmt.Sprintf("locks=%d", locks), func(b *testing.B) {
			f := fleetOn(b, e2e.Start(b, 3), atlantistest.Options{RunSteps: true})
			lastDir := takeLocks(b, f.nodes, locks)
			urls := map[string]string{
				"agent":    f.start("a", benchGrace).URL,
				"follower": f.StartAtlantis(atlantistest.RedisFlags(followersOf(b, f.nodes)[0].RESP)...).URL,
			}
			took := map[string][]time.Duration{}
			for b.Loop() {
				for name, url := range urls {
					start := time.Now()
					if status, page := call(b, http.MethodGet, url+"/", nil, ""); status != http.StatusOK || !strings.Contains(page, lastDir) {
						b.Fatalf("the lock page of %s: %d %.200s", name, status, page)
					}
					took["page-"+name] = append(took["page-"+name], time.Since(start))

					f.SendTo(url)
					p := f.Open("a")
					p.Expect("Plan made")
					start = time.Now()
					if reply := p.Close().Reply(); !strings.Contains(reply, "Locks and plans deleted") {
						b.Fatal(reply)
					}
					took["close-"+name] = append(took["close-"+name], time.Since(start))
				}
			}
			for name, times := range took {
				b.ReportMetric(milliseconds(e2e.Percentile(times, 50)), name+"-ms")
			}
			b.Log(loadAverage())
		})
	}
}

// takeLocks takes locks in the rig's repository, each for a pull request of its own, and returns the last one's directory.
func takeLocks(b *testing.B, nodes *e2e.Nodes, count int) (dir string) {
	b.Helper()
	c, err := client.New(client.Config{Endpoints: nodes.GRPC(), Timeout: patience})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	var requests sync.WaitGroup
	defer requests.Wait()
	for i := range count {
		dir = fmt.Sprint("held", i)
		_, value := atlantisLock(atlantistest.RepoName, dir, 100_000+i)
		req, err := compat.AcquireFromValue(lockcluster.DefaultNamespace, []byte(value))
		if err != nil {
			b.Fatal(err)
		}
		requests.Go(func() {
			if res, err := c.Do(b.Context(), lockcluster.RequestID{}, req); err != nil || !res.Status.Done() {
				b.Errorf("take a lock: %s, %v", res.Status, err)
			}
		})
	}
	return dir
}
