package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/leases"
	"github.com/lockcluster/lockcluster/internal/tickets"
)

// ErrRules means that a record or an invariant of the lock rules is broken.
var ErrRules = errors.New("the lock rules have stopped")

// Config is what a node needs to know. Only NodeID has to be set.
type Config struct {
	NodeID   string
	GRPCAddr string // published, as the next two
	HTTPAddr string
	RESPAddr string
	Version  string

	// RequestTimeout bounds a call whose context has no deadline (10 s).
	RequestTimeout time.Duration
	// Halt is called once, when the node cannot go on: it must end the process. Until it has,
	// requests fail. nil: they fail until the node is closed.
	Halt   func(error)
	Logger *slog.Logger // nil: discards

	// Granted is called for every lock and command lock that is granted, with its key text or
	// command name, and Migration with the state of the migration: before the node is opened,
	// and whenever it or its epoch has changed. Users is called with all users at the same times. Each
	// may be nil, and must not block.
	Granted   func(namespace string, kind lockcluster.RecordKind, key string)
	Migration func(lockcluster.Migration)
	Users     func([]lockcluster.User)
}

// Node is an embedded lock system. It has the methods of a node of package cluster that
// servers need, with the same errors.
type Node struct {
	cfg    Config
	store  store
	shared shared     // store, if other processes write to it, else nil
	image  *state.Mem // what the store has; only the worker changes it
	// lost is the image when a shared store was found to have lost entries, or perhaps to have;
	// nil otherwise. The next entry begins a term, and raises all counters above those of lost.
	// Only the worker changes it.
	lost         atomic.Pointer[known]
	lostAt       atomic.Pointer[time.Time] // see [Node.LostAt]
	queue        queue
	leases       *leases.Expiry
	tickets      tickets.Watch
	failed       atomic.Pointer[error] // why the node cannot go on
	registration lockcluster.RegisterNode
	away         atomic.Pointer[error] // why a shared store cannot be used now
	refuses      atomic.Bool           // it has failed to take the last entry; reading may work
	// unloaded: all records were to be read again, and were not. The store stands elsewhere than the image. The worker's.
	unloaded bool

	termMu sync.Mutex // guards term
	term   term

	changedMu sync.Mutex    // guards changed
	changed   chan struct{} // closed when the image changes

	ctx    context.Context // ends when the node closes
	cancel context.CancelFunc
	wg     sync.WaitGroup
	closed atomic.Bool
}

// known is what a process knew when its store had lost entries.
type known struct {
	view *state.View
	term uint64
}

// term is a time in which no entry is lost. Its number is in the requests that end leases.
type term struct {
	number uint64
	ctx    context.Context // ends with the term
	end    context.CancelFunc
}

// store keeps the records of a node. The node calls one method at a time.
type store interface {
	// Load puts all records into an empty image and returns at which entry they stand, and the
	// term that goes on or begins.
	Load(ctx context.Context, put func(key string, value []byte)) (index, term uint64, err error)
	// Commit stores all writes of an entry, or none. After an error it is not known which, and
	// the store must not be used any more; see [shared] for one that is shared.
	Commit(ctx context.Context, e *entry) error
	// DiskFull returns an error that wraps [lockcluster.ErrNoSpace] while there is too little
	// space for documents.
	DiskFull() error
	Close() error
}

// shared is a store to which other processes write, too. Its Commit stores an entry only if that
// follows the last one. It may return errBehind and errLost, with which nothing was stored, and
// can be used after any error.
type shared interface {
	store
	// Pull returns all changes since the entry that was committed or pulled last, nil if there
	// are none. It may return errGap and errLost.
	Pull(ctx context.Context) (*entry, error)
	// Pulled notes that the image has the changes of a Pull.
	Pulled(e *entry)
	// Configured returns the term of the last entry that has changed users or settings, as of the last Load or Pull.
	Configured() uint64
}

