package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/client"
	"github.com/lockcluster/lockcluster/rpc/internal/rpctest"
)

// A client takes, reads and frees locks through any node, and every answer
// carries its log index.
func TestClientRoundTrip(t *testing.T) {
	s := rpctest.New(t, 3)
	for _, endpoint := range s.Endpoints() {
		c := rpctest.Dial(t, client.Config{Endpoints: []string{endpoint}})
		ctx := t.Context()
		key := rpctest.Key(1)
		res, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: rpctest.Owner(4), User: "ann"})
		if err != nil || res.Status != lockcluster.StatusGranted || res.Index == 0 || res.Lock.Owner != rpctest.Owner(4) || res.Token.IsZero() {
			t.Fatalf("acquire: %+v, %v", res, err)
		}
		res, err = c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: rpctest.Owner(5)})
		if err != nil || res.Status != lockcluster.StatusHeld || res.Lock.Owner.Pull != 4 {
			t.Fatalf("acquire by another: %+v, %v", res, err)
		}
		lock, info, err := c.GetLock(ctx, "default", key.Text())
		if err != nil || lock == nil || lock.User != "ann" || info.Index != res.Index || lock.Key != key {
			t.Fatalf("get: %+v, %+v, %v", lock, info, err)
		}
		old, info, err := c.GetLock(ctx, "", key.OldText(), client.Stale())
		if err != nil || old == nil || old.Token != lock.Token || info.Age != 3*time.Second {
			t.Fatalf("stale get by the old form: %+v, %+v, %v", old, info, err)
		}
		res, err = c.Do(ctx, lockcluster.RequestID{}, lockcluster.Release{Namespace: "default", Text: key.Text(), Guard: lockcluster.Guard{Token: lock.Token}})
		if err != nil || res.Status != lockcluster.StatusReleased {
			t.Fatalf("release: %+v, %v", res, err)
		}
		if lock, _, err := c.GetLock(ctx, "default", key.Text()); err != nil || lock != nil {
			t.Fatalf("get of a free lock: %+v, %v", lock, err)
		}
	}
}

// A client moves to the new leader by itself, whether nodes forward or refuse,
// and also when it knew only one node.
func TestClientFollowsLeader(t *testing.T) {
	for _, forward := range []bool{true, false} {
		t.Run(fmt.Sprintf("forward=%v", forward), func(t *testing.T) {
			s := rpctest.New(t, 3)
			s.Forward = forward
			c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[:1]})
			for i := range 6 {
				s.SetLeader(i % 3)
				for j := range 2 {
					res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(10*i + j), Owner: rpctest.Owner(1)})
					if err != nil || res.Status != lockcluster.StatusGranted {
						t.Fatalf("leader %d: %+v, %v", i%3, res, err)
					}
				}
				if got, want := c.LeaderAddr(), s.Nodes[i%3].Server.GRPCAddr(); got != want {
					t.Fatalf("the client asks %s, the leader is %s", got, want)
				}
			}
		})
	}
}

// Nodes that do not know the leader do not keep a client from the one that leads.
func TestEveryEndpointIsAsked(t *testing.T) {
	s := rpctest.New(t, 4)
	s.Forward = false
	s.HideLeader()
	s.SetLeader(3)
	for _, n := range s.Nodes[:3] {
		n.Apart = true
	}
	for i := range 12 { // each begins at any of them
		c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 2 * time.Second})
		if st, err := c.Status(t.Context(), false); err != nil || st.Leader != "n4" {
			t.Fatalf("status by %s: leader %q, %v", st.NodeID, st.Leader, err)
		}
		c = rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 2 * time.Second})
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(i), Owner: rpctest.Owner(1)}); err != nil {
			t.Fatal(err)
		}
	}
}

// A request waits through an election, and is decided once.
func TestClientWaitsForLeader(t *testing.T) {
	s := rpctest.New(t, 3)
	s.SetLeader(-1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	elected := time.AfterFunc(300*time.Millisecond, func() { s.SetLeader(2) })
	defer elected.Stop()
	res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)})
	if err != nil || res.Status != lockcluster.StatusGranted {
		t.Fatalf("%+v, %v", res, err)
	}
	if n := s.Count(lockcluster.RequestID{ClientID: c.ID(), Sequence: 1}); n != 1 {
		t.Fatalf("the request reached the rules %d times", n)
	}
}

