package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/history"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// securedNodes are nodes with a cluster key, each with a file of its own.
type securedNodes struct {
	*Nodes
	dir  string
	keys []auth.Key
}

func (s *securedNodes) keyFile(id string) string { return filepath.Join(s.dir, id+".key") }

// writeKeys puts the present keys into a file, as platforms do it.
func (s *securedNodes) writeKeys(t *testing.T, id string) {
	t.Helper()
	var lines []string
	for _, k := range s.keys {
		lines = append(lines, k.Text())
	}
	path := s.keyFile(id)
	if err := os.WriteFile(path+".new", []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// prepareSecured makes a key, and the setup of nodes that have it.
func prepareSecured(t *testing.T, more ...string) (*securedNodes, Setup) {
	t.Helper()
	s := &securedNodes{dir: t.TempDir(), keys: []auth.Key{auth.NewKey()}}
	for _, id := range []string{"n1", "n2", "n3", "admin"} {
		s.writeKeys(t, id)
	}
	certificates, err := auth.Open(auth.Options{KeyFile: s.keyFile("admin")})
	if err != nil {
		t.Fatal(err)
	}
	return s, Setup{
		Nodes: 3, TLS: certificates.AdminConfig(), CLI: []string{"LOCKCLUSTER_CLUSTER_KEY_FILE=" + s.keyFile("admin")},
		Args: func(id string) []string { return append([]string{"--cluster-key-file", s.keyFile(id)}, more...) },
	}
}

// addUser returns the token of a new user.
func (c *Nodes) addUser(t *testing.T, args ...string) string {
	t.Helper()
	return c.token(t, append([]string{"user", "add"}, args...)...)
}

func (c *Nodes) token(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.Run(t.Context(), append(args, "-o", "json")...)
	if err != nil {
		t.Fatal(err)
	}
	var user struct{ Token string }
	if err := json.Unmarshal(out, &user); err != nil {
		t.Fatal(err)
	}
	return user.Token
}

// traffic is clients that take and release locks, and store documents, without a pause. No request may fail.
type traffic struct {
	t      *testing.T
	stop   context.CancelFunc
	wg     sync.WaitGroup
	done   atomic.Int64
	failed atomic.Int64

	clients []io.Closer
}

// startTraffic starts clients of both kinds; with no token they speak no TLS.
func startTraffic(t *testing.T, c *Nodes, cas []byte, token string) *traffic {
	t.Helper()
	f := &traffic{t: t}
	ctx, cancel := context.WithCancel(context.Background())
	f.stop = cancel
	cfg := client.Config{Endpoints: c.GRPC(), Token: token}
	options := redis.Options{Password: token}
	if token != "" {
		var err error
		if cfg.TLS, err = auth.ClientConfig(cas); err != nil {
			t.Fatal(err)
		}
		options.TLSConfig = cfg.TLS.Clone()
		options.TLSConfig.NextProtos = nil
	}
	ours, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	f.clients = append(f.clients, ours)
	run := func(name string, one func(i int) error) {
		f.wg.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				if err := one(i); err != nil {
					f.failed.Add(1)
					t.Errorf("%s: %v", name, err)
				}
				f.done.Add(1)
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	for i := range 4 {
		owner := lockcluster.Owner{ID: fmt.Sprintf("owner-%p-%d", f, i)}
		key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: fmt.Sprintf("acme/%d", i), Path: fmt.Sprintf("%p", f), Workspace: "default"}
		run("gRPC client", func(int) error {
			for _, req := range []lockcluster.Request{
				lockcluster.Acquire{Key: key, Owner: owner}, lockcluster.Release{Namespace: key.Namespace, Text: key.Text(), Guard: lockcluster.Guard{Owner: &owner}},
			} {
				if _, err := ours.Do(context.Background(), lockcluster.RequestID{}, req); err != nil {
					return err
				}
			}
			return nil
		})
	}
	for _, node := range c.All {
		options.Addr = node.RESP
		one := options
		r := redis.NewClient(&one)
		run("Redis client of "+node.ID, func(i int) error {
			return r.Set(context.Background(), fmt.Sprintf("%p-%s-%d", f, node.ID, i%10), "{}", 0).Err()
		})
		f.clients = append(f.clients, r)
	}
	t.Cleanup(f.end)
	return f
}

// end stops the clients, and says how much they have done.
func (f *traffic) end() {
	f.stop()
	f.wg.Wait()
	for _, c := range f.clients {
		_ = c.Close()
	}
}

// keysInUse is what "tls check" says.
type keysInUse struct {
	Keys  []string
	Nodes []struct {
		Shown    string
		Accepted []string
	}
}

// waitKeys waits until all nodes accept all keys of the administrator's file, and are known by the first.
func (s *securedNodes) waitKeys(t *testing.T) {
	t.Helper()
	testutil.WaitFor(t, time.Minute, func() error {
		out, err := s.Run(t.Context(), "tls", "check", "-o", "json")
		if err != nil {
			return err
		}
		var use keysInUse
		if err := json.Unmarshal(out, &use); err != nil {
			return err
		}
		for _, n := range use.Nodes {
			if n.Shown != use.Keys[0] || !slices.Equal(n.Accepted, use.Keys) {
				return fmt.Errorf("%+v", use)
			}
		}
		return nil
	})
}

// setKeys gives all nodes other keys, one node after the other, and waits until they use them.
func (s *securedNodes) setKeys(t *testing.T, keys ...auth.Key) {
	t.Helper()
	s.keys = keys
	for _, id := range []string{"n1", "n2", "n3", "admin"} {
		s.writeKeys(t, id)
	}
	s.waitKeys(t)
}

// The cluster key and a user's token are exchanged under load, and no request fails.
// LOCKCLUSTER_EXCHANGES says how often.
func TestExchangeOfSecretsUnderLoad(t *testing.T) {
	testutil.Long(t)
	s, setup := prepareSecured(t)
	s.Nodes = setup.Start(t)
	token := s.addUser(t, "load", "--role", "client")
	cas := func() []byte {
		out, err := s.Run(t.Context(), "tls", "ca", "--cluster-key-file", s.keyFile("admin"))
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	total := int64(0)
	for round := range times(t, "LOCKCLUSTER_EXCHANGES", 1) {
		old, next := s.keys[0], auth.NewKey()
		s.setKeys(t, old, next)
		token = s.token(t, "user", "rotate", "load") // clients get it with the new certificates
		load := startTraffic(t, s.Nodes, cas(), token)
		s.token(t, "user", "rotate", "load") // theirs stays good
		s.setKeys(t, next, old)
		// Calls over connections by the old key end by themselves.
		time.Sleep(5 * time.Second)
		s.setKeys(t, next)
		for begun := load.done.Load(); load.done.Load() < begun+200; {
			time.Sleep(10 * time.Millisecond)
		}
		load.end()
		total += load.done.Load()
		if n := load.failed.Load(); n > 0 {
			t.Fatalf("exchange %d: %d of %d requests failed", round+1, n, load.done.Load())
		}
	}
	t.Logf("%d requests, none failed", total)
}

// A cluster without a key learns to encrypt and to know its users, node by node, while clients work on.
func TestInsecureClusterBecomesSecure(t *testing.T) {
	testutil.Long(t)
	s, setup := prepareSecured(t)
	args, withKey := setup.Args, setup.CLI
	setup.Args, setup.CLI = nil, nil
	s.Nodes = setup.Start(t)
	restart := func(more ...string) {
		for _, node := range s.All {
			node.Signal(syscall.SIGTERM)
			testutil.WaitFor(t, time.Minute, func() error {
				if !node.ended() {
					return fmt.Errorf("%s still runs", node.ID)
				}
				return nil
			})
			node.args = slices.Concat(slices.DeleteFunc(slices.Clone(node.args), func(a string) bool {
				return a == "--insecure" || a == "--cluster-key-file" || a == s.keyFile(node.ID)
			}), args(node.ID), more)
			node.Start(t)
			s.WaitServing(t)
		}
	}
	ours, err := client.New(client.Config{Endpoints: s.GRPC()})
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/infra", Path: ".", Workspace: "default"}
	owner := lockcluster.Owner{ID: "before"}
	if _, err := ours.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: owner}); err != nil {
		t.Fatal(err)
	}
	working, failed := make(chan struct{}), make(chan error, 1)
	go func() { // a client that knows no TLS, until its own turn comes
		defer close(failed)
		for i := 0; ; i++ {
			select {
			case <-working:
				return
			case <-time.After(10 * time.Millisecond):
			}
			if _, err := ours.Do(context.Background(), lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: key.Namespace, Key: "k", Value: fmt.Append(nil, i)}); err != nil {
				failed <- err
				return
			}
		}
	}()
	restart("--insecure") // accepts both
	close(working)
	if err := <-failed; err != nil {
		t.Errorf("a client without TLS failed while the cluster learnt it: %v", err)
	}
	s.env = withKey
	token := s.addUser(t, "atlantis", "--role", "client")
	cas, err := s.Run(t.Context(), "tls", "ca")
	if err != nil {
		t.Fatal(err)
	}
	config, err := auth.ClientConfig(cas)
	if err != nil {
		t.Fatal(err)
	}
	secure, err := client.New(client.Config{Endpoints: s.GRPC(), TLS: config, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	defer secure.Close()
	look := func() {
		t.Helper()
		lock, _, err := secure.GetLock(t.Context(), key.Namespace, key.Text())
		if err != nil || lock == nil || lock.Owner != owner {
			t.Errorf("the lock of before: %+v, %v", lock, err)
		}
	}
	told := func(want bool) {
		t.Helper()
		out, err := s.Run(t.Context(), "cluster", "status")
		if err != nil || strings.Contains(string(out), "whoever reaches n1 or n2 or n3 may do everything") != want {
			t.Errorf("the status says that the nodes let in everybody: want %t: %s, %v", want, out, err)
		}
	}
	look()
	told(true)
	restart()
	look()
	told(false)
	if _, _, err := ours.GetLock(t.Context(), key.Namespace, key.Text()); err == nil {
		t.Error("whoever speaks no TLS still reads locks")
	}
}

// The audit log of each node has what clients were told, each request once and none that nobody has sent, though
// leaders are killed. LOCKCLUSTER_AUDITED says how many requests.
func TestAuditAgreesWithClients(t *testing.T) {
	testutil.Long(t)
	requests := times(t, "LOCKCLUSTER_AUDITED", 3000)
	seed := uint64(testutil.Seed(t))
	rnd := rand.New(rand.NewPCG(seed, 0))
	s, setup := prepareSecured(t)
	s.Nodes = setup.Start(t)
	load := StartLoad(t, s.Nodes, loadClients, seed)
	for load.Recorder.Len() < requests {
		pause(rnd)
		leader := s.Leader(t)
		leader.Kill()
		pause(rnd)
		leader.Start(t)
		s.WaitServing(t)
	}
	ops := load.Audit(t, s.Nodes)
	complete := 0
	for _, node := range s.All {
		records := map[lockcluster.RequestID][]lockcluster.AuditRecord{}
		c, err := s.dial(node.GRPC)
		if err != nil {
			t.Fatal(err)
		}
		missing := false
		for r, err := range c.Audit(t.Context(), client.AuditFilter{}) {
			if err != nil {
				t.Fatal(err)
			}
			missing = missing || r.Action == "gap"
			if strings.HasPrefix(r.Client, "load-") {
				id := lockcluster.RequestID{ClientID: r.Client, Sequence: r.Sequence}
				records[id] = append(records[id], r)
			}
		}
		_ = c.Close()
		if missing {
			t.Logf("%s was given a snapshot", node.ID)
			continue
		}
		complete++
		checkAudit(t, node.ID, ops, records)
	}
	if complete == 0 {
		t.Error("no node has all records")
	}
}

// checkAudit compares the records of a node with what clients were told.
func checkAudit(t *testing.T, node string, ops []history.Op, records map[lockcluster.RequestID][]lockcluster.AuditRecord) {
	t.Helper()
	answered, unknown := 0, 0
	for i := range ops {
		op := &ops[i]
		if op.Request == nil {
			continue
		}
		id := lockcluster.RequestID{ClientID: op.ID.ClientID, Sequence: op.ID.Sequence}
		found := records[id]
		delete(records, id)
		switch {
		case op.Outcome == history.Unknown && len(found) <= 1:
			unknown++
		case op.Outcome == history.Failed && len(found) == 0:
		case op.Outcome == history.Done && len(found) == 1 && found[0].Index == op.Result.Index && found[0].Result == op.Result.Status.String() && found[0].User == auth.KeyHolder:
			answered++
		default:
			t.Errorf("%s has %+v of %s", node, found, op)
		}
	}
	for id, invented := range records {
		t.Errorf("%s has %+v, which nobody has sent (%v)", node, invented, id)
	}
	t.Logf("%s: %d requests that were answered are there once, %d had no answer", node, answered, unknown)
}
