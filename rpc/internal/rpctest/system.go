package rpctest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/tickets"
	"github.com/lockcluster/lockcluster/rpc"
	"github.com/lockcluster/lockcluster/rpc/client"
)

// System is a small replicated system: the real lock rules over the real
// store, and one of its nodes leads. It has no log: a node proposes by deciding.
type System struct {
	Nodes []*Node
	// To be set before the system is used.
	Forward    bool   // nodes that do not lead forward, as those of package cluster do
	Quiet      bool   // requests are not remembered in Decided
	Advertised string // the address that every node is said to have, if not its own
	ClusterID  string

	// MemberEntries is how many entries the log has after those of the state: they have changed the members.
	MemberEntries atomic.Uint64
	// Blocked is how many requests [System.Block] has made wait.
	Blocked atomic.Int64

	store *state.Mem

	mu      sync.Mutex // guards what follows
	index   uint64
	leader  int  // -1: none
	hidden  bool // nodes do not say who leads
	epoch   uint64
	members []string
	changed chan struct{}           // closed when index changes
	blocked chan struct{}           // not nil: requests wait for it before they are decided
	Decided []lockcluster.RequestID // every request that reached the rules
}

// Node is one node of a system, with its real server.
type Node struct {
	ID           string
	Server       *rpc.Server
	Reservations *Reservations
	Apart        bool // it was removed: it hears of no leader

	Proposed atomic.Int64 // batches that other nodes had this one propose
	Waits    atomic.Int64 // calls of AwaitIndex

	cut     atomic.Pointer[state.View] // not nil: it is cut off from the others, and has this state
	readMax time.Duration              // then its reads fail
	missed  [][]state.EndedTicket      // of the entries since then
	tickets tickets.Watch

	sys *System
	at  int
}

// New returns a running system of n nodes; the first leads.
func New(tb testing.TB, n int, change ...func(*rpc.Config, *rpc.System)) *System {
	tb.Helper()
	s := &System{store: state.NewMem(), Forward: true, ClusterID: "here", epoch: 1, changed: make(chan struct{})}
	for i := range n {
		nd := &Node{sys: s, at: i, ID: fmt.Sprintf("n%d", i+1), Reservations: &Reservations{}}
		s.members = append(s.members, nd.ID)
		cfg := rpc.Config{GRPCAddr: "127.0.0.1:0"}
		sys := rpc.System{NodeID: nd.ID, Node: nd, Cluster: nd, Backup: nd, Peer: nd, Reservations: nd.Reservations}
		for _, f := range change {
			f(&cfg, &sys)
		}
		server, err := rpc.Open(cfg, sys)
		if err != nil {
			tb.Fatal(err)
		}
		nd.Server = server
		s.Nodes = append(s.Nodes, nd)
		tb.Cleanup(func() { nd.Close(tb) })
	}
	return s
}

// Close stops the node's server.
func (n *Node) Close(tb testing.TB) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	if err := n.Server.Close(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		tb.Errorf("close node %s: %v", n.ID, err)
	}
}

// Endpoints returns the gRPC addresses of the nodes.
func (s *System) Endpoints() (addrs []string) {
	for _, n := range s.Nodes {
		addrs = append(addrs, n.Server.GRPCAddr())
	}
	return addrs
}

// SetLeader makes the node with that index lead, none if it is negative.
func (s *System) SetLeader(i int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leader = i
}

// Count returns how often a request reached the rules.
func (s *System) Count(id lockcluster.RequestID) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range s.Decided {
		if d.ClientID == id.ClientID && d.Sequence == id.Sequence {
			n++
		}
	}
	return n
}

// Block has requests wait before they are decided until release is called.
func (s *System) Block() (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	blocked := make(chan struct{})
	s.blocked = blocked
	return func() { close(blocked) }
}

// HideLeader has the nodes not say at which address the leader is.
func (s *System) HideLeader() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hidden = true
}