// Without a leader, or without any node, a call ends at its deadline with an
// error that says that nothing was proposed.
func TestClientNoLeader(t *testing.T) {
	s := rpctest.New(t, 2)
	s.SetLeader(-1)
	for name, endpoints := range map[string][]string{"no leader": s.Endpoints(), "no node": {testutil.FreeAddr(t)}} {
		t.Run(name, func(t *testing.T) {
			c := rpctest.Dial(t, client.Config{Endpoints: endpoints, Timeout: 3 * time.Second})
			_, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)})
			if !errors.Is(err, lockcluster.ErrNoLeader) || errors.Is(err, lockcluster.ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("got %v", err)
			}
			if _, _, err := c.GetLock(t.Context(), "default", "a/b/./default/"); !errors.Is(err, lockcluster.ErrNoLeader) {
				t.Fatalf("read: got %v", err)
			}
		})
	}
}

// Replies that are lost after the commit, with the connection, do not make a
// request take effect twice, nor be told another answer.
func TestReplyLostAfterCommit(t *testing.T) {
	s := rpctest.New(t, 3)
	rnd := testutil.Rand(t)
	var proxies []*rpctest.Proxy
	var endpoints []string
	for _, n := range s.Nodes {
		p := rpctest.NewProxy(t, n.Server.GRPCAddr())
		proxies, endpoints = append(proxies, p), append(endpoints, p.Addr())
	}
	// Nodes here do not say who leads, or the client would leave the proxies.
	s.HideLeader()
	c := rpctest.Dial(t, client.Config{Endpoints: endpoints, Timeout: 20 * time.Second})
	const requests = 300
	repeats := 0
	for i := range requests {
		for _, p := range proxies {
			if i%2 == 0 {
				p.LoseAfter(rnd.Int64N(3))
			}
		}
		key := rpctest.Key(i / 2)
		var req lockcluster.Request = lockcluster.Acquire{Key: key, Owner: rpctest.Owner(1)}
		want := lockcluster.StatusGranted
		if i%2 == 1 {
			req, want = lockcluster.Release{Namespace: "default", Text: key.Text()}, lockcluster.StatusReleased
		}
		res, err := c.Do(t.Context(), lockcluster.RequestID{}, req)
		if err != nil || res.Status != want {
			t.Fatalf("request %d: %v, %v; want %v", i, res.Status, err, want)
		}
		repeats += s.Count(lockcluster.RequestID{ClientID: c.ID(), Sequence: uint64(i + 1)}) - 1
	}
	t.Logf("%d requests, %d of them were sent again after they had been decided", requests, repeats)
	if repeats == 0 {
		t.Fatal("no reply was lost: the test shows nothing")
	}
}

// giveUpWhenBlocked sends req to a blocked system, and ends the call once it has arrived.
func giveUpWhenBlocked(t *testing.T, s *rpctest.System, c *client.Client, req lockcluster.Request) error {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	go func() {
		_, err := c.Do(ctx, lockcluster.RequestID{}, req)
		failed <- err
	}()
	testutil.WaitFor(t, 20*time.Second, func() bool { return s.Blocked.Load() > 0 })
	cancel()
	return <-failed
}

// A caller that gives up learns that the outcome is unknown, and finds out with
// the id from the error.
func TestOutcomeUnknown(t *testing.T) {
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	release := s.Block()
	req := lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)}
	err := giveUpWhenBlocked(t, s, c, req)
	var unknown *client.OutcomeUnknownError
	if !errors.As(err, &unknown) || !errors.Is(err, lockcluster.ErrOutcomeUnknown) || errors.Is(err, lockcluster.ErrNoLeader) {
		t.Fatalf("got %v", err)
	}
	if unknown.ID.ClientID != c.ID() || unknown.ID.Sequence != 1 {
		t.Fatalf("the error names %+v", unknown.ID)
	}
	release()
	for range 5 { // others must not make the cluster forget it
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(2), Owner: rpctest.Owner(1)}); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		res, err := c.Do(t.Context(), unknown.ID, req)
		if err != nil || res.Status != lockcluster.StatusGranted && res.Status != lockcluster.StatusForgotten {
			t.Fatalf("%+v, %v", res, err)
		}
		if res.Status == lockcluster.StatusForgotten {
			break // answered, and acknowledged since
		}
	}
}

// failingNode answers the first request with an unknown outcome, and all others with later.
type failingNode struct {
	rpc.Node
	later error
	tries atomic.Int64
}

