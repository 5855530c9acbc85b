package agent_test

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster/agent"
	"github.com/lockcluster/lockcluster/internal/atlantistest"
	"github.com/lockcluster/lockcluster/internal/testutil"
	pb "github.com/lockcluster/lockcluster/rpc/lockcluster/v1"
)

// watchLag is shorter than the silence after which an agent distrusts its watch.
const watchLag = 600 * time.Millisecond

type laggingBody struct{ io.ReadCloser }

func (b laggingBody) Read(p []byte) (int, error) {
	defer time.Sleep(watchLag)
	return b.ReadCloser.Read(p)
}

// startLagging starts a replica that learns of other replicas late. Its writes and single reads are not delayed.
func (f *fleet) startLagging(name string) *replica {
	f.t.Helper()
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: f.nodes.GRPC()[0]})
	proxy.Transport, proxy.ErrorLog = &http.Transport{Protocols: &protocols}, log.New(io.Discard, "", 0)
	proxy.ModifyResponse = func(resp *http.Response) error {
		if resp.Request.URL.Path == pb.DocumentService_ListDocuments_FullMethodName {
			resp.Body = laggingBody{resp.Body}
		}
		return nil
	}
	server := httptest.NewUnstartedServer(proxy)
	server.Config.Protocols = &protocols
	server.Start()
	f.t.Cleanup(func() { _ = server.Config.Close() })

	defer func(flags []string) { f.agentFlags = flags }(f.agentFlags)
	f.agentFlags = []string{"--endpoints=" + server.Listener.Addr().String()}
	return f.start(name)
}

// A rolling update stops a replica as soon as its successor is ready, which it may not have seen yet.
func TestHandoverToAnUnseenReplicaKeepsPlans(t *testing.T) {
	testutil.Long(t)
	f := newFleet(t, atlantistest.Options{StandIn: true}).onEqualPaths()
	a := f.startLagging("a")
	pull := f.Open("a")
	pull.Expect("1 to add")
	f.await(pull, "a", agent.StateReady)

	f.idle = true // starting an apply would give it time to be seen
	f.SendTo(f.start("b").URL)
	a.stop(t)
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.expectPlanCount(1)
}

// An owner that returns without its disk fetches the copy from a replica that has not seen it yet.
func TestUnseenReplicaFetchesItsCopy(t *testing.T) {
	testutil.Long(t)
	f := newFleet(t, atlantistest.Options{StandIn: true}).onEqualPaths()
	a := f.start("a", "--grace=1m")
	pull := f.Open("a")
	pull.Expect("1 to add")
	f.startLagging("b")
	f.awaitCopy(pull)

	a.Kill()
	if err := os.RemoveAll(f.DataDir("a")); err != nil {
		t.Fatal(err)
	}
	f.start("a")
	pull.Comment("atlantis apply").Expect("Apply complete!")
	f.expectPlanCount(1)
}

// Dead replicas, even the holder of a copy, do not keep the plans from one that is running.
func TestHandoverTriesEveryReplica(t *testing.T) {
	testutil.Long(t)
	projects := numbered(6)
	f := newFleet(t, atlantistest.Options{Projects: projects, StandIn: true}).onEqualPaths()
	a := f.start("a")
	var pulls []*atlantistest.Pull
	for _, project := range projects {
		pulls = append(pulls, f.Open(project))
		pulls[len(pulls)-1].Expect("1 to add")
	}
	holder := f.start("b", "--grace=1m")
	for _, pull := range pulls {
		f.awaitCopy(pull)
	}
	holder.Kill() // both stay registered
	f.start("c", "--grace=1m").Kill()
	f.SendTo(f.start("d").URL)
	a.stop(t)
	for _, pull := range pulls {
		pull.Comment("atlantis apply").Expect("Apply complete!")
	}
	f.expectPlanCount(len(projects))
}