// Leader implements [rpc.Node].
func (n *Node) Leader() (id, addr string) {
	n.sys.mu.Lock()
	defer n.sys.mu.Unlock()
	if n.sys.leader < 0 {
		return "", ""
	}
	if n.sys.hidden {
		return n.sys.Nodes[n.sys.leader].ID, ""
	}
	l := n.sys.Nodes[n.sys.leader]
	return l.ID, l.Server.GRPCAddr()
}

// leads returns nil if the node may decide.
func (n *Node) leads() error {
	id, addr := n.Leader()
	switch {
	case id == "":
		return fmt.Errorf("%w: nobody was elected", lockcluster.ErrNoLeader)
	case id != n.ID:
		return &lockcluster.NotLeaderError{LeaderID: id, LeaderAddr: addr}
	}
	return nil
}

// Do implements [rpc.Node].
func (n *Node) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := command.Validate(req); err != nil {
		return lockcluster.Result{}, err
	}
	if err := n.leads(); err != nil && (!n.sys.Forward || !errors.As(err, new(*lockcluster.NotLeaderError))) {
		return lockcluster.Result{}, err
	}
	n.sys.mu.Lock()
	blocked := n.sys.blocked
	n.sys.mu.Unlock()
	if blocked != nil {
		n.sys.Blocked.Add(1)
		select {
		case <-blocked:
		case <-ctx.Done():
			return lockcluster.Result{}, fmt.Errorf("%w: %w", lockcluster.ErrOutcomeUnknown, ctx.Err())
		}
	}
	return command.Answer(req, n.sys.Decide(id, req))
}

// Decide has the rules decide req.
func (s *System) Decide(id lockcluster.RequestID, req lockcluster.Request) (res lockcluster.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index++
	if !s.Quiet {
		s.Decided = append(s.Decided, id)
	}
	var ended []state.EndedTicket
	s.store.Update(s.index, 1, func(tx state.Tx) {
		a := state.Begin(tx, state.Env{Index: s.index, Term: 1, Level: command.LevelMax, Now: time.Unix(1_700_000_000, 0).UTC()})
		res = a.Do(command.Command{ID: id, Request: req})
		a.End()
		ended = a.Ended()
	})
	for _, n := range s.Nodes {
		if n.cut.Load() == nil {
			n.tickets.Ended(ended)
		} else {
			n.missed = append(n.missed, ended)
		}
	}
	close(s.changed)
	s.changed = make(chan struct{})
	return res
}

// CutOff cuts the node off from the others: it learns nothing any more, and still serves its clients. Reads fail after
// readMax, if their callers do not end them before.
func (n *Node) CutOff(readMax time.Duration) {
	n.readMax = readMax
	n.cut.Store(n.sys.store.View())
}

// CatchUp ends [Node.CutOff]: the node applies all entries that it has missed, one after another.
func (n *Node) CatchUp() {
	n.sys.mu.Lock()
	defer n.sys.mu.Unlock()
	n.cut.Store(nil)
	for _, ended := range n.missed {
		n.tickets.Ended(ended)
	}
	n.missed = nil
}

// Awaited reports whether a client of this node waits for the end of a ticket.
func (n *Node) Awaited() bool { return n.tickets.Waited() }

// Read implements [rpc.Node].
func (n *Node) Read(ctx context.Context, f func(r state.Reader, index uint64)) error {
	if err := n.AwaitCurrent(ctx); err != nil {
		return err
	}
	n.sys.store.Read(f)
	return nil
}

// View implements [rpc.Node].
func (n *Node) View(ctx context.Context) (*state.View, error) {
	if err := n.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	return n.sys.store.View(), nil
}

// AwaitCurrent implements [rpc.Node].
func (n *Node) AwaitCurrent(ctx context.Context) error {
	if n.cut.Load() != nil {
		if _, limited := ctx.Deadline(); limited {
			<-ctx.Done()
		}
		select {
		case <-ctx.Done():
		case <-time.After(n.readMax):
		}
		return fmt.Errorf("%w: read: no other node answers", lockcluster.ErrNoLeader)
	}
	if err := n.leads(); err != nil && (!n.sys.Forward || !errors.As(err, new(*lockcluster.NotLeaderError))) {
		return err
	}
	return nil
}