func (n *failingNode) Do(context.Context, lockcluster.RequestID, lockcluster.Request) (lockcluster.Result, error) {
	if n.tries.Add(1) == 1 {
		return lockcluster.Result{}, lockcluster.ErrOutcomeUnknown
	}
	return lockcluster.Result{}, n.later
}

// After a try that may have been carried out, no error says that nothing was done, whatever
// later tries of the call, or later calls with its id, are told.
func TestLaterRefusalDoesNotDenyAnEarlierTry(t *testing.T) {
	for _, later := range []error{
		lockcluster.ErrNoLeader, &lockcluster.NotLeaderError{}, lockcluster.ErrOverloaded, lockcluster.ErrClosed,
		lockcluster.ErrInvalid, lockcluster.ErrDenied, lockcluster.ErrUnauthenticated, lockcluster.ErrNoSpace,
		lockcluster.ErrRefused, lockcluster.ErrUnimplemented, lockcluster.ErrNotReady, lockcluster.ErrFenced,
	} {
		t.Run(later.Error(), func(t *testing.T) {
			node := &failingNode{later: later}
			s := rpctest.New(t, 1, func(_ *rpc.Config, sys *rpc.System) { node.Node, sys.Node = sys.Node, node })
			c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
			req := lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)}
			var id lockcluster.RequestID
			for _, call := range []string{"first call", "call with its id"} {
				ctx, cancel := context.WithCancel(t.Context())
				before := node.tries.Load()
				failed := make(chan error, 1)
				go func() {
					_, err := c.Do(ctx, id, req)
					failed <- err
				}()
				testutil.WaitFor(t, 20*time.Second, func() bool { return len(failed) > 0 || node.tries.Load() > before+3 })
				cancel()
				err := <-failed
				var unknown *client.OutcomeUnknownError
				if !errors.As(err, &unknown) || !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
					t.Fatalf("%s: %v", call, err)
				}
				if errors.Is(err, later) || errors.Is(err, lockcluster.ErrNoLeader) || errors.As(err, new(*lockcluster.NotLeaderError)) {
					t.Errorf("%s: the error also says that nothing was done: %v", call, err)
				}
				id = unknown.ID
			}
		})
	}
}

// A second try that fails does not make the cluster forget what has become of a request.
func TestOutcomeStaysKnownToTheCluster(t *testing.T) {
	s := rpctest.New(t, 1)
	s.HideLeader()
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{p.Addr()}})
	req := lockcluster.Acquire{Key: rpctest.Key(0), Owner: rpctest.Owner(1)}
	others := func(n int) {
		for i := range n {
			if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1 + i), Owner: rpctest.Owner(1)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	others(1)
	p.Deaf.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	failed := make(chan error, 1)
	go func() {
		_, err := c.Do(ctx, lockcluster.RequestID{}, req)
		failed <- err
	}()
	testutil.WaitFor(t, 10*time.Second, func() bool { return s.Count(lockcluster.RequestID{ClientID: c.ID(), Sequence: 2}) > 0 })
	cancel()
	err := <-failed
	p.Deaf.Store(false)
	var unknown *client.OutcomeUnknownError
	if !errors.As(err, &unknown) {
		t.Fatalf("got %v", err)
	}
	s.SetLeader(-1)
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	for name, ctx := range map[string]context.Context{"no leader": short, "ended context": ctx} {
		if _, err := c.Do(ctx, unknown.ID, req); !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.SetLeader(0)
	others(100) // acknowledge what was answered
	if res, err := c.Do(t.Context(), unknown.ID, req); err != nil || res.Status != lockcluster.StatusGranted {
		t.Errorf("got %+v, %v", res, err)
	}
}

// A node that swallows its answers is left for another one within the time of
// a try, and the request still takes effect once.
func TestSilentNode(t *testing.T) {
	s := rpctest.New(t, 2)
	proxies := map[string]*rpctest.Proxy{}
	var endpoints []string
	for _, n := range s.Nodes {
		p := rpctest.NewProxy(t, n.Server.GRPCAddr())
		proxies[p.Addr()], endpoints = p, append(endpoints, p.Addr())
	}
	s.HideLeader()
	c := rpctest.Dial(t, client.Config{Endpoints: endpoints, TryTimeout: 200 * time.Millisecond})
	do := func(i int) lockcluster.Status {
		t.Helper()
		res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(i), Owner: rpctest.Owner(1)})
		if err != nil {
			t.Fatal(err)
		}
		return res.Status
	}
	do(0)
	proxies[c.LeaderAddr()].Deaf.Store(true)
	for i := range 3 {
		start := time.Now()
		if got := do(i + 1); got != lockcluster.StatusGranted {
			t.Fatalf("request %d: %v", i, got)
		}
		if took := time.Since(start); took > 10*time.Second {
			t.Fatalf("request %d took %v", i, took)
		}
	}
	if n := s.Count(lockcluster.RequestID{ClientID: c.ID(), Sequence: 2}); n != 2 {
		t.Fatalf("the first request after the silence reached the rules %d times, want 2: the test shows nothing", n)
	}
}

