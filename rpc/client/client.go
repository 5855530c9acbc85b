package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/command"
	"github.com/lockcluster/lockcluster/internal/requestid"
	"github.com/lockcluster/lockcluster/rpc/internal/wire"
)

// Config says where the cluster is and how patient the client is.
type Config struct {
	// Endpoints are gRPC addresses (host:port) of nodes, one or more. The client
	// follows the leader to addresses that are not among them.
	Endpoints []string
	// Timeout is the deadline of a call whose context has none (10 s). Streams
	// (listings, backups) may take longer as long as they go on.
	Timeout time.Duration
	// RefusedTimeout, if not 0, ends a call early for which nothing listens at any
	// endpoint.
	RefusedTimeout time.Duration
	// TryTimeout is how long one try may take before another node is asked
	// (2 s); it doubles with each try of a call.
	TryTimeout time.Duration
	// Connections is the largest number of connections to one node (8); there is
	// one for every 64 calls in flight.
	Connections int
	// Unary makes each request a call of its own. Without it requests travel together over
	// one stream to each node, which takes less than half the processor time.
	Unary bool
	TLS   *tls.Config // nil: no TLS
	// Token is that of the user who sends the requests; empty: the certificate of TLS says who it is, if
	// anything has to.
	Token string
	// CurrentTLS and CurrentToken, if set, replace TLS for each new connection and Token for each call, so that
	// both can be rotated. TLS must be set too. They are called concurrently, and CurrentToken must not block.
	CurrentTLS   func() *tls.Config
	CurrentToken func() string
	// WithValues asks for stored values in results and listings. They come
	// without the user-info of URLs and the pull request's text.
	WithValues bool
	// ExactValues makes reads and listings return the stored bytes unchanged, credentials included.
	// It takes the role client.
	ExactValues bool
	// FixedEndpoints restricts the client to Endpoints, which may be load balancers: it does not follow
	// the leader, and it reconnects when a node fails.
	FixedEndpoints bool
}

// Client talks to a cluster. It is safe for concurrent use; one per process
// and cluster is enough.
type Client struct {
	cfg      Config
	pool     *pool
	sequence *requestid.Sequence
}

// New returns a client. It does not wait for a connection: that no node can be
// reached shows in the calls, which try until their deadline.
func New(cfg Config) (*Client, error) {
	if len(cfg.Endpoints) == 0 {
		return nil, fmt.Errorf("%w: no endpoints: name at least one node's gRPC address (host:port)", lockcluster.ErrInvalid)
	}
	if (cfg.Token != "" || cfg.CurrentToken != nil) && cfg.TLS == nil {
		return nil, fmt.Errorf("%w: a token is only sent over TLS: set TLS, too", lockcluster.ErrInvalid)
	}
	cfg.Timeout = cmp.Or(cfg.Timeout, 10*time.Second)
	cfg.TryTimeout = cmp.Or(cfg.TryTimeout, 2*time.Second)
	cfg.Connections = cmp.Or(cfg.Connections, 8)
	pool, err := newPool(cfg)
	if err != nil {
		return nil, err
	}
	return &Client{cfg: cfg, pool: pool, sequence: requestid.New(requestid.NewClientID())}, nil
}

// ID returns the client id of the requests that the client numbers itself.
func (c *Client) ID() string { return c.sequence.ClientID }

// LeaderAddr returns the address of the node that answered as the leader last,
// empty if that is not known.
func (c *Client) LeaderAddr() string {
	if e := c.pool.leader.Load(); e != nil {
		return e.addr
	}
	return ""
}

// Close closes all connections. Calls in flight fail; the outcome of mutations
// among them is unknown.
func (c *Client) Close() error { return c.pool.close() }

// Do has req decided and returns its result. With the zero id the client gives
// the request a number of its own, which makes it exactly-once however often it
// has to be sent; another id is used as it is, and its errors say nothing of earlier calls.
//
// The errors: [lockcluster.ErrInvalid], [lockcluster.ErrOverloaded] and
// [lockcluster.ErrNoLeader] mean that nothing was proposed, as does [lockcluster.ErrClosed]
// by itself. An [OutcomeUnknownError] means that it may or may not be applied,
// and carries the id to ask again with, which may fail in the same way; the client
// keeps that id good for a minute, or until 10,000 requests have followed. After that the result
// may be [lockcluster.StatusForgotten], which leaves open what was done. Ending ctx takes
// nothing back that was sent; with a ctx that has ended already nothing is sent.
func (c *Client) Do(ctx context.Context, id lockcluster.RequestID, req lockcluster.Request) (lockcluster.Result, error) {
	if err := command.Validate(req); err != nil {
		return lockcluster.Result{}, err
	}
	own := id.IsZero()
	if own {
		id = c.sequence.Begin()
	}
	m, err := wire.NewMutation(id, req, c.cfg.WithValues)
	if err == nil {
		err = c.call(ctx, kindMutation, m.Method, m.In, m.Out)
	}
	if r, _ := req.(lockcluster.SetMaintenance); r.Freeze && errors.Is(err, lockcluster.ErrInvalid) { // it passed Validate
		err = fmt.Errorf("the node does not support a freeze: upgrade all nodes (%w)", err)
	}
	again := !own && id.ClientID == c.sequence.ClientID
	unknown := err != nil && (again || classify(err) == classUnknown) // this try says nothing of those before it
	if own || again {
		c.sequence.End(id.Sequence, unknown)
	}
	switch {
	case unknown:
		return lockcluster.Result{}, &OutcomeUnknownError{ID: id, Err: err}
	case err != nil:
		return lockcluster.Result{}, err
	}
	return wire.ResultFromPB(m.Out.GetResult()), nil
}
