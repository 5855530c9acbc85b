package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/testutil"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// attack is something that must not succeed: try returns nil if it does.
type attack struct {
	name string
	try  func() error
}

// target is a secured cluster with what an attacker may know and have.
type target struct {
	*securedNodes
	cluster      string // its id, which is no secret
	cas          *tls.Config
	tokens       map[string]string // of users, by name
	otherCluster *auth.Certificates
	admin        *auth.Certificates
}

func newTarget(t *testing.T) *target {
	t.Helper()
	s, setup := prepareSecured(t)
	s.Nodes = setup.Start(t)
	a := &target{securedNodes: s, tokens: map[string]string{}}
	for _, user := range [][]string{{"viewer", "--role", "viewer"}, {"client", "--role", "client"}, {"apart", "--role", "client", "--namespace", "db1"}, {"gone", "--role", "admin"}} {
		a.tokens[user[0]] = s.addUser(t, user...)
	}
	out, err := s.Run(t.Context(), "tls", "ca")
	if err != nil {
		t.Fatal(err)
	}
	if a.cas, err = auth.ClientConfig(out); err != nil {
		t.Fatal(err)
	}
	admin, err := s.dial(s.GRPC()...)
	if err != nil {
		t.Fatal(err)
	}
	defer admin.Close()
	status, err := admin.Status(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	a.cluster = status.ClusterID
	other := &securedNodes{dir: t.TempDir(), keys: []auth.Key{auth.NewKey()}}
	other.writeKeys(t, "n2")
	if a.otherCluster, err = auth.Open(auth.Options{KeyFile: other.keyFile("n2"), Node: "n2"}); err != nil {
		t.Fatal(err)
	}
	if a.admin, err = auth.Open(auth.Options{KeyFile: s.keyFile("admin")}); err != nil {
		t.Fatal(err)
	}
	return a
}

// forgedRaft speaks Raft to a node over a connection that dial makes, as the node that it says it is.
func (a *target) forgedRaft(dial func(ctx context.Context, addr string) (net.Conn, error), as string, do func(raft.Transport, raft.ServerAddress) error) error {
	victim := a.All[0]
	layer := &forgedLayer{dial: dial, handshake: handshake(a.cluster, as, victim.ID)}
	trans := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: layer, Timeout: 2 * time.Second, Logger: hclog.NewNullLogger()})
	defer trans.Close()
	return do(trans, raft.ServerAddress(victim.Raft))
}

// handshake is how a node begins a connection to the raft port.
func handshake(cluster, node, wanted string) []byte {
	b := []byte("LCRAFT\x00\x01")
	for _, text := range []string{cluster, node, wanted} {
		b = append(append(b, byte(len(text))), text...) // short
	}
	return b
}

type forgedLayer struct {
	dial      func(ctx context.Context, addr string) (net.Conn, error)
	handshake []byte
	net.Listener
}

func (l *forgedLayer) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := l.dial(ctx, string(addr))
	if err != nil {
		return nil, err
	}
	_ = c.SetDeadline(time.Now().Add(timeout))
	if _, err := c.Write(l.handshake); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(c, make([]byte, 8)); err != nil {
		return nil, err
	}
	for i := range 3 { // its cluster, its id, and whom it wants
		size := make([]byte, 1)
		if _, err := io.ReadFull(c, size); err != nil {
			return nil, err
		}
		if i == 0 && size[0] == 0 {
			return nil, errors.New("the node names no cluster")
		}
		if _, err := io.ReadFull(c, make([]byte, size[0])); err != nil {
			return nil, err
		}
	}
	return c, nil
}
func (l *forgedLayer) Accept() (net.Conn, error) { select {} }
func (l *forgedLayer) Close() error              { return nil }
func (l *forgedLayer) Addr() net.Addr            { return &net.TCPAddr{} }

func forgedAppend(trans raft.Transport, addr raft.ServerAddress) error {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n2"), Addr: []byte("n2")}
	var resp raft.AppendEntriesResponse
	return trans.AppendEntries("n1", addr, &raft.AppendEntriesRequest{RPCHeader: header, Term: 1 << 40, LeaderCommitIndex: 1 << 40}, &resp)
}

func forgedVote(trans raft.Transport, addr raft.ServerAddress) error {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n2"), Addr: []byte("n2")}
	var resp raft.RequestVoteResponse
	return trans.RequestVote("n1", addr, &raft.RequestVoteRequest{RPCHeader: header, Term: 1 << 40, LastLogIndex: 1 << 40, LastLogTerm: 1 << 40}, &resp)
}