// A call ends when the client's timeout is over, also while a connection is made, which may take two seconds.
func TestTimeoutWhileConnecting(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	c := rpctest.Dial(t, client.Config{Endpoints: []string{silent.Addr().String()}, Timeout: 100 * time.Millisecond})
	start := time.Now()
	_, _, err = c.GetLock(t.Context(), "default", rpctest.Key(1).Text())
	if took := time.Since(start); !errors.Is(err, context.DeadlineExceeded) || took > time.Second {
		t.Errorf("after %v: %v", took, err)
	}
}

// A listing of 10,000 locks with values arrives whole, in order, of one state,
// without a credential.
func TestListLocks(t *testing.T) {
	s := rpctest.New(t, 1)
	const locks = 10_000
	value := []byte(`{"Pull":{"Num":1,"Body":"` + strings.Repeat("x", 600) + `","BaseRepo":{"CloneURL":"https://bot:CANARY@github.com/acme/app.git"}}}`)
	for i := range locks {
		s.Decide(lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(i), Owner: rpctest.Owner(1 + i%10), User: "ann", Value: value})
	}
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), WithValues: true, TryTimeout: 20 * time.Second})
	start := time.Now()
	got, info, err := c.CollectLocks(t.Context(), client.LockFilter{})
	if err != nil || len(got) != locks || info.Index != locks {
		t.Fatalf("%d locks at index %d, %v", len(got), info.Index, err)
	}
	t.Logf("%d locks with values in %v", locks, time.Since(start))
	for i := range got {
		if got[i].Key != rpctest.Key(i) || bytes.Contains(got[i].Value, []byte("CANARY")) || !bytes.Contains(got[i].Value, []byte("https://github.com/acme/app.git")) {
			t.Fatalf("lock %d: %+v %s", i, got[i].Key, got[i].Value)
		}
	}
	n := 0
	for lock, err := range c.ListLocks(t.Context(), client.LockFilter{Repo: "acme/app", Pull: 3, After: rpctest.Key(5_000).Text(), Limit: 7}) {
		if err != nil || lock.Owner.Pull != 3 || lock.Key.Text() <= rpctest.Key(5_000).Text() {
			t.Fatalf("%+v, %v", lock, err)
		}
		n++
	}
	if n != 7 {
		t.Fatalf("%d locks, want the limit of 7", n)
	}
	for lock, err := range c.ListLocks(t.Context(), client.LockFilter{Prefix: "acme/app/dir/0012"}) {
		if err != nil || !strings.HasPrefix(lock.Key.Text(), "acme/app/dir/0012") {
			t.Fatalf("%+v, %v", lock, err)
		}
		break // a listing may be left
	}
	if got, info, err := c.CollectLocks(t.Context(), client.LockFilter{Repo: "acme/ap"}, client.Stale()); err != nil || len(got) != 0 || info.Age != 3*time.Second {
		t.Fatalf("a repository that merely begins alike: %d locks, %+v, %v", len(got), info, err)
	}
}