// open starts a node over a store, which it closes, also after an error.
func open(s store, cfg Config) (_ *Node, err error) {
	n := &Node{cfg: cfg, store: s, image: state.NewMem(), changed: make(chan struct{})}
	n.cfg.RequestTimeout = cmp.Or(n.cfg.RequestTimeout, 10*time.Second)
	if n.cfg.Logger == nil {
		n.cfg.Logger = slog.New(slog.DiscardHandler)
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.shared, _ = s.(shared)
	n.queue.wake = make(chan struct{}, 1)
	n.leases = leases.New(n.endLease, func(yield func(state.Lease) bool) { state.Leases(n.image.View(), yield) })
	loading, cancel := context.WithTimeout(n.ctx, loadTimeout)
	defer cancel()
	if err := n.load(loading); err != nil {
		n.cancel()
		return nil, errors.Join(err, s.Close())
	}
	n.wg.Go(n.work)
	n.registration = lockcluster.RegisterNode{
		NodeID: cfg.NodeID, RaftAddr: embeddedAddr, GRPCAddr: cfg.GRPCAddr, HTTPAddr: cfg.HTTPAddr, RESPAddr: cfg.RESPAddr,
		Version: cfg.Version, FeatureLevel: command.LevelMax,
	}
	if _, err := n.Do(n.ctx, lockcluster.RequestID{}, n.registration); err != nil {
		return nil, errors.Join(fmt.Errorf("register the node: %w", err), n.Close(n.ctx))
	}
	n.wg.Go(n.expire)
	if n.shared != nil {
		n.wg.Go(n.poll)
	}
	return n, nil
}

// loadTimeout bounds the reading of all records.
const loadTimeout = 2 * time.Minute

// expire ends leases, term after term.
func (n *Node) expire() {
	for n.ctx.Err() == nil {
		t := n.currentTerm()
		n.leases.Rescan() // entries of the term before may be lost
		n.leases.Run(t.ctx, t.number)
	}
}

func (n *Node) currentTerm() term {
	n.termMu.Lock()
	defer n.termMu.Unlock()
	return n.term
}

// setTerm begins a term, unless it is the present one.
func (n *Node) setTerm(number uint64) {
	n.termMu.Lock()
	defer n.termMu.Unlock()
	if n.term.number == number {
		return
	}
	if n.term.end != nil {
		n.term.end()
	}
	n.term.number = number
	n.term.ctx, n.term.end = context.WithCancel(n.ctx)
}

// embeddedAddr stands for the Raft address that a registration has to have.
const embeddedAddr = "embedded"

// load reads the records and checks them.
func (n *Node) load(ctx context.Context) error {
	image := state.NewMem()
	var index, term uint64
	err := image.Restore(0, 0, func(put func(string, []byte)) (err error) {
		index, term, err = n.store.Load(ctx, put)
		return err
	})
	if err != nil {
		return err
	}
	image.Update(index, term, func(state.Tx) {})
	if err := state.CheckInvariants(image.View()); err != nil {
		return fmt.Errorf("the records contradict each other: %w; restore them from a backup", err)
	}
	n.image.Replace(image)
	n.tellChanged()
	n.setTerm(term)
	n.tellMigration()
	n.tellUsers()
	return nil
}

func (n *Node) tellUsers() {
	if n.cfg.Users != nil {
		n.image.Read(func(r state.Reader, _ uint64) { n.cfg.Users(state.Users(r)) })
	}
}

func (n *Node) tellMigration() {
	if n.cfg.Migration != nil {
		n.image.Read(func(r state.Reader, _ uint64) { n.cfg.Migration(state.GetMigration(r)) })
	}
}

// Do has req decided and stored, and returns the result. The errors are those of a node of
// package cluster: only [lockcluster.ErrOutcomeUnknown] leaves open whether it was applied.
func (n *Node) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := command.Validate(req); err != nil {
		return lockcluster.Result{}, err
	}
	if err := n.HasSpaceFor(req); err != nil {
		return lockcluster.Result{}, err
	}
	// The worker may still read the request when its caller has given up, and has the bytes back.
	data, err := command.EncodeCommand(id, req)
	if err != nil {
		return lockcluster.Result{}, err
	}
	if o := lockcluster.OriginOf(ctx); o != nil {
		data = command.WithOrigin(data, o)
	}
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	res, err := n.ask(ctx, newCall(ctx, data))
	if err != nil {
		return lockcluster.Result{}, err
	}
	return command.Answer(req, res)
}

// Restore replaces all records by those of a backup, which it takes over, and returns a result
// with the greatest token so far. The backup has been verified. After an error it may have been
// restored or not, but never in part.
func (n *Node) Restore(ctx context.Context, backup *state.Mem) (lockcluster.Result, error) {
	if err := state.CheckInvariants(backup.View()); err != nil {
		return lockcluster.Result{}, fmt.Errorf("check backup: %w", err)
	}
	c := newCall(ctx, nil)
	c.state = backup
	return n.ask(ctx, c)
}

// deadline gives ctx the default deadline if it has none.
func (n *Node) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, n.cfg.RequestTimeout)
}

// Read calls f with a state that contains everything answered before the call, and its log
// index. Writes wait while f runs, so it must not block.
func (n *Node) Read(ctx context.Context, f func(r state.Reader, index uint64)) error {
	if err := n.AwaitCurrent(ctx); err != nil {
		return err
	}
	n.image.Read(f)
	return nil
}

// View returns such a state as an unchanging picture.
func (n *Node) View(ctx context.Context) (*state.View, error) {
	if err := n.AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	return n.image.View(), nil
}

// AwaitCurrent returns when the state, as the node has it, contains everything that was answered before the call.
func (n *Node) AwaitCurrent(ctx context.Context) error {
	if n.shared == nil {
		return n.usable()
	}
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	_, err := n.ask(ctx, newCall(ctx, nil))
	if errors.Is(err, lockcluster.ErrOutcomeUnknown) {
		err = fmt.Errorf("%w: the store did not answer until the deadline", lockcluster.ErrNoLeader)
	}
	return err
}