// StaleView implements [rpc.Node].
func (n *Node) StaleView() (*state.View, time.Duration) { return n.sys.store.View(), 3 * time.Second }

// StaleRead implements [rpc.Node].
func (n *Node) StaleRead(f func(r state.Reader, index uint64)) {
	if v := n.cut.Load(); v != nil {
		f(v, v.Index())
		return
	}
	n.sys.store.Read(f)
}

// AwaitIndex implements [rpc.Node].
func (n *Node) AwaitIndex(ctx context.Context, index uint64) error {
	n.Waits.Add(1)
	for {
		n.sys.mu.Lock()
		at, changed := n.sys.index, n.sys.changed
		n.sys.mu.Unlock()
		if v := n.cut.Load(); v != nil {
			at = v.Index()
		}
		if at+n.sys.MemberEntries.Load() >= index {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Await implements [rpc.Node].
func (n *Node) Await(ctx context.Context, namespace string, ticket, index uint64) (lockcluster.Result, error) {
	if err := n.AwaitIndex(ctx, index); err != nil {
		return lockcluster.Result{}, err
	}
	return n.tickets.Await(ctx, context.Background(), n, namespace, ticket)
}

// Status implements [rpc.Cluster].
func (n *Node) Status(_ context.Context, local bool) (lockcluster.ClusterStatus, error) {
	id, addr := n.Leader()
	addr = cmp.Or(n.sys.Advertised, addr)
	st := lockcluster.ClusterStatus{
		NodeID: n.ID, ClusterID: n.sys.ClusterID, Leader: id, LeaderGRPCAddr: addr, Term: 7, CommitIndex: 9, Mode: "enhanced",
		ActiveSystem: "enhanced", Epoch: 2, Version: "v1", Locks: 3, CommandLocks: 4, Documents: 5, Members: []lockcluster.MemberStatus{},
	}
	if n.Apart {
		st.Leader, st.LeaderGRPCAddr, st.CommitIndex = "", "", 0
	}
	if local {
		return st, nil
	}
	for _, m := range n.sys.Nodes {
		st.Members = append(st.Members, lockcluster.MemberStatus{
			ID: m.ID, Address: "raft:1", Role: "follower", Suffrage: "voter", Reachable: true, AppliedIndex: 8, StateHash: "abc",
			GRPCAddr: cmp.Or(n.sys.Advertised, m.Server.GRPCAddr()), HTTPAddr: "h:1", RESPAddr: "r:1", Version: "v1", Uptime: time.Minute, Problem: "none",
		})
	}
	return st, nil
}

// AddMember implements [rpc.Cluster].
func (n *Node) AddMember(_ context.Context, id, _ string) (uint64, error) {
	if err := n.leads(); err != nil {
		return 0, err
	}
	n.sys.mu.Lock()
	defer n.sys.mu.Unlock()
	if slices.Contains(n.sys.members, id) {
		return 0, fmt.Errorf("%w: node %s is a member already", lockcluster.ErrRefused, id)
	}
	n.sys.members = append(n.sys.members, id)
	return 11, nil
}

// RemoveMember implements [rpc.Cluster].
func (n *Node) RemoveMember(_ context.Context, id string) (uint64, error) {
	if err := n.leads(); err != nil {
		return 0, err
	}
	n.sys.mu.Lock()
	defer n.sys.mu.Unlock()
	n.sys.members = slices.DeleteFunc(n.sys.members, func(m string) bool { return m == id })
	return 12, nil
}

// TransferLeader implements [rpc.Cluster].
func (n *Node) TransferLeader(_ context.Context, to string) (string, error) {
	if err := n.leads(); err != nil {
		return "", err
	}
	for _, m := range n.sys.Nodes {
		if m.ID == to {
			n.sys.SetLeader(m.at)
			return to, nil
		}
	}
	return "", fmt.Errorf("%w: there is no node %s", lockcluster.ErrRefused, to)
}

// SaveDeciding implements [rpc.Backup]: one system decides here.
func (n *Node) SaveDeciding(ctx context.Context, w io.Writer) error { return n.SnapshotSave(ctx, w) }

// SnapshotSave implements [rpc.Backup]. It writes the records; the codec of package fsm
// is not what is tested here.
func (n *Node) SnapshotSave(ctx context.Context, w io.Writer) error {
	view, err := n.View(ctx)
	if err != nil {
		return err
	}
	view.Scan("", "", func(key string, value []byte) bool {
		_, err = fmt.Fprintf(w, "%q %q\n", key, value)
		return err == nil
	})
	return err
}

// SnapshotRestore implements [rpc.Backup].
func (n *Node) SnapshotRestore(_ context.Context, r io.Reader) (lockcluster.RestoreInfo, error) {
	if err := n.leads(); err != nil {
		return lockcluster.RestoreInfo{}, err
	}
	b, err := io.ReadAll(r)
	if err != nil {
		return lockcluster.RestoreInfo{}, err
	}
	if len(b) == 0 {
		return lockcluster.RestoreInfo{}, fmt.Errorf("%w: the backup is empty", lockcluster.ErrInvalid)
	}
	n.sys.mu.Lock()
	defer n.sys.mu.Unlock()
	n.sys.epoch++
	return lockcluster.RestoreInfo{Index: uint64(len(b)), Epoch: n.sys.epoch}, nil
}

// ClusterID implements [rpc.Peer].
func (n *Node) ClusterID() string { return n.sys.ClusterID }

// ServePropose implements [rpc.Peer].
func (n *Node) ServePropose(_ context.Context, batch [][]byte) ([][]byte, error) {
	if err := n.leads(); err != nil {
		return nil, err
	}
	n.Proposed.Add(1)
	return batch, nil
}

// ServeReadIndex implements [rpc.Peer].
func (n *Node) ServeReadIndex(_ context.Context, from string) (uint64, error) {
	if err := n.leads(); err != nil {
		return 0, err
	}
	return uint64(len(from)), nil
}

// ServeCheckpoint implements [rpc.Peer].
func (n *Node) ServeCheckpoint(_ context.Context, index uint64) (string, error) {
	return fmt.Sprintf("hash of %d", index), nil
}

// ServeNodeStatus implements [rpc.Peer].
func (n *Node) ServeNodeStatus(context.Context) ([]byte, error) { return []byte(n.ID), nil }

// ServeJoin implements [rpc.Peer].
func (n *Node) ServeJoin(_ context.Context, request []byte) ([]byte, error) {
	return append([]byte("welcome "), request...), nil
}

// Reservations remembers who reserved what.
type Reservations struct {
	mu       sync.Mutex
	Reserved []string
}

// Reserve implements [rpc.Reservations].
func (i *Reservations) Reserve(_ context.Context, namespace, key string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.Reserved = append(i.Reserved, namespace+" "+key)
	return len(i.Reserved) > 1
}

// Done implements [rpc.Reservations].
func (i *Reservations) Done(string, string) {}

// UnaryEnv is the environment variable that, when set, keeps all clients from using sessions.
const UnaryEnv = "LOCKCLUSTER_TEST_UNARY"

// Dial returns a client that the end of the test closes.
func Dial(tb testing.TB, cfg client.Config) *client.Client {
	tb.Helper()
	cfg.Unary = cfg.Unary || os.Getenv(UnaryEnv) != ""
	c, err := client.New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := c.Close(); err != nil {
			tb.Errorf("close client: %v", err)
		}
	})
	return c
}

// Key returns the key of one of many locks.
func Key(i int) lockcluster.Key {
	return lockcluster.Key{Namespace: "default", Repo: "acme/app", Path: fmt.Sprintf("dir/%05d", i), Workspace: "default"}
}

// Owner returns a pull request of one repository.
func Owner(pull int) lockcluster.Owner {
	return lockcluster.Owner{Host: "github.com", Repo: "acme/app", Pull: pull}
}
