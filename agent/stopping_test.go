package agent_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/fakeforge"
	"github.com/lockcluster/lockcluster/internal/testutil"
)

const balancerLag = 5 * time.Second

// lateBalancer reuses connections, never retries, and keeps using a replica for balancerLag after its /readyz has failed.
type lateBalancer struct {
	*httptest.Server
	addrs   [2]string
	failing [2]atomic.Pointer[time.Time] // since when; nil: ready
	turn    atomic.Int64
	late    atomic.Int64 // requests to a replica that was not ready
	closing atomic.Int64 // responses that ended their connection
}

func startLateBalancer(t *testing.T, addrs [2]string) *lateBalancer {
	t.Helper()
	b := &lateBalancer{addrs: addrs}
	b.Server = httptest.NewServer(&httputil.ReverseProxy{Transport: &http.Transport{}, Rewrite: b.route, ModifyResponse: func(resp *http.Response) error {
		if resp.Close {
			b.closing.Add(1)
		}
		return nil
	}})
	var probes sync.WaitGroup
	t.Cleanup(b.Close)
	t.Cleanup(probes.Wait)
	for i, addr := range addrs {
		probes.Go(func() {
			for ledger.Sleep(t.Context(), 250*time.Millisecond) {
				if status, _ := call(t, http.MethodGet, "http://"+addr+"/readyz", nil, ""); status == http.StatusOK {
					b.failing[i].Store(nil)
				} else {
					b.failing[i].CompareAndSwap(nil, new(time.Now()))
				}
			}
		})
	}
	return b
}

func (b *lateBalancer) route(r *httputil.ProxyRequest) {
	i := b.turn.Add(1) % 2
	if since := b.failing[i].Load(); since != nil && time.Since(*since) > balancerLag {
		i = 1 - i
	} else if since != nil {
		b.late.Add(1)
	}
	r.Out.URL.Scheme, r.Out.URL.Host = "http", b.addrs[i]
}

// With the default --stop-delay, every webhook during a rolling update is acknowledged and executed.
// The second replica is stopped as systemd does by default, with a signal to Atlantis too.
func TestRollingUpdateBehindALateBalancer(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle, f.stopDelay = true, nil // a running apply would keep the port open
	f.agentFlags = append(f.agentFlags, "--grace=1m")
	balancer := startLateBalancer(t, [2]string{f.start("a").addr, f.start("b").addr})
	pull := f.Open("a")
	pull.Expect("Plan made")

	ctx, stop := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	defer sender.Wait()
	defer stop()
	sent, acknowledged := 0, 0
	sender.Go(func() {
		for ; ledger.Sleep(ctx, 400*time.Millisecond); sent++ {
			if f.Forge.Send(t.Context(), balancer.URL+"/events", pull.Forge.Comment("atlantis unlock")).Err == nil {
				acknowledged++
			}
		}
	})
	for i, name := range []string{"a", "b"} {
		r := f.replica(name)
		if name == "b" {
			f.run("replicas", "drain", name, "--timeout="+patience.String()) // a stopping Atlantis declines commands
		}
		r.Signal(syscall.SIGTERM)
		if name == "b" {
			testutil.WaitFor(t, patience, func() bool { return strings.Contains(r.Output(), "stopping") })
			r.signalAtlantis(t, syscall.SIGTERM)
		}
		testutil.WaitFor(t, patience, r.Exited)
		if r.ExitCode() != 0 {
			t.Errorf("%s exited with status %d", name, r.ExitCode())
		}
		testutil.WaitFor(t, patience, func() bool { // the new version takes a while to install
			since := balancer.failing[i].Load()
			return since != nil && time.Since(*since) > balancerLag
		})
		f.start(name)
		testutil.WaitFor(t, patience, func() bool { return balancer.failing[i].Load() == nil })
	}
	stop()
	sender.Wait()
	executed := 0
	testutil.WaitFor(t, patience, func() error {
		executed = len(slices.DeleteFunc(pull.Forge.Comments(), func(c fakeforge.Comment) bool { return !strings.Contains(c.Body, "have been unlocked") }))
		if executed < acknowledged {
			return fmt.Errorf("%d of %d acknowledged webhooks were executed", executed, acknowledged)
		}
		return nil
	})
	t.Logf("%d webhooks sent, %d of them to a replica that was not ready; %d acknowledged, %d executed, %d lost",
		sent, balancer.late.Load(), acknowledged, executed, sent-acknowledged)
	if acknowledged != sent || balancer.late.Load() == 0 || balancer.closing.Load() == 0 {
		t.Errorf("want late webhooks, none lost, and responses that close their connection (got %d)", balancer.closing.Load())
	}
}

// Repeated signals, also to the agent's process group, let a running apply finish.
func TestRepeatedSignalsSpareAnApply(t *testing.T) {
	testutil.Long(t)
	t.Parallel()
	f := newFleet(t, atlantistest.Options{RunSteps: true})
	f.idle = true
	r := f.start("a", "--grace=1m")
	pull := f.Open("a")
	pull.Expect("Plan made")
	f.awaitPull(pull, atRest)
	hold := f.Hold(atlantistest.Apply, "a")
	pull.Comment("atlantis apply -d a")
	hold.Wait()
	r.Signal(syscall.SIGTERM)
	r.awaitUnready(t, "stopping")
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGPIPE, syscall.SIGUSR1} {
		if err := syscall.Kill(-r.PID, sig); err != nil {
			t.Fatal(err)
		}
		r.expect(t, http.MethodGet, "/healthz", nil, http.StatusOK, "ok")
	}
	r.expect(t, http.MethodGet, "/status", nil, http.StatusOK, `"shutting_down": true`)
	r.expect(t, http.MethodGet, "/readyz", nil, http.StatusServiceUnavailable, `"error":"the agent is stopping"`)
	hold.Release()
	pull.Expect("Apply complete!")
	testutil.WaitFor(t, patience, r.Exited)
	if r.ExitCode() != 0 {
		t.Errorf("exit status %d", r.ExitCode())
	}
}
