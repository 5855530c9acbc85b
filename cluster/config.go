package cluster

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/cluster/storage"
	"github.com/lockcluster/lockcluster/cluster/transport"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/requestid"
)

const (
	// nodeIDSizeMax bounds a node id; ids appear in metrics and in every log line.
	nodeIDSizeMax = 64

	// ElectionTimeout is the default of [Config].ElectionTimeout; the others bound it.
	ElectionTimeout    = 500 * time.Millisecond
	electionTimeoutMin = 100 * time.Millisecond
	electionTimeoutMax = 2 * time.Second // a greater one would outlast clients that wait for a new leader

	// diskStallTimeout is how long one disk operation may take before the node
	// stops itself.
	diskStallTimeout = 5 * time.Second
)

// Member is a node as the configuration of the cluster names it.
type Member struct {
	ID       string
	RaftAddr string // host:port that the other nodes dial
}

// Config is the configuration of a node. Zero durations and counts take the
// defaults written beside them.
type Config struct {
	NodeID  string // permanent; never used for a second disk
	DataDir string // made with mode 0700 if it is not there

	RaftAddr string // host:port that other nodes dial
	RaftBind string // host:port to listen on; default RaftAddr
	GRPCAddr string // published to the other nodes: where Peers reaches this one
	HTTPAddr string // published
	RESPAddr string // published

	// InitialCluster is the same list on every node of a new cluster. It is used
	// once, when the data directory is empty.
	InitialCluster []Member
	// Join holds gRPC endpoints of a running cluster that a new node asks to be
	// added. Exactly one of InitialCluster and Join is needed for an empty data
	// directory.
	Join []string

	LogStore string // storage.WAL (default) or storage.BoltDB
	// NoEarlySend makes the leader send every entry only when it is on its own
	// disk, as raft does (docs/adr/0008).
	NoEarlySend bool

	// ElectionTimeout is how long a node does without a sign of its leader before it stands for
	// election (500 ms). A leader that reaches no majority steps down after half of that.
	ElectionTimeout time.Duration

	// SnapshotThreshold is the number of log entries after which a snapshot is
	// taken (8192), SnapshotInterval the least time between two such snapshots (30 s).
	SnapshotThreshold uint64
	SnapshotInterval  time.Duration
	// SnapshotBytes is the size the log may grow between two snapshots (32 MiB);
	// it is raised to the last snapshot's size. The log reaches back to the oldest of
	// three snapshots.
	SnapshotBytes uint64

	// RequestTimeout bounds a call whose context has no deadline (10 s).
	RequestTimeout time.Duration

	Logger     *slog.Logger          // default: discards
	Registerer prometheus.Registerer // nil: no metrics
	Version    string                // published
	// Insecure is told in the status: whoever reaches this node may do everything, though the cluster has a key.
	Insecure bool
}

func (c Config) withDefaults() Config {
	c.RaftBind = cmp.Or(c.RaftBind, c.RaftAddr)
	c.LogStore = cmp.Or(c.LogStore, storage.WAL)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, ElectionTimeout)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 8192)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, 30*time.Second)
	c.SnapshotBytes = cmp.Or(c.SnapshotBytes, 32<<20)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 10*time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Validate reports the first thing in c that cannot work, and what to change.
// It applies the defaults before it looks.
func (c Config) Validate() error {
	c = c.withDefaults()
	if err := CheckNodeID(c.NodeID); err != nil {
		return err
	}
	if c.DataDir == "" {
		return fmt.Errorf("data directory is not set: give --data-dir")
	}
	for _, a := range []struct{ what, addr string }{{"raft address", c.RaftAddr}, {"raft bind address", c.RaftBind}} {
		if err := CheckAddress(a.addr); err != nil {
			return fmt.Errorf("%s: %w", a.what, err)
		}
	}
	if err := checkDialled(c.RaftAddr); err != nil {
		return fmt.Errorf("raft address %w", err)
	}
	if c.LogStore != storage.WAL && c.LogStore != storage.BoltDB {
		return fmt.Errorf("log store %q: use %q or %q", c.LogStore, storage.WAL, storage.BoltDB)
	}
	if len(c.InitialCluster) > 0 && len(c.Join) > 0 {
		return fmt.Errorf("initial cluster and join are both set: a node either founds a cluster or joins one")
	}
	if err := c.validateInitialCluster(); err != nil {
		return err
	}
	if c.SnapshotThreshold < 8 {
		return fmt.Errorf("snapshot threshold %d: at least 8 entries", c.SnapshotThreshold)
	}
	return CheckElectionTimeout(c.ElectionTimeout)
}

