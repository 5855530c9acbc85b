// Package carry moves archives of pull requests between agents. Plans contain Terraform state, so archives travel
// only over the agents' own encrypted connections; the cluster learns their digests.
//
// The receiver always fetches, and verifies each blob as it stores it.
package carry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/agent/internal/archive"
	"github.com/lockcluster/lockcluster/agent/internal/ledger"
	"github.com/lockcluster/lockcluster/agent/internal/peer"
	"github.com/lockcluster/lockcluster/agent/internal/space"
)

// Prefix begins the paths that [Carrier.ServeHTTP] serves.
const Prefix = "/lockcluster/"

const (
	transferTimeout = 10 * time.Minute
	// workersMax limits the archives that are packed at one time, and likewise those that are restored.
	workersMax  = 2
	replicaPoll = 250 * time.Millisecond
	listSizeMax = 1 << 20
)

// Carrier packs, copies and restores the archives of one replica.
type Carrier struct {
	store     *archive.Store
	self      ledger.Replica
	mirror    *ledger.Mirror
	transport http.RoundTripper

	packing, restoring chan struct{}
}

// New returns a carrier.
func New(store *archive.Store, self ledger.Replica, mirror *ledger.Mirror, peers *peer.Network) *Carrier {
	return &Carrier{
		store: store, self: self, mirror: mirror, transport: peers.Transport,
		packing: make(chan struct{}, workersMax), restoring: make(chan struct{}, workersMax),
	}
}

func limited(ctx context.Context, workers chan struct{}, work func() error) error {
	select {
	case workers <- struct{}{}:
		defer func() { <-workers }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Pack archives a pull request's files and returns the digest.
func (c *Carrier) Pack(ctx context.Context, id ledger.PullID) (digest string, err error) {
	err = limited(ctx, c.packing, func() error {
		digest, err = c.store.Pack(ctx, id.Repo, id.Number)
		return err
	})
	return digest, err
}

// Copy returns when another replica has stored a local archive.
func (c *Carrier) Copy(ctx context.Context, digest string, to ledger.Replica) error {
	query := url.Values{"digest": {digest}, "from": {c.self.Boot}}
	if space.IsMove(ctx) {
		query.Set("move", "1")
	}
	return c.call(ctx, to, http.MethodPost, "copy", query, func(io.Reader) error { return nil })
}

// Restore replaces a pull request's files with an archive that this or any other running replica has.
func (c *Carrier) Restore(ctx context.Context, id ledger.PullID, digest string) error {
	return limited(ctx, c.restoring, func() error {
		err := c.store.Restore(ctx, digest, id.Repo, id.Number)
		for _, from := range c.others() {
			if err == nil || errors.Is(err, archive.ErrOtherPath) || errors.Is(err, archive.ErrIncomplete) {
				break
			}
			if c.fetch(space.ForMove(ctx), from, digest) == nil {
				err = c.store.Restore(ctx, digest, id.Repo, id.Number)
			}
		}
		return err
	})
}

// others returns the replicas that can have this one's archives.
func (c *Carrier) others() []ledger.Replica {
	return slices.DeleteFunc(c.mirror.Replicas(), func(r ledger.Replica) bool { return r.Boot == c.self.Boot || r.Paths != c.self.Paths })
}

// Keep deletes all archives but these and the most recent.
func (c *Carrier) Keep(digests []string) error { return c.store.Keep(digests) }

// Used returns the size of all archives.
func (c *Carrier) Used() int64 { return c.store.Used() }

// fetch stores the blobs of an archive that are missing here.
func (c *Carrier) fetch(ctx context.Context, from ledger.Replica, digest string) error {
	if c.store.Complete(digest) {
		return nil
	}
	var blobs []string
	err := c.call(ctx, from, http.MethodGet, "blobs", url.Values{"digest": {digest}}, func(body io.Reader) error {
		return json.NewDecoder(io.LimitReader(body, listSizeMax)).Decode(&blobs)
	})
	for _, blob := range blobs {
		if err == nil && !c.store.Has(blob) {
			err = c.call(ctx, from, http.MethodGet, "blob", url.Values{"digest": {blob}}, func(body io.Reader) error { return c.store.Put(ctx, blob, body) })
		}
	}
	return err
}

// call sends a request to a replica. It gives up when that replica's record expires.
func (c *Carrier) call(ctx context.Context, to ledger.Replica, method, path string, query url.Values, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	go func() {
		for _, running := c.replica(to.Boot); running && ledger.Sleep(ctx, replicaPoll); _, running = c.replica(to.Boot) {
		}
		cancel()
	}()
	req, err := http.NewRequestWithContext(ctx, method, peer.URL(to).String()+Prefix+path+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
		return fmt.Errorf("replica %s: %s", to.Name, strings.TrimSpace(string(text)))
	}
	return read(resp.Body)
}

func (c *Carrier) replica(boot string) (ledger.Replica, bool) {
	replicas := c.mirror.Replicas()
	if i := slices.IndexFunc(replicas, func(r ledger.Replica) bool { return r.Boot == boot }); i >= 0 {
		return replicas[i], true
	}
	return ledger.Replica{}, false
}

// ServeHTTP serves other agents, and nobody else.
func (c *Carrier) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !peer.IsPeer(r) {
		http.NotFound(w, r)
		return
	}
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(transferTimeout))
	if err := c.serve(w, r, r.URL.Query().Get("digest")); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (c *Carrier) serve(w http.ResponseWriter, r *http.Request, digest string) error {
	switch strings.TrimPrefix(r.URL.Path, Prefix) {
	case "copy":
		ctx := r.Context()
		if r.URL.Query().Has("move") {
			ctx = space.ForMove(ctx)
		}
		if from, ok := c.replica(r.URL.Query().Get("from")); ok {
			return c.fetch(ctx, from, digest)
		}
		return errors.New("the sender is not running")
	case "blobs":
		blobs, err := c.store.Blobs(digest)
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(blobs)
	case "blob":
		blob, err := c.store.Get(digest)
		if err != nil {
			return err
		}
		defer blob.Close()
		_, _ = io.Copy(w, blob) // the receiver verifies the digest
		return nil
	}
	return errors.New("unknown request")
}