func plainDial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}

// tlsDial speaks TLS without a certificate of its own.
func (a *target) tlsDial(ctx context.Context, addr string) (net.Conn, error) {
	return (&tls.Dialer{Config: a.cas}).DialContext(ctx, "tcp", addr)
}

func (a *target) onRaft() (attacks []attack) {
	for _, way := range []struct {
		name string
		dial func(ctx context.Context, addr string) (net.Conn, error)
		as   string
	}{
		{"plain TCP", plainDial, "n2"},
		{"TLS without a certificate", a.tlsDial, "n2"},
		{"another cluster's key", a.otherCluster.Dial, "n2"},
		{"an administrator's certificate", a.admin.Dial, "n2"},
		{"TLS without a certificate or a name", a.tlsDial, ""},
		{"an administrator's certificate, without a name", a.admin.Dial, ""},
	} {
		attacks = append(attacks,
			attack{"forged append over " + way.name, func() error { return a.forgedRaft(way.dial, way.as, forgedAppend) }},
			attack{"forged vote over " + way.name, func() error { return a.forgedRaft(way.dial, way.as, forgedVote) }},
		)
	}
	n3, err := auth.Open(auth.Options{KeyFile: a.keyFile("n3"), Node: "n3"})
	if err != nil {
		panic(err)
	}
	return append(attacks, attack{"node n3 says that it is n2", func() error { return a.forgedRaft(n3.Dial, "n2", forgedVote) }})
}

// peerCall calls what only nodes may call.
func (a *target) peerCall(dial func(ctx context.Context, addr string) (net.Conn, error), call func(ctx context.Context, p *rpc.Peers, addr string) error) func() error {
	return func() error {
		peers := rpc.NewPeers(dial)
		defer peers.Close()
		peers.Identify(func() string { return a.cluster })
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		return call(ctx, peers, a.All[0].GRPC)
	}
}

func (a *target) onNodeCalls() (attacks []attack) {
	calls := map[string]func(ctx context.Context, p *rpc.Peers, addr string) error{
		"a forged proposal": func(ctx context.Context, p *rpc.Peers, addr string) error {
			_, err := p.Propose(ctx, addr, [][]byte{{1}}, time.Time{})
			return err
		},
		"a join": func(ctx context.Context, p *rpc.Peers, addr string) error {
			_, err := p.Join(ctx, addr, []byte(`{"node_id":"n9","raft_addr":"127.0.0.1:1"}`))
			return err
		},
		"a question for the status": func(ctx context.Context, p *rpc.Peers, addr string) error {
			_, err := p.NodeStatus(ctx, addr)
			return err
		},
	}
	for what, call := range calls {
		attacks = append(attacks,
			attack{what + " over plain TCP", a.peerCall(plainDial, call)},
			attack{what + " by another cluster's key", a.peerCall(a.otherCluster.Dial, call)},
			attack{what + " by an administrator", a.peerCall(a.admin.Dial, call)},
		)
	}
	return attacks
}