// StaleView returns the state as the node has it, and at most how old that is.
func (n *Node) StaleView() (*state.View, time.Duration) {
	if n.shared == nil {
		return n.image.View(), 0
	}
	return n.image.View(), pollIdle
}

// StaleRead is [Node.Read] of the state as the node has it.
func (n *Node) StaleRead(f func(r state.Reader, index uint64)) { n.image.Read(f) }

// Await waits until a waiting request has ended, and returns how, as a node of package cluster
// does. The index of the answer that named the ticket is not needed here.
func (n *Node) Await(ctx context.Context, namespace string, ticket, _ uint64) (lockcluster.Result, error) {
	if err := n.usable(); err != nil {
		return lockcluster.Result{}, err
	}
	return n.tickets.Await(ctx, n.ctx, n, namespace, ticket)
}

// AwaitIndex returns when the state, as the node has it, has reached a log index.
func (n *Node) AwaitIndex(ctx context.Context, index uint64) error {
	for {
		n.changedMu.Lock()
		changed := n.changed
		n.changedMu.Unlock()
		if at, _ := n.image.Position(); at >= index {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-n.ctx.Done():
			return lockcluster.ErrClosed
		}
	}
}

// tellChanged wakes those who wait for an index.
func (n *Node) tellChanged() {
	n.changedMu.Lock()
	defer n.changedMu.Unlock()
	close(n.changed)
	n.changed = make(chan struct{})
}

// Leader returns this node: each process decides for itself.
func (n *Node) Leader() (id, grpcAddr string) { return n.cfg.NodeID, n.cfg.GRPCAddr }

// Leading returns 1, a context that ends when the node closes, and a channel that is never closed:
// every process may serve.
func (n *Node) Leading() (term uint64, ended context.Context, changed <-chan struct{}) {
	return 1, n.ctx, nil
}

// Address returns the gRPC address that a process has registered, empty if it has not.
func (n *Node) Address(id string) (addr string) {
	n.image.Read(func(r state.Reader, _ uint64) {
		node, _ := state.GetNode(r, id)
		addr = node.GRPCAddr
	})
	return addr
}

// OtherAddresses returns the gRPC addresses of all other processes that have ever registered.
func (n *Node) OtherAddresses() (addrs []string) {
	n.image.Read(func(r state.Reader, _ uint64) {
		state.Nodes(r, func(node lockcluster.RegisterNode) bool {
			if node.NodeID != n.cfg.NodeID && node.GRPCAddr != "" && node.GRPCAddr != n.cfg.GRPCAddr {
				addrs = append(addrs, node.GRPCAddr)
			}
			return true
		})
	})
	return addrs
}

// Size returns 1: no other process is needed.
func (n *Node) Size() int { return 1 }

// TakesOrigins implements the node of [controller.Controller].
func (n *Node) TakesOrigins(context.Context) (bool, error) { return true, nil }

// DiskFull returns an error that wraps [lockcluster.ErrNoSpace] while documents are refused.
func (n *Node) DiskFull() error { return n.store.DiskFull() }

// HasSpaceFor is DiskFull for a request that only adds data.
func (n *Node) HasSpaceFor(req lockcluster.Request) error {
	if !command.Grows(req) {
		return nil
	}
	return n.DiskFull()
}

// Ready returns why the node cannot serve, nil if it can.
func (n *Node) Ready() error {
	if err := n.away.Load(); err != nil {
		return *err
	}
	return n.usable()
}

func (n *Node) usable() error {
	if err := n.failed.Load(); err != nil {
		return *err
	}
	if n.closed.Load() {
		return lockcluster.ErrClosed
	}
	return nil
}

// fail notes that the node cannot go on, and has the process ended.
func (n *Node) fail(err error) {
	refused := fmt.Errorf("%w: %w", lockcluster.ErrClosed, err)
	if n.failed.CompareAndSwap(nil, &refused) && n.cfg.Halt != nil {
		n.cfg.Halt(err)
	}
}

// endLease has the end of a lease decided. It reports whether the state has ignored it.
func (n *Node) endLease(ctx context.Context, req lockcluster.Expire) (ignored bool) {
	res, err := n.Do(ctx, lockcluster.RequestID{}, req)
	return err == nil && res.Status == lockcluster.StatusIgnored
}

// Close stops the node: it rejects new calls, has those decided that wait, as long as ctx lasts,
// and closes the store. The second and later calls return [lockcluster.ErrClosed].
func (n *Node) Close(ctx context.Context) error {
	if !n.closed.CompareAndSwap(false, true) {
		return lockcluster.ErrClosed
	}
	n.queue.close()
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		n.queue.drain()
	}()
	select {
	case <-drained:
	case <-ctx.Done():
	}
	n.cancel()
	n.wg.Wait()
	return n.store.Close()
}
