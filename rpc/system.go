package rpc

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// System is what a [Server] serves. NodeID and Node are needed; other parts
// that are nil answer UNIMPLEMENTED.
type System struct {
	NodeID       string // of this node
	Node         Node
	Cluster      Cluster
	Backup       Backup
	Audit        Audit
	Peer         Peer
	Reservations Reservations
	// Readings are what Redis clients have read through this node; nil: nothing.
	Readings Readings
	// Controller answers the migration controllers of other nodes.
	Controller Controller
	// Migration drives the migration between two lock systems.
	Migration Migration
	// Checks are what /readyz and the health service look at; all that are not
	// advisory must pass.
	Checks []Check
}

// Node decides requests and shows the state. A node of package cluster is one.
type Node interface {
	// Do decides a request, on whatever node it is called. The zero id leaves
	// the node to assign its own.
	Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error)
	// Read calls f with a state that contains everything answered before the
	// call. f must be short: point reads, no I/O, no blocking.
	Read(ctx context.Context, f func(r state.Reader, index uint64)) error
	// View returns such a state as an unchanging picture, for listings.
	View(ctx context.Context) (*state.View, error)
	// StaleView returns this node's own state, which may be behind, and how long
	// ago the node knew that it was up to date; negative when it cannot tell. The
	// view is nil while another system decides about the locks.
	StaleView() (view *state.View, age time.Duration)
	// Leader returns the id and gRPC address of the leader, empty when not
	// known. It is cheap: every call asks.
	Leader() (id, grpcAddr string)

	// Await waits until a waiting request has ended, and returns how. index is that of the
	// answer that named the ticket, 0 if it is not known.
	Await(ctx context.Context, namespace string, ticket, index uint64) (lockcluster.Result, error)
	// StaleRead is Read of this node's own state, which may be behind.
	StaleRead(f func(r state.Reader, index uint64))
	// AwaitIndex returns when this node's own state has reached a log index.
	AwaitIndex(ctx context.Context, index uint64) error
	// AwaitCurrent returns when this node's own state contains everything answered before the
	// call. An error means that the node is cut off.
	AwaitCurrent(ctx context.Context) error
}

// Cluster shows and changes the membership.
type Cluster interface {
	// Status describes the cluster; with local set it asks no other node.
	Status(ctx context.Context, local bool) (lockcluster.ClusterStatus, error)
	// AddMember adds a non-voter that is promoted when it has caught up. It
	// returns the log index of the change.
	AddMember(ctx context.Context, id, raftAddr string) (uint64, error)
	// RemoveMember removes a node.
	RemoveMember(ctx context.Context, id string) (uint64, error)
	// TransferLeader hands leadership to a voter, to the most up-to-date one if
	// to is empty, and returns the new leader's id.
	TransferLeader(ctx context.Context, to string) (string, error)
}

// Backup saves and restores the whole state.
type Backup interface {
	// SnapshotSave writes a backup of a linearizable state to w.
	SnapshotSave(ctx context.Context, w io.Writer) error
	// SaveDeciding writes, in the same form, what the lock system holds that
	// decides now.
	SaveDeciding(ctx context.Context, w io.Writer) error
	// SnapshotRestore replaces the state of the cluster by the backup in r,
	// after it has verified all of it.
	SnapshotRestore(ctx context.Context, r io.Reader) (lockcluster.RestoreInfo, error)
}

// Audit has the records of who has changed what. The log of package auth/audit is one.
type Audit interface {
	// Read yields the records after a log index that are not older than since, nil when there are no more for
	// now, and with follow goes on with those that come.
	Read(ctx context.Context, after uint64, since time.Time, follow bool, yield func(*lockcluster.AuditRecord) error) error
}

// Peer answers what other nodes ask. A node of package cluster is one.
type Peer interface {
	// ClusterID returns the id of this node's cluster, empty when not known yet.
	ClusterID() string
	ServePropose(ctx context.Context, batch [][]byte) ([][]byte, error)
	ServeReadIndex(ctx context.Context, from string) (uint64, error)
	ServeCheckpoint(ctx context.Context, index uint64) (string, error)
	ServeNodeStatus(ctx context.Context) ([]byte, error)
	ServeJoin(ctx context.Context, request []byte) ([]byte, error)
}

// Controller is a migration controller.
type Controller interface {
	// Register registers its service. admit returns an error for a call that must not
	// be carried out.
	Register(s grpc.ServiceRegistrar, admit func(ctx context.Context) error)
}

// Migration drives the migration between two lock systems, on whatever node it is
// called. What the present state forbids is a [lockcluster.ErrRefused].
type Migration interface {
	Switch(ctx context.Context, req lockcluster.SwitchRequest) (lockcluster.SwitchResult, error)
	SetMode(ctx context.Context, req lockcluster.ModeRequest) (lockcluster.ModeResult, error)
	// MigrationStatus returns the JSON of "migration status".
	MigrationStatus(ctx context.Context) ([]byte, error)
	// Compare returns the JSON of "migration compare".
	Compare(ctx context.Context) ([]byte, error)
	ClearMismatches(ctx context.Context) error
	Settings(ctx context.Context) (map[string]string, error)
	SetSettings(ctx context.Context, settings map[string]string, reason string) (lockcluster.SettingsResult, error)
}

// Reservations knows which Redis client is about to take which lock; the leader's
// counts. The table of package compat/resp is one.
type Reservations interface {
	// Reserve says that a client has found nobody under key and will probably take
	// it. It returns true when the client should look again.
	Reserve(ctx context.Context, namespace, key string) bool
	// Done says that somebody's SET of key has been decided.
	Done(namespace, key string)
}

// Readings knows what Redis clients have read; the table of package compat/resp is one.
type Readings interface {
	// Ask returns what clients at host have done last with the lock under a Redis key. ok is
	// false if the node does not know what it did before it was started again.
	Ask(host, namespace, key string) (found compat.Reading, ok bool)
}

// Check is one condition for a node to be ready.
type Check struct {
	Name string
	// Run returns nil if the condition holds. It must be quick.
	Run func(ctx context.Context) error
	// Advisory marks a condition that is told and does not make the node unready:
	// one that fails on all nodes at once, so that to send requests elsewhere would
	// not help.
	Advisory bool
}