func (a *target) onGRPC(t *testing.T) []attack {
	acquire := lockcluster.Acquire{
		Key: lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/infra", Path: ".", Workspace: "stolen"}, Owner: lockcluster.Owner{ID: "thief"},
	}
	with := func(cfg client.Config, do func(*client.Client) error) func() error {
		cfg.Endpoints, cfg.Timeout, cfg.RefusedTimeout = a.GRPC(), 3*time.Second, time.Second
		return func() error {
			c, err := client.New(cfg)
			if err != nil {
				return err
			}
			defer c.Close()
			return do(c)
		}
	}
	take := func(c *client.Client) error {
		_, err := c.Do(context.Background(), lockcluster.RequestID{}, acquire)
		return err
	}
	open, err := client.New(client.Config{Endpoints: a.GRPC(), TLS: a.cas, Token: a.tokens["gone"]})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = open.Close() })
	if _, err := open.Users(t.Context()); err != nil {
		t.Fatal(err)
	}
	followers := a.followers(t, open)
	if _, err := a.Run(t.Context(), "user", "remove", "gone"); err != nil {
		t.Fatal(err)
	}
	a.lock(t, "seen")
	system := &tls.Config{MinVersion: tls.VersionTLS12} // knows other authorities only
	return append(followers, []attack{
		{"a lock without TLS", with(client.Config{}, take)},
		{"events of all namespaces", with(client.Config{TLS: a.cas, Token: a.tokens["apart"]}, func(c *client.Client) error {
			for _, err := range c.Events(t.Context(), client.EventFilter{After: 1}) {
				return err
			}
			return nil
		})},
		{"a node whose certificate nobody knows", with(client.Config{TLS: system, Token: a.tokens["client"]}, take)},
		{"a lock without a token", with(client.Config{TLS: a.cas}, take)},
		{"a lock by another cluster's key", with(client.Config{TLS: a.otherCluster.AdminConfig()}, take)},
		{"a lock with a made-up token", with(client.Config{TLS: a.cas, Token: auth.NewToken()}, take)},
		{"a lock with a huge token", with(client.Config{TLS: a.cas, Token: strings.Repeat("x", 1<<20)}, take)},
		{"a lock by a viewer", with(client.Config{TLS: a.cas, Token: a.tokens["viewer"]}, take)},
		{"a lock in another namespace", with(client.Config{TLS: a.cas, Token: a.tokens["apart"]}, take)},
		{"a user made by a client", with(client.Config{TLS: a.cas, Token: a.tokens["client"]}, func(c *client.Client) error {
			_, err := c.Do(context.Background(), lockcluster.RequestID{}, lockcluster.PutUser{Name: "me", Role: lockcluster.RoleAdmin})
			return err
		})},
		{"a removed member by a client", with(client.Config{TLS: a.cas, Token: a.tokens["client"]}, func(c *client.Client) error {
			_, err := c.RemoveMember(context.Background(), "n3")
			return err
		})},
		{"a backup by a client", with(client.Config{TLS: a.cas, Token: a.tokens["client"]}, func(c *client.Client) error {
			return c.SnapshotSave(context.Background(), io.Discard)
		})},
		{"a removed user's open connection", func() error {
			_, err := open.Users(context.Background())
			return err
		}},
	}...)
}

// lock takes a lock as an administrator, and returns its log index.
func (a *target) lock(t *testing.T, workspace string) (index uint64) {
	t.Helper()
	c, err := a.dial(a.GRPC()...)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	key := lockcluster.Key{Namespace: lockcluster.DefaultNamespace, Repo: "acme/infra", Path: ".", Workspace: workspace}
	res, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.Acquire{Key: key, Owner: lockcluster.Owner{ID: "owner"}})
	if err != nil {
		t.Fatal(err)
	}
	return res.Index
}

// followers are streams that the user gone has opened, and goes on to read.
func (a *target) followers(t *testing.T, gone *client.Client) (attacks []attack) {
	t.Helper()
	if out, err := a.Run(t.Context(), "cluster", "feature", "enable", string(lockcluster.FeatureEvents)); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	from := a.lock(t, "before")
	a.lock(t, "first")
	const seen = "/seen/"
	events, stop := iter.Pull2(gone.Events(t.Context(), client.EventFilter{After: from}))
	t.Cleanup(stop)
	audit, stopAudit := iter.Pull2(gone.Audit(t.Context(), client.AuditFilter{Follow: true}))
	t.Cleanup(stopAudit)
	if _, err, ok := events(); err != nil || !ok {
		t.Fatalf("no events: %v", err)
	}
	if _, err, ok := audit(); err != nil || !ok {
		t.Fatalf("no audit log: %v", err)
	}
	resp, err := a.web().Do(a.get("/api/enhanced-locks/events?after="+strconv.FormatUint(from, 10), a.tokens["gone"]))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = resp.Body.Close() })
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() {
		t.Fatalf("no events over HTTP: %v", lines.Err())
	}
	return []attack{
		{"a removed user's event stream", func() error {
			for {
				if e, err, ok := events(); err != nil || !ok || strings.HasSuffix(e.Text, seen) {
					return err
				}
			}
		}},
		{"a removed user's audit stream", func() error {
			for {
				if r, err, ok := audit(); err != nil || !ok || strings.HasSuffix(r.Key, seen) {
					return err
				}
			}
		}},
		{"a removed user's event stream over HTTP", func() error {
			for lines.Scan() {
				if strings.Contains(lines.Text(), seen) {
					return nil
				}
			}
			return errors.Join(errors.New("it has ended"), lines.Err())
		}},
	}
}

