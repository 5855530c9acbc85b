package agent_test

import (
	"fmt"
	"net/http"
	"os"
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

// BenchmarkMemory measures one agent that owns all pull requests, each of which Atlantis has planned. They change
// the same project, which takes no lock.
func BenchmarkMemory(b *testing.B) {
	const config = `version: 3
projects: [{dir: a, workflow: echo, repo_locks: {mode: disabled}}]
workflows: {echo: {plan: {steps: [run: echo Plan made]}}}
`
	for _, pulls := range []int{100, 1000} {
		b.Run(fmt.Sprintf("pulls=%d", pulls), func(b *testing.B) {
			cluster := startSecuredCluster(b)
			f := cluster.fleet(b, atlantistest.Options{Files: fakeforge.Files{"atlantis.yaml": config}})
			r := f.start("a", benchGrace)
			for b.Loop() {
				var planning []*atlantistest.Pull
				for range pulls {
					if planning = append(planning, f.Open("a")); len(planning) == 8 {
						planning[0].Reply()
						planning = planning[1:]
					}
				}
				testutil.WaitFor(b, patience, func() error {
					all, err := agent.NewAdmin(cluster.client, "").Pulls(b.Context())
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
