package backends

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/boltdb"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/backends/redis"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Backend is one lock system over one namespace. All methods are safe for
// concurrent use.
type Backend interface {
	// Kind is its name for [Open].
	Kind() string
	// Do decides one request, from Acquire to Txn, Import, Mirror or Routed, and
	// makes it durable before it answers. now is the leader's wall clock.
	// A fence above all before it raises the store's.
	//
	// Errors: [lockcluster.ErrFenced] and [lockcluster.ErrOverloaded], nothing was done;
	// [lockcluster.ErrLegacyUnavailable], which says whether anything was.
	Do(ctx context.Context, f Fence, now time.Time, req lockcluster.Request) (lockcluster.Result, error)
	// Read calls f with the present locks, command locks and documents. When
	// other processes write to the store, each read by f is of another moment. The
	// records that f has read are valid only if Read returns nil. Those named
	// in together are fetched at once before f is called; any other one may cost an
	// exchange with the store, and wait for the calls before it.
	Read(ctx context.Context, f func(r state.Reader), together ...lockcluster.RecordRef) error
	// View returns a consistent, immutable view of all records.
	View(ctx context.Context) (*state.View, error)
	// Raise makes the store reject every lower fence from now on. Later answers
	// include everything that was written under a lower one.
	Raise(ctx context.Context, f Fence) error
	// Check reports whether the backend could serve now.
	Check(ctx context.Context) error
	// Unreadable lists the stored records that are left alone: they cannot be
	// read, or contradict others. A request that needs one is refused.
	Unreadable(ctx context.Context) ([]UnreadableRecord, error)
	// Identity reads the id and the fence of the store. It changes nothing.
	Identity(ctx context.Context) (Identity, error)
	// Adopt gives the store an id and raises its fence, in one step. It returns a
	// [lockcluster.ErrOtherStore] if the store has an id that the claim does not cover.
	Adopt(ctx context.Context, f Fence, c Claim) error
	// Close ends what waits with [lockcluster.ErrClosed].
	Close() error
}

// These are defined beside the stores, which use them too.
type (
	// Fence orders the writers of a legacy store: the raft term of the leader,
	// then the epoch of the migration state.
	Fence = store.Fence
	// Claim gives a store an id.
	Claim = store.Claim
	// Identity is the id and the fence of a store.
	Identity = store.Identity
	// UnreadableRecord is a stored record that is left alone. It never holds the value.
	UnreadableRecord = store.UnreadableRecord
)

// The ids that a [Claim] may replace, beside those of stores.
const (
	NoStore  = store.NoStore  // a store without an id
	AnyStore = store.AnyStore // any store
)

// The errors of this package, beside those of the root package.
var (
	// ErrInUse means that another process has the file open.
	ErrInUse = boltdb.ErrInUse
	// ErrEvicts means that a Redis may lose locks, though it can be used.
	ErrEvicts = redis.ErrEvicts
	// ErrUnknownBackend means that there is no backend of that name.
	ErrUnknownBackend = errors.New("unknown backend")
)

// Options says which backend to open, and how.
type Options struct {
	// Backend is its name, see [Names].
	Backend string
	// Namespace is what it covers. Default: that of the URL's Redis database,
	// or [lockcluster.DefaultNamespace].
	Namespace string
	// Path is the atlantis.db (boltdb).
	Path string
	// Create makes the file, with Atlantis's buckets, if it is not there.
	Create bool
	// URL is the address (redis), see [redis.ParseURL].
	URL string
	// Timeout bounds one exchange with the store; default 5 s.
	Timeout time.Duration
}

const (
	kindBolt       = "boltdb"
	kindRedis      = "redis"
	timeoutDefault = 5 * time.Second
)

var openers = map[string]func(context.Context, Options) (Backend, error){
	kindBolt:  openBolt,
	kindRedis: openRedis,
}

// Names returns the names of the backends, in order.
func Names() []string {
	names := make([]string, 0, len(openers))
	for name := range openers {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// Open opens the backend that o names. A boltdb is read as a whole, and is
// locked until it is closed; a redis need not be reachable yet.
//
// Errors: [ErrUnknownBackend], [ErrInUse], [lockcluster.ErrInvalid].
func Open(ctx context.Context, o Options) (Backend, error) {
	open := openers[o.Backend]
	if open == nil {
		return nil, fmt.Errorf("%w %q: the known ones are %s", ErrUnknownBackend, o.Backend, strings.Join(Names(), " and "))
	}
	ns, err := NamespaceOf(o)
	if err != nil {
		return nil, err
	}
	if err := lockcluster.ValidateNamespace(ns); err != nil {
		return nil, err
	}
	o.Namespace = ns
	if o.Timeout == 0 {
		o.Timeout = timeoutDefault
	}
	return open(ctx, o)
}

func openBolt(ctx context.Context, o Options) (Backend, error) {
	s, err := boltdb.Open(o.Path, o.Create)
	if err != nil {
		return nil, err
	}
	return newLegacy(kindBolt, o.Namespace, s, boltdb.Bucket, o.Timeout).start(ctx)
}

func openRedis(ctx context.Context, o Options) (Backend, error) {
	address, err := redis.ParseURL(o.URL)
	if err != nil {
		return nil, err
	}
	b := newLegacy(kindRedis, o.Namespace, redis.Open(address, o.Timeout), redis.Bucket, o.Timeout)
	b.shared, b.img.shared, b.img.usable = true, true, redis.Usable
	if address.IsCluster() {
		b.slot = redis.Slot
	}
	return b.start(ctx)
}

// NamespaceOf returns what a backend with these options covers, without opening
// it.
func NamespaceOf(o Options) (string, error) {
	if o.Backend != kindRedis || o.Namespace != "" {
		return cmp.Or(o.Namespace, lockcluster.DefaultNamespace), nil
	}
	address, err := redis.ParseURL(o.URL)
	if err != nil {
		return "", err
	}
	return lockcluster.NamespaceOfDatabase(address.Database()), nil
}