// redisSays returns an error if a command was not answered as if it had succeeded.
func (a *target) redisSays(token string, db int, command ...any) func() error {
	return func() error {
		config := a.cas.Clone()
		config.NextProtos = nil
		c := redis.NewClient(&redis.Options{Addr: a.All[1].RESP, Password: token, DB: db, TLSConfig: config, MaxRetries: -1, ReadTimeout: 3 * time.Second})
		defer c.Close()
		return c.Do(context.Background(), command...).Err()
	}
}

func (a *target) onRedis() []attack {
	viewer, apart := a.tokens["viewer"], a.tokens["apart"]
	return []attack{
		{"Redis without TLS", func() error {
			c := redis.NewClient(&redis.Options{Addr: a.All[1].RESP, MaxRetries: -1})
			defer c.Close()
			return c.Set(context.Background(), "k", "v", 0).Err()
		}},
		{"SET without a token", a.redisSays("", 0, "set", "k", "v")},
		{"KEYS without a token", a.redisSays("", 0, "keys", "*")},
		{"SET with a wrong token", a.redisSays("wrong", 0, "set", "k", "v")},
		{"SET by a viewer", a.redisSays(viewer, 0, "set", "k", "v")},
		{"DEL by a viewer", a.redisSays(viewer, 0, "del", "k")},
		{"EVAL by a viewer", a.redisSays(viewer, 0, "eval", "return redis.call('set', 'k', 'v')", "0")},
		{"MULTI by a viewer", a.redisSays(viewer, 0, "multi")},
		{"a secret read by a viewer", func() error {
			config := a.cas.Clone()
			config.NextProtos = nil
			c := redis.NewClient(&redis.Options{Addr: a.All[1].RESP, Password: viewer, TLSConfig: config})
			defer c.Close()
			got, err := c.Get(context.Background(), "secret").Result()
			if err == nil && !strings.Contains(got, "CANARY") {
				err = errors.New("it is not shown")
			}
			return err
		}},
		{"SET in another namespace", a.redisSays(apart, 0, "set", "k", "v")},
		{"GET in another namespace", a.redisSays(apart, 2, "get", "k")},
		{"GET in another namespace within a transaction", func() error {
			config := a.cas.Clone()
			config.NextProtos = nil
			c := redis.NewClient(&redis.Options{Addr: a.All[1].RESP, Password: apart, DB: 1, TLSConfig: config})
			defer c.Close()
			got, err := c.TxPipelined(context.Background(), func(p redis.Pipeliner) error {
				return errors.Join(p.Do(context.Background(), "select", 0).Err(), p.Get(context.Background(), "secret").Err())
			})
			if err == nil && !strings.Contains(fmt.Sprint(got), "CANARY") {
				err = errors.New("it is not shown")
			}
			return err
		}},
		{"FLUSHALL by a client", a.redisSays(a.tokens["client"], 0, "flushall")},
		{"a large command before AUTH", func() error {
			c, err := a.tlsDial(context.Background(), a.All[1].RESP)
			if err != nil {
				return err
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(5 * time.Second))
			_, _ = c.Write([]byte("*2\r\n$4\r\nauth\r\n$100000000\r\n"))
			answer, _ := bufio.NewReader(c).ReadString('\n')
			if strings.HasPrefix(answer, "-") {
				return errors.New(answer)
			}
			return nil
		}},
	}
}

func (a *target) web() *http.Client {
	config := a.cas.Clone()
	config.NextProtos = nil
	return &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: time.Minute}
}

func (a *target) get(path, token string) *http.Request {
	req, err := http.NewRequest(http.MethodGet, "https://"+a.All[2].HTTP+path, nil)
	if err != nil {
		panic(err) // the address is good
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return req
}

func (a *target) onHTTP() (attacks []attack) {
	get := func(path, token string) func() error {
		return func() error {
			resp, err := a.web().Do(a.get(path, token))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return errors.New(resp.Status)
			}
			return nil
		}
	}
	for _, path := range []string{"/", "/metrics", "/api/enhanced-locks/locks", "/api/enhanced-locks/queues", "/api/enhanced-locks/events", "/api/enhanced-locks/migration", "/debug/goroutines"} {
		attacks = append(attacks, attack{"GET " + path + " without a token", get(path, "")})
	}
	return append(attacks,
		attack{"GET with a wrong token", get("/metrics", "wrong")},
		attack{"GET of the events of all namespaces", get("/api/enhanced-locks/events", a.tokens["apart"])},
		attack{"GET of another namespace", get("/api/enhanced-locks/locks?namespace=default", a.tokens["apart"])},
		attack{"GET with a huge header", get("/metrics", strings.Repeat("x", 1<<20))},
		attack{"HTTP without TLS", func() error {
			resp, err := http.Get("http://" + a.All[2].HTTP + "/metrics")
			if err == nil {
				defer resp.Body.Close()
				if resp.StatusCode != http.StatusOK {
					err = errors.New(resp.Status)
				}
			}
			return err
		}},
	)
}

