// Package front is the Redis server that one Atlantis connects to. It implements only the commands that Atlantis
// sends, on top of the cluster's Go client.
//
// It sees every GET of its Atlantis, so a DEL becomes the release of the grant that was read, identified by its
// token. Releases and status writes are therefore idempotent, and the front retries them until they are committed,
// also after it has had to answer Atlantis. No answer makes go-redis retry.
package front

import (
	"context"
	"log/slog"
	"net"
	"sync"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// connectionsMax is far above go-redis's pool of ten connections per CPU.
const connectionsMax = 4096

// Owners says which pull requests this replica may work on.
type Owners interface {
	// Owned returns nil unless this replica owns the pull request. See [ledger.PullID.Among] for its host.
	Owned(id ledger.PullID) Pull
	// Queueing reports whether a plan that finds a lock held would wait for it.
	Queueing(ctx context.Context) bool
	// Probing returns the pull requests that need a call of [Pull.Unlocked].
	Probing() []ledger.PullID
	// Writers returns the commands that may write the status, also those of a former ownership.
	Writers(id ledger.PullID) []ledger.Command
}

// Pull is one ownership of a pull request.
type Pull interface {
	Fence() ledger.Fence
	Seen() *SeenLocks
	// Reading is called for each GET of the status.
	Reading()
	// ReadFailed is called when the cluster has not answered such a GET, before Atlantis is told.
	ReadFailed()
	// Writing is called before each write, and done when it is committed or abandoned.
	Writing() (done func())
	// Stored is called when a status that Atlantis wrote is committed, before Atlantis is answered.
	Stored(Stored)
	// Unlocking reports whether Atlantis may be executing a command that deletes the pull request's locks.
	Unlocking() bool
	// Unlocked is called when Atlantis executes an unlock of the pull request.
	Unlocked()
	// Wait is called when a lock is refused. If the pull request joins its queue, or cannot, outcome says so.
	Wait(ctx context.Context, req lockcluster.Acquire) (outcome string, granted bool)
}

// Stored describes a committed status write.
type Stored struct {
	Written []byte // as Atlantis sent it
	Index   uint64 // log index just before the write
	// Released has the key texts of the locks that the command released and did not take again.
	Released []string
	// Discarded is set if the write was late or the preceding read failed. Atlantis may then have skipped
	// steps such as the policy check, so all plans were discarded.
	Discarded bool
}

// Config configures a [Front].
type Config struct {
	Store    *ledger.Store
	Owners   Owners // nil: nothing is fenced
	Password string // empty: none is required
	Redact   bool   // remove the credentials of URLs from stored values
	Log      *slog.Logger
}

// Front serves one Atlantis.
type Front struct {
	Config
	backlog  backlog
	readings readings
	scans    scans
	pulls    pullNotes
}

// New returns a front. Its retries end with ctx.
func New(ctx context.Context, cfg Config) *Front {
	return &Front{Config: cfg, backlog: backlog{ctx: ctx, log: cfg.Log, last: map[string]*write{}}}
}

// Serve accepts connections until ctx ends, and closes the listener.
func (f *Front) Serve(ctx context.Context, l net.Listener) {
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	var conns sync.WaitGroup
	defer conns.Wait()
	slots := make(chan struct{}, connectionsMax)
	for ctx.Err() == nil {
		nc, err := l.Accept()
		if err != nil {
			ledger.Sleep(ctx, acceptPause)
			continue
		}
		select {
		case slots <- struct{}{}:
			conns.Go(func() {
				f.serveConn(ctx, nc)
				<-slots
			})
		default:
			_ = nc.Close()
		}
	}
}

// Backlog returns the number of writes that are not committed yet.
func (f *Front) Backlog() int { return f.backlog.size() }

// unowned stands in where there is nothing to fence: without [Owners], and for a lock or an API run that belongs to
// no pull request.
type unowned struct{}

func (unowned) Fence() ledger.Fence { return ledger.Fence{} }
func (unowned) Seen() *SeenLocks    { return nil }
func (unowned) Reading()            {}
func (unowned) ReadFailed()         {}
func (unowned) Writing() func()     { return func() {} }
func (unowned) Stored(Stored)       {}
func (unowned) Unlocking() bool     { return true }
func (unowned) Unlocked()           {}

func (unowned) Wait(context.Context, lockcluster.Acquire) (string, bool) { return "", false }

// pull returns the ownership under which Atlantis may work on a pull request.
func (f *Front) pull(id ledger.PullID) (Pull, error) {
	if f.Owners == nil || id.Number <= 0 {
		return unowned{}, nil
	}
	if p := f.Owners.Owned(id); p != nil {
		return p, nil
	}
	return nil, ledger.ErrFenced
}