// Many callers of one client each get their own answers, over a few connections.
func TestClientConcurrent(t *testing.T) {
	s := rpctest.New(t, 3)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	var wg sync.WaitGroup
	for caller := range 64 {
		wg.Go(func() {
			for i := range 20 {
				res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(100*caller + i), Owner: rpctest.Owner(caller + 1)})
				if err != nil || res.Status != lockcluster.StatusGranted || res.Lock.Owner.Pull != caller+1 {
					t.Errorf("caller %d: %+v, %v", caller, res, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// The cluster's own calls reach the leader from any endpoint; a refusal says
// why and is not tried again.
func TestClusterCalls(t *testing.T) {
	s := rpctest.New(t, 3)
	s.SetLeader(1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[2:], Timeout: 20 * time.Second})
	ctx := t.Context()
	st, err := c.Status(ctx, false)
	if err != nil || st.Leader != "n2" || st.NodeID != "n3" || len(st.Members) != 3 {
		t.Fatalf("%+v, %v", st, err)
	}
	want, _ := s.Nodes[2].Status(ctx, false)
	if fmt.Sprint(st) != fmt.Sprint(want) {
		t.Fatalf("status\n%+v\nwant\n%+v", st, want)
	}
	if index, err := c.AddMember(ctx, "n4", "host:1"); err != nil || index != 11 {
		t.Fatalf("%d, %v", index, err)
	}
	if _, err := c.AddMember(ctx, "n4", "host:1"); !errors.Is(err, lockcluster.ErrRefused) || !strings.Contains(err.Error(), "member already") {
		t.Fatalf("got %v", err)
	}
	if _, err := c.AddMember(ctx, "", "host:1"); !errors.Is(err, lockcluster.ErrInvalid) {
		t.Fatalf("got %v", err)
	}
	if index, err := c.RemoveMember(ctx, "n4"); err != nil || index != 12 {
		t.Fatalf("%d, %v", index, err)
	}
	if leader, err := c.TransferLeader(ctx, "n1"); err != nil || leader != "n1" {
		t.Fatalf("%s, %v", leader, err)
	}
}

// The leader's own view is had through an endpoint that was given, where the
// address by which the nodes know it leads nowhere.
func TestLeaderStatusBehindOtherAddresses(t *testing.T) {
	s := rpctest.New(t, 3)
	s.SetLeader(1)
	s.Advertised = testutil.FreeAddr(t)
	for range 10 { // it begins anywhere
		c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 20 * time.Second})
		if st, err := c.LeaderStatus(t.Context()); err != nil || st.NodeID != "n2" {
			t.Fatalf("seen by %s, %v", st.NodeID, err)
		}
	}
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[:1], Timeout: 20 * time.Second})
	if st, err := c.LeaderStatus(t.Context()); err != nil || st.NodeID != "n1" || st.Leader != "n2" {
		t.Fatalf("%s leads as seen by %s, %v", st.Leader, st.NodeID, err)
	}
}

// A node that was removed and still answers does not hide what the others know,
// whether one of them leads or not.
func TestLeaderStatusBesideARemovedNode(t *testing.T) {
	s := rpctest.New(t, 3)
	s.Nodes[2].Apart = true
	for _, leader := range []int{0, -1} {
		s.SetLeader(leader)
		for range 10 { // it begins anywhere
			c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[1:], Timeout: 20 * time.Second})
			st, err := c.LeaderStatus(t.Context())
			if want := "n2"; err != nil || leader < 0 && st.NodeID != want || leader == 0 && st.NodeID != "n1" {
				t.Fatalf("leader %d: seen by %s, %v", leader, st.NodeID, err)
			}
		}
	}
}

// An endpoint where another cluster answers is told; one where nobody does is not.
func TestOtherClusters(t *testing.T) {
	ours, other := rpctest.New(t, 2), rpctest.New(t, 1)
	other.ClusterID = "other"
	c := rpctest.Dial(t, client.Config{Endpoints: append(ours.Endpoints(), other.Endpoints()[0], testutil.FreeAddr(t))})
	if got := c.OtherClusters(t.Context(), ours.ClusterID); !slices.Equal(got, other.Endpoints()) {
		t.Errorf("endpoints of other clusters %v, want %v", got, other.Endpoints())
	}
}

// A backup of several chunks goes out whole and comes back through a node that
// does not lead.
func TestSnapshot(t *testing.T) {
	s := rpctest.New(t, 2)
	for i := range 5_000 {
		s.Decide(lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(i), Owner: rpctest.Owner(1)})
	}
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()[1:]})
	var backup, want bytes.Buffer
	if err := c.SnapshotSave(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	if err := s.Nodes[0].SnapshotSave(t.Context(), &want); err != nil || !bytes.Equal(backup.Bytes(), want.Bytes()) {
		t.Fatalf("backup of %d bytes, want %d; %v", backup.Len(), want.Len(), err)
	}
	info, err := c.SnapshotRestore(t.Context(), bytes.NewReader(backup.Bytes()))
	if err != nil || info.Index != uint64(backup.Len()) || info.Epoch != 2 {
		t.Fatalf("%+v, %v", info, err)
	}
	if _, err := c.SnapshotRestore(t.Context(), bytes.NewReader(nil)); !errors.Is(err, lockcluster.ErrInvalid) {
		t.Fatalf("got %v", err)
	}
}

