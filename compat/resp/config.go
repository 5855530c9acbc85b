package resp

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/kept"
)

// System is the node as the server needs it. All methods may be called from many
// goroutines, answer on any node, and return when ctx ends.
type System interface {
	// Do has a request decided. A zero id lets the node choose one.
	Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error)
	// Read calls f with a state that holds every request answered before. f is
	// short and does not block.
	Read(ctx context.Context, f func(r state.Reader, index uint64)) error
	// View returns such a state to keep.
	View(ctx context.Context) (*state.View, error)
}

// Node is a node of the cluster as CLUSTER SLOTS announces it.
type Node struct {
	ID     string
	Addr   string // host:port of its Redis server, as clients dial it
	Leader bool
	Self   bool // the node that is asked
	Live   bool // false keeps it out of CLUSTER SLOTS
}

// Config is what the server needs to know. Zero values take the defaults written
// beside them.
type Config struct {
	Addr string // host:port to listen on; port 0 picks one
	// Certificates encrypt the connections; nil: nothing is encrypted.
	Certificates *auth.Certificates
	// Users say who a client is, and what it may do; nil: every client may do everything.
	Users *auth.Users

	// ExactRepoMatch answers SCAN MATCH pr/<repository>* of go-redis with that
	// repository's locks only. nil means true.
	ExactRepoMatch *bool
	// RedactStoredCredentials removes the user-info of URLs from every value
	// before it is stored. Values then do not come back byte for byte.
	RedactStoredCredentials bool

	ValueSizeMax int           // bytes of one argument; 8 MiB
	ConnsMax     int           // maximum concurrent connections; 10,000, fewer if the process may open few files
	ScriptLimit  time.Duration // run time of a script; 5 s
	ScriptMemory int64         // bytes by which scripts may let the heap grow; 256 MiB
	HoldLimit    time.Duration // how long a request waits for a leader; 2.5 s
	StallLimit   time.Duration // how long a client may leave the next part of an answer unread; 15 s

	// Budget is the memory for large commands and answers of all connections;
	// other servers may share it. nil: 512 MiB.
	Budget *backpressure.Budget

	// Reservations is the memory of who is about to take which lock; it belongs on
	// the leader. nil: this node's own, which is right for a single node.
	Reservations Reservations
	// Readings is the memory of what clients have read. nil: one of the server's own.
	Readings *Readings
	// OtherReadings asks the other nodes for their [Readings.Ask]; all is false if
	// one of them does not answer. nil: there are no others.
	OtherReadings func(ctx context.Context, host, namespace, key string) (found []compat.Reading, all bool)
	// Kept receives the locks that a DEL may have been meant to release and did not. nil: they are only logged.
	Kept *kept.Table
	// Ready returns why this node cannot serve locks; INFO then does not call it a master. nil: it always can.
	Ready func(ctx context.Context) error
	// Nodes lists the cluster. nil: this node alone.
	Nodes func() []Node
	// Upgraded reports whether all nodes are at log level 9 or above. Until then SCAN and GET treat the lock of an
	// owner id like any other, because a client may send each to a different node. nil: they are.
	Upgraded func() bool

	Logger     *slog.Logger          // nil: discards
	Registerer prometheus.Registerer // nil: no metrics
	Version    string                // shown by INFO
}

func (c Config) withDefaults() Config {
	c.ValueSizeMax = cmp.Or(c.ValueSizeMax, lockcluster.ValueSizeMax)
	c.ConnsMax = cmp.Or(c.ConnsMax, backpressure.ConnectionsMax(10_000, backpressure.RedisShare))
	c.ScriptLimit = cmp.Or(c.ScriptLimit, 5*time.Second)
	c.ScriptMemory = cmp.Or(c.ScriptMemory, 256<<20)
	c.HoldLimit = cmp.Or(c.HoldLimit, 2500*time.Millisecond)
	c.StallLimit = cmp.Or(c.StallLimit, backpressure.StallLimit)
	if c.Budget == nil {
		c.Budget = backpressure.NewBudget(backpressure.SizeDefault)
	}
	if c.ExactRepoMatch == nil {
		yes := true
		c.ExactRepoMatch = &yes
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Users == nil {
		c.Users = auth.NewUsers(true)
	}
	if c.Upgraded == nil {
		c.Upgraded = func() bool { return true }
	}
	if c.Readings == nil {
		c.Readings = NewReadings()
	}
	if c.Reservations == nil {
		c.Reservations = NewReservationTable(nil, 0)
	}
	return c
}

// Validate reports the first thing in c that cannot work, and what to change.
// It applies the defaults before it looks.
func (c Config) Validate() error {
	c = c.withDefaults()
	switch {
	case c.Addr == "":
		return fmt.Errorf("redis address is not set: give --resp-addr host:port")
	case c.ValueSizeMax < 1<<10 || c.ValueSizeMax > lockcluster.ValueSizeMax:
		return fmt.Errorf("redis value limit %d: use 1 KiB to 8 MiB", c.ValueSizeMax)
	case c.ConnsMax < 1 || c.ScriptMemory < 1<<20:
		return fmt.Errorf("redis limits: connections must be above 0, script memory at least 1 MiB")
	case c.ScriptLimit < 0 || c.HoldLimit < 0 || c.StallLimit < 0:
		return fmt.Errorf("redis time limits must not be negative")
	}
	return nil
}