// CheckElectionTimeout reports why a node could not have d as [Config].ElectionTimeout.
func CheckElectionTimeout(d time.Duration) error {
	if d < electionTimeoutMin || d > electionTimeoutMax {
		return fmt.Errorf("election timeout %s: want %s to %s", d, electionTimeoutMin, electionTimeoutMax)
	}
	return nil
}

func (c Config) validateInitialCluster() error {
	if len(c.InitialCluster) == 0 {
		return nil
	}
	if err := CheckInitialCluster(c.InitialCluster); err != nil {
		return err
	}
	self := slices.IndexFunc(c.InitialCluster, func(m Member) bool { return m.ID == c.NodeID })
	if self < 0 {
		return fmt.Errorf("initial cluster does not name this node, %s: add it, or use join to enter a running cluster", c.NodeID)
	}
	if m := c.InitialCluster[self]; m.RaftAddr != c.RaftAddr {
		return fmt.Errorf("initial cluster names node %s at %s, but its raft address is %s: make them equal", m.ID, m.RaftAddr, c.RaftAddr)
	}
	return nil
}

// CheckInitialCluster reports why no cluster could begin with these members.
func CheckInitialCluster(members []Member) error {
	ids, addrs := map[string]bool{}, map[string]bool{}
	for _, m := range members {
		if err := CheckNodeID(m.ID); err != nil {
			return fmt.Errorf("initial cluster: %w", err)
		}
		if err := CheckAddress(m.RaftAddr); err != nil {
			return fmt.Errorf("initial cluster: node %s: %w", m.ID, err)
		}
		if ids[m.ID] {
			return fmt.Errorf("initial cluster: node id %s appears twice", m.ID)
		}
		if addrs[m.RaftAddr] {
			return fmt.Errorf("initial cluster: address %s appears twice", m.RaftAddr)
		}
		ids[m.ID], addrs[m.RaftAddr] = true, true
	}
	return nil
}

// CheckNodeID reports why no node could have that id.
func CheckNodeID(id string) error {
	if id == "" || len(id) > nodeIDSizeMax {
		return fmt.Errorf("node id %q: 1 to %d characters are needed", id, nodeIDSizeMax)
	}
	for _, r := range id {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_', r == '.':
		default:
			return fmt.Errorf("node id %q: only letters, digits, '-', '_' and '.' are allowed", id)
		}
	}
	return nil
}

// CheckAddress reports why addr is not host:port.
func CheckAddress(addr string) error {
	if addr == "" {
		return fmt.Errorf("no address: want host:port")
	}
	_, port, err := net.SplitHostPort(addr)
	if err != nil || port == "" {
		return fmt.Errorf("address %q: want host:port", addr)
	}
	if n, err := strconv.Atoi(port); err == nil && (n < 0 || n > math.MaxUint16) {
		return fmt.Errorf("address %q: a port is at most %d", addr, math.MaxUint16)
	}
	return nil
}

// checkDialled reports why an address that a node may listen at is none where others reach it.
func checkDialled(addr string) error {
	if host, _, _ := net.SplitHostPort(addr); host == "" || host == "0.0.0.0" || host == "::" {
		return fmt.Errorf("%q: other nodes cannot dial it, give a host name or address of this machine", addr)
	}
	return nil
}

// ParseInitialCluster reads "n1=host:port,n2=host:port".
func ParseInitialCluster(s string) ([]Member, error) {
	var members []Member
	for part := range strings.SplitSeq(s, ",") {
		part = strings.TrimSpace(part)
		if part == "" {
			continue
		}
		id, addr, ok := strings.Cut(part, "=")
		if !ok || id == "" || addr == "" {
			return nil, fmt.Errorf("initial cluster: %q: want id=host:port", part)
		}
		members = append(members, Member{ID: id, RaftAddr: addr})
	}
	return members, nil
}