// Bad input is refused before anything is sent, with an error that says what to do.
func TestClientBadInput(t *testing.T) {
	if _, err := client.New(client.Config{}); !errors.Is(err, lockcluster.ErrInvalid) {
		t.Fatalf("got %v", err)
	}
	if _, err := client.New(client.Config{Endpoints: []string{"localhost"}}); !errors.Is(err, lockcluster.ErrInvalid) {
		t.Fatalf("got %v", err)
	}
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints(), Timeout: 20 * time.Second})
	for name, req := range map[string]lockcluster.Request{
		"no key":          lockcluster.Acquire{Owner: rpctest.Owner(1)},
		"not for clients": lockcluster.BumpEpoch{},
		"not UTF-8":       lockcluster.PutDocument{Namespace: "default", Key: "\xff", Value: []byte("{}")},
		"other namespace": lockcluster.Txn{Namespace: "default", Requests: []lockcluster.Request{lockcluster.SetTTL{Namespace: "db1", Key: "k"}}},
	} {
		if _, err := c.Do(t.Context(), lockcluster.RequestID{}, req); !errors.Is(err, lockcluster.ErrInvalid) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	big := make([]byte, lockcluster.ValueSizeMax)
	for i := range 2 { // an import may be larger than a message
		_, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Import{Namespace: "default", Documents: []lockcluster.PutDocument{
			{Namespace: "default", Key: "a", Value: big}, {Namespace: "default", Key: "b", Value: big},
		}})
		if !errors.Is(err, lockcluster.ErrInvalid) {
			t.Errorf("try %d: got %v", i, err)
		}
	}
	if len(s.Decided) != 0 {
		t.Fatalf("%d requests reached the rules", len(s.Decided))
	}
}

// A closed client says so.
func TestClientClosed(t *testing.T) {
	s := rpctest.New(t, 1)
	c, err := client.New(client.Config{Endpoints: s.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := c.GetLock(t.Context(), "default", "a/b/./d/"); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)}); !errors.Is(err, lockcluster.ErrClosed) {
		t.Fatalf("got %v", err)
	}
}

// A client's call that the network delivers after the client has given up is not carried out: it would release a lock that
// the client has taken again since.
func TestLateCallOfClient(t *testing.T) {
	s := rpctest.New(t, 1)
	s.HideLeader()
	p := rpctest.NewProxy(t, s.Endpoints()[0])
	c := rpctest.Dial(t, client.Config{Endpoints: []string{p.Addr()}})
	key := lockcluster.Key{Namespace: "default", Repo: "acme/app", Path: ".", Workspace: "default"}
	acquire := func(ctx context.Context, id string) error {
		_, err := c.Do(ctx, lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: id}})
		return err
	}
	for range 2 {
		if err := acquire(t.Context(), "a"); err != nil {
			t.Fatal(err)
		}
	}

	p.Holding.Lock()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	err := acquire(ctx, "late")
	p.Holding.Unlock()
	var unknown *client.OutcomeUnknownError
	if !errors.As(err, &unknown) {
		t.Fatalf("a call that did not arrive: %v", err)
	}
	testutil.WaitFor(t, 10*time.Second, func() error { return acquire(t.Context(), "a") })
	if n := s.Count(unknown.ID); n != 0 {
		t.Errorf("the late call was carried out %d times", n)
	}
}

// With a context that has ended nothing is sent, and the caller is not told that it may have
// been.
func TestEndedContext(t *testing.T) {
	s := rpctest.New(t, 1)
	c := rpctest.Dial(t, client.Config{Endpoints: s.Endpoints()})
	if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: rpctest.Key(1), Owner: rpctest.Owner(1)}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	id := lockcluster.RequestID{ClientID: "ended", Sequence: 1}
	_, err := c.Do(ctx, id, lockcluster.Acquire{Key: rpctest.Key(2), Owner: rpctest.Owner(1)})
	if !errors.Is(err, context.Canceled) || errors.Is(err, lockcluster.ErrOutcomeUnknown) || s.Count(id) != 0 {
		t.Errorf("sent %d times: %v", s.Count(id), err)
	}
}