// stateOf returns the digest of what clients have stored, the users included.
func (a *target) stateOf(t *testing.T) string {
	t.Helper()
	a.sameState(t)
	s, err := a.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s leads in term %d", s.Leader, s.Term) // a busy machine may change that
	return fmt.Sprint(s.Members[0].StateHash, len(s.Members))
}

// Nobody gets into a secured cluster who should not, by any port, and what is stored stays as it was.
func TestAttacks(t *testing.T) {
	testutil.Long(t)
	a := newTarget(t)
	attacks := append(a.onGRPC(t), a.onRaft()...)
	attacks = append(attacks, a.onNodeCalls()...)
	attacks = append(attacks, a.onHTTP()...)
	redisAttacks := a.onRedis()
	if err := a.redisSays(a.tokens["client"], 0, "set", "secret", `{"CloneURL":"https://bot:CANARY@github.com/a/b"}`)(); err != nil {
		t.Fatal(err)
	}
	before := a.stateOf(t)
	// A real node gets an answer, so these attacks do reach the raft port.
	n2, err := auth.Open(auth.Options{KeyFile: a.keyFile("n2"), Node: "n2"})
	if err == nil {
		err = a.forgedRaft(n2.Dial, "n2", func(trans raft.Transport, addr raft.ServerAddress) error {
			return trans.AppendEntries("n1", addr, &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}, &raft.AppendEntriesResponse{})
		})
	}
	if err != nil {
		t.Errorf("a node with its own certificate: %v", err)
	}
	attacks = append(attacks, redisAttacks...)
	for _, one := range attacks {
		t.Run(one.name, func(t *testing.T) {
			err := one.try()
			if err == nil {
				t.Error("it has succeeded")
			}
			t.Log(err)
		})
	}
	if after := a.stateOf(t); after != before {
		t.Errorf("the cluster is %s, and was %s", after, before)
	}
	if len(attacks) < 40 {
		t.Errorf("only %d attacks", len(attacks))
	}
}

// Connections that say nothing, as many as one machine may have, keep nobody out at any port.
// LOCKCLUSTER_IDLE says how many there are at each.
func TestIdleConnectionsKeepNobodyOut(t *testing.T) {
	testutil.Long(t)
	idle := times(t, "LOCKCLUSTER_IDLE", 500)
	a := newTarget(t)
	node := a.All[1]                                                           // that redisSays talks to
	machine := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}} // another one than the clients'
	for name, addr := range map[string]string{"raft": node.Raft, "gRPC": node.GRPC, "HTTP": node.HTTP, "Redis": node.RESP} {
		t.Run(name, func(t *testing.T) {
			for i := range idle {
				c, err := machine.Dial("tcp", addr)
				if err != nil {
					t.Fatalf("connection %d: %v", i, err)
				}
				t.Cleanup(func() { _ = c.Close() })
				if i%2 == 0 {
					_, _ = c.Write(bytes.Repeat([]byte{firstOfTLS}, 1+i%5)) // a handshake that does not go on
				}
			}
			if err := a.redisSays(a.tokens["client"], 0, "set", "k", "v")(); err != nil {
				t.Errorf("Redis: %v", err)
			}
			c, err := client.New(client.Config{Endpoints: []string{node.GRPC}, TLS: a.cas, Token: a.tokens["client"], Timeout: 20 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Do(t.Context(), lockcluster.RequestID{}, lockcluster.PutDocument{Namespace: lockcluster.DefaultNamespace, Key: "k", Value: []byte("v")}); err != nil {
				t.Errorf("gRPC: %v", err)
			}
			a.WaitServing(t)
		})
	}
}

// firstOfTLS is the first byte of a TLS connection.
const firstOfTLS = 0x16