// clusterID is the identity of a cluster that was founded with this list: the
// nodes agree on it because the list is the same on each.
func clusterID(initial []Member) string {
	sorted := slices.SortedFunc(slices.Values(initial), func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	h := sha256.New()
	for _, m := range sorted {
		fmt.Fprintf(h, "%q=%q\n", m.ID, m.RaftAddr)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// clientID returns the id under which a node numbers requests that come without an id,
// so that it can try them again. It is new at every start.
func clientID(nodeID string) string {
	id := requestid.NewClientID()
	return nodeID[:min(len(nodeID), nodeIDSizeMax-len(id)-1)] + "/" + id
}

// raftConfig translates c for the library.
func (c Config) raftConfig(l hclog.Logger) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = raft.ServerID(c.NodeID)
	rc.HeartbeatTimeout, rc.ElectionTimeout, rc.LeaderLeaseTimeout = c.ElectionTimeout, c.ElectionTimeout, c.ElectionTimeout/2
	// Both are done by watchDisk.
	rc.SnapshotThreshold = math.MaxUint64
	rc.TrailingLogs = math.MaxUint64
	rc.ShutdownOnRemove = true
	rc.NoLegacyTelemetry = true
	rc.Logger = l
	return rc
}

// Option replaces a part of a node, for tests and for embedding.
type Option func(*options)

type options struct {
	peers    Peers
	trans    raft.Transport
	layer    raft.StreamLayer
	stores   *storage.Stores
	halt     func(error)
	grants   func(namespace string, kind lockcluster.RecordKind, key string)
	releases func(namespace string, kind lockcluster.RecordKind, key string)

	changes   func(index uint64, refs []lockcluster.RecordRef)
	migration func(lockcluster.Migration)
	restored  func()
	users     func([]lockcluster.User)
	security  transport.Security
	audit     func(begins bool) Audit
}

// WithPeers sets how this node reaches the others beside raft. Without it the
// node can only lead a cluster of one.
func WithPeers(p Peers) Option { return func(o *options) { o.peers = p } }

// WithSecurity encrypts the connections under raft.
func WithSecurity(s transport.Security) Option { return func(o *options) { o.security = s } }

// WithStreamLayer replaces TCP under raft. Its address must
// be the one the other nodes dial. The node closes it.
func WithStreamLayer(l raft.StreamLayer) Option { return func(o *options) { o.layer = l } }

// WithTransport replaces raft's network transport, for tests in one process.
// The node closes it.
func WithTransport(t raft.Transport) Option { return func(o *options) { o.trans = t } }

// WithStores replaces the stores on disk; the data directory is then not used
// at all. For tests in one process.
func WithStores(s storage.Stores) Option { return func(o *options) { o.stores = &s } }

// WithGrants has f called for every lock and command lock that this node has
// seen granted, with its key text or command name. It is called on the apply
// goroutine and must not block.
func WithGrants(f func(namespace string, kind lockcluster.RecordKind, key string)) Option {
	return func(o *options) { o.grants = f }
}

// WithReleases has f called for every lock and command lock that this node has seen released by a
// request, as [WithGrants] has it.
func WithReleases(f func(namespace string, kind lockcluster.RecordKind, key string)) Option {
	return func(o *options) { o.releases = f }
}

// WithChanges has f called for every log entry that has put or removed locks,
// command locks or documents, on every node, with their names. It is called on
// the apply goroutine, after what [WithGrants] and [WithReleases] have set, and must not block.
func WithChanges(f func(index uint64, refs []lockcluster.RecordRef)) Option {
	return func(o *options) { o.changes = f }
}

// WithMigration has f called with the state of the migration: before [Open]
// returns, after a snapshot has replaced the state, and whenever the log has
// changed it or its epoch. It must not block.
func WithMigration(f func(lockcluster.Migration)) Option {
	return func(o *options) { o.migration = f }
}

// WithRestored has f called whenever a snapshot has replaced the state of a node
// that runs, before the function of [WithMigration]. It must not block.
func WithRestored(f func()) Option { return func(o *options) { o.restored = f } }

// WithUsers has f called with all users: before [Open] returns, after a snapshot has
// replaced the state, and whenever the log has changed them. It must not block.
func WithUsers(f func([]lockcluster.User)) Option { return func(o *options) { o.users = f } }

// Audit keeps who has changed what. Package auth/audit has one.
type Audit interface {
	// Add gets each log entry in its order, with its results and those of the waiting requests that it has ended. It
	// must not block, and may keep nothing of the entry.
	Add(index uint64, at time.Time, commands []command.Command, results, ended []lockcluster.Result)
	// Sync has everything up to an index on the disk: the log loses it then. It returns after some seconds at most,
	// for a log that is not cut back would fill the disk.
	Sync(index uint64)
	// Restored tells that the state is that of a snapshot as of an index.
	Restored(index uint64)
}

// WithAudit has what open returns keep who has changed what. It is called when the data directory is this node's alone.
// begins is true if the node has no log yet: records that are there already are of another log.
func WithAudit(open func(begins bool) Audit) Option { return func(o *options) { o.audit = open } }

// WithHalt replaces what a node does when it must stop its process (it logs,
// and exits with [halt.ExitCode]). If f returns, as in tests, the node does nothing
// more until it is closed. A command that starts itself again does that here
// for [halt.ErrRestart].
func WithHalt(f func(error)) Option { return func(o *options) { o.halt = f } }
