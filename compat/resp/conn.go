package resp

import (
	"errors"
	"io"
	"net"
	"os"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/auth"
	"github.com/lockcluster/lockcluster/internal/backpressure"
	"github.com/lockcluster/lockcluster/internal/plainport"
)

// conn is one connection. Its own goroutine uses everything; the server's clock
// looks at deadline and progress too.
type conn struct {
	s    *Server
	net  net.Conn
	host string // address without port
	id   int64
	born time.Time

	guard guard
	out   writer

	progress backpressure.Progress // of the client; the server's clock looks at it
	held     int64                 // of the budget, for the answer to the present command
	cut      atomic.Bool           // disconnected by the clock

	deadline deadline
	request  timed     // the context of the request that is running
	now      time.Time // when it began
	answered time.Time // when the client was sent the newest answers that it can have had before the present command; zero: none
	first    bool      // the present command is the first of its pipeline
	refused  bool      // that one was refused because it may be late
	// leaderless: a command was refused because this node has no leader.
	leaderless bool
	decided    bool // the system has been asked to decide a request of the present command
	pipeline   pipeline

	authenticated bool
	proof         auth.Proof     // of who the client is
	who           *auth.Identity // for the present command
	closing       bool           // after the answers that are gathered
	db            int
	namespace     string
	name          string
	libName       string
	libVersion    string
	goRedis       bool // by libName; Atlantis's client
	lastCommand   string

	multi    multi
	silent   bool // CLIENT REPLY OFF
	skip     bool // CLIENT REPLY SKIP came before the present command
	seen     seen[reading]
	got      gotGrant
	delivery *delivery
	heard    map[name]heard                // for the present command
	meant    map[reading]lockcluster.Token // the grants that the present command may delete

	get getter // scratch of the commonest command

	interrupted atomic.Bool // no further request shall be read
}

func newConn(s *Server, nc net.Conn) *conn {
	c := &conn{
		s: s, net: nc, id: s.nextConn.Add(1), born: time.Now(),
		authenticated: s.cfg.Users.Open(), namespace: lockcluster.DefaultNamespace,
		seen: newSeen(), host: backpressure.HostOf(nc.RemoteAddr()), delivery: &delivery{conn: nc},
	}
	c.guard = guard{
		r: nc, sizeMax: s.cfg.ValueSizeMax, authenticated: c.authenticated,
		take: c.take, give: s.cfg.Budget.Give, progress: &c.progress, received: s.metrics.received,
	}
	if s.cfg.Certificates == nil {
		c.guard.r = plainport.Watch(nc, "Redis", "-ERR this port does not use TLS\r\n", s.log)
	}
	c.out = writer{conn: nc, budget: s.cfg.Budget, progress: &c.progress, sent: s.metrics.sent}
	c.deadline = deadline{parent: s.ctx, gone: func() bool { return closedByClient(nc) }}
	c.get.bind(c)
	return c
}

// take waits for n bytes of the budget, as long as a request waits for a leader.
func (c *conn) take(n int64) (taken int64, ok bool) {
	c.renew()
	return c.s.cfg.Budget.Take(&c.request, n)
}

// hold takes n bytes of the budget for the answer to the present command. It
// reports false if there was no room in time. Small answers need none.
func (c *conn) hold(n int64) bool {
	if n = min(n, c.s.cfg.Budget.Size()); n <= max(c.held, keepSize) {
		return true
	}
	taken, ok := c.take(n - c.held)
	c.held += taken
	return ok
}

// holdAll is [conn.hold] for an answer of n bytes that is in memory as a whole, not stored values that are
// sent one after the other. It refuses one that is larger than the budget.
func (c *conn) holdAll(n int64) (bad reply) {
	if n > c.s.cfg.Budget.Size() {
		return errorf("ERR the answers have more than %d bytes", c.s.cfg.Budget.Size())
	}
	if !c.hold(n) {
		return errReply(textBudget)
	}
	return reply{}
}

// cutOff disconnects a client that leaves its answers unread, or a large
// command half sent. The clock calls it.
func (c *conn) cutOff() {
	if c.cut.Swap(true) {
		return
	}
	c.s.metrics.stalled.Inc()
	c.s.log.Info("redis client disconnected: it did not read its answer or complete its command", "conn", c.id, "addr", c.net.RemoteAddr().String())
	_ = tcpConn(c.net).Close() // TLS would wait to say goodbye
}

// loginLimit is how long a connection may stay without AUTH.
const loginLimit = 30 * time.Second

// login lets the connection in.
func (c *conn) login() {
	if c.authenticated {
		return
	}
	c.authenticated, c.guard.authenticated = true, true
	_ = c.net.SetReadDeadline(time.Time{})
	if c.interrupted.Load() {
		c.interrupt()
	}
}

// logout makes it unknown again, if it had to say who it is.
func (c *conn) logout() {
	c.proof = auth.Proof{}
	if c.s.cfg.Users.Open() {
		return
	}
	if c.authenticated { // or RESET would give it more time
		_ = c.net.SetReadDeadline(time.Now().Add(loginLimit))
	}
	c.authenticated, c.guard.authenticated = false, false
	if c.interrupted.Load() {
		c.interrupt()
	}
}

// interrupt makes the connection end after the request that is running.
func (c *conn) interrupt() {
	c.interrupted.Store(true)
	_ = c.net.SetReadDeadline(time.Unix(1, 0)) // wakes a waiting read
}

// serve answers requests until the client goes, breaks the protocol or the
// server stops.
func (c *conn) serve() {
	defer func() {
		if p := recover(); p != nil {
			c.s.metrics.panics.Inc()
			c.s.log.Error("redis connection ended by a bug", "conn", c.id, "stack", string(debug.Stack()))
		}
		c.endMulti()
		c.guard.close()
		c.out.close()
		c.deadline.close()
		c.delivery.close(c.now)
		_ = c.net.Close()
	}()
	if !c.authenticated {
		_ = c.net.SetReadDeadline(c.born.Add(loginLimit))
	}
	for !c.closing && !c.interrupted.Load() {
		commands, err := c.guard.commands()
		if err != nil {
			c.ended(err)
			return
		}
		c.delivery.noteRead()
		begins := c.beginsPipeline()
		for i, cmd := range commands {
			c.first = begins && i == 0
			c.serveOne(cmd.Args)
			if c.closing || c.out.err != nil {
				break
			}
			c.out.spill()
		}
		c.endRead()
		if c.out.flush() != nil {
			return
		}
		if !c.pipeline.rest {
			c.delivery.answered.Store(c.delivery.commands.Load())
		}
		if c.leaderless && c.goRedis {
			return // its pool would go on with this node, though others may have a leader
		}
	}
}

// ended tells the client why it is closed, if it is the client's doing.
func (c *conn) ended(err error) {
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed), errors.Is(err, os.ErrDeadlineExceeded):
		return
	case errors.Is(err, errBudget):
		c.s.metrics.errors("TRYAGAIN")
		c.out.write(&reply{kind: kindError, text: err.Error()})
	case strings.HasPrefix(err.Error(), "Protocol error"): // the guard's or redcon's
		c.s.metrics.protocolErrors.Inc()
		c.s.log.Debug("redis client breaks the protocol", "conn", c.id, "addr", c.net.RemoteAddr().String(), "err", err)
		c.out.write(&reply{kind: kindError, text: "ERR " + err.Error()})
	default:
		return
	}
	_ = c.out.flush()
}

// serveOne answers one command; a bug in a command costs its client an error,
// and nobody else anything.
func (c *conn) serveOne(args [][]byte) {
	if len(args) == 0 {
		return
	}
	c.now = time.Now()
	c.delivery.commands.Add(1)
	cmd := c.s.table.lookup(args[0])
	mark := len(c.out.b)
	defer func() {
		c.deadline.end()
		c.s.cfg.Budget.Give(c.held)
		c.held, c.get.value, c.heard = 0, nil, nil // an idle client holds no old value
		if p := recover(); p != nil {
			c.s.metrics.panics.Inc()
			c.s.log.Error("redis command failed by a bug", "command", commandName(cmd), "conn", c.id, "stack", string(debug.Stack()))
			c.out.b = c.out.b[:min(mark, len(c.out.b))]
			c.out.write(&reply{kind: kindError, text: textInternal})
			// Part of the answer may be out already: nothing can follow it.
			c.closing = true
		}
	}()
	skip := c.skip
	c.skip = false
	rep := c.run(cmd, args)
	if !c.hold(rep.size()) {
		rep = errReply(textBudget)
	}
	if rep.kind == kindError {
		c.s.metrics.errors(rep.text)
		c.leaderless = c.leaderless || rep.text == textNoLeader
	}
	c.noteRepetition(&rep)
	if !c.silent && !skip {
		c.out.write(&rep)
	}
	c.s.metrics.observe(cmd, time.Since(c.now))
}

// run checks what every command has in common and calls it.
func (c *conn) run(cmd *command, args [][]byte) reply {
	switch {
	case cmd == nil:
		return c.refuse(cmd, c.unknown(args[0]))
	case !c.authenticated && cmd.flags&flagNoAuth == 0:
		return errReply(textNoAuth)
	case !cmd.takes(len(args)):
		return c.refuse(cmd, wrongArgs(cmd.name))
	}
	changes := c.s.cfg.Users.Changes()
	if bad := c.identify(cmd); bad.isError() {
		return bad
	}
	c.lastCommand = cmd.name
	if c.multi.open && cmd.flags&flagNow == 0 {
		return c.enqueue(cmd, args)
	}
	sent := c.now
	if cmd.flags&flagWrite != 0 || cmd.name == "exec" && c.multi.writes {
		if ok, answer := c.waits(); !ok {
			return c.refuse(cmd, answer)
		}
		sent = c.answered // at the earliest
	}
	c.deadline.begin(sent, c.s.cfg.HoldLimit, &c.request)
	c.decided = false
	rep := reply{}
	if cmd.conn != nil {
		rep = cmd.conn(c, args)
	} else {
		rep = c.runData(cmd, args)
	}
	if !c.decided && cmd.flags&flagNoAuth == 0 && c.s.cfg.Users.Changes() != changes {
		// A node that was behind may have heard only now that the client's user was removed before.
		if bad := c.identify(cmd); bad.isError() {
			return bad
		}
	}
	if cmd.flags&flagValues != 0 && c.isViewer() {
		if bad := c.holdAll(rep.size()); bad.isError() { // for the copies
			return bad
		}
		return withoutSecrets(rep)
	}
	return rep
}

// renew gives the request that is running the whole time again.
func (c *conn) renew() { c.deadline.begin(time.Now(), c.s.cfg.HoldLimit, &c.request) }

func (c *conn) unknown(name []byte) reply {
	// A browser that was lured here must not smuggle commands in behind its
	// headers (as in Redis).
	if s := strings.ToLower(string(name)); s == "post" || s == "host:" {
		c.closing = true
	}
	return errorf("ERR unknown command '%s'", singleLine(string(name[:min(len(name), 64)])))
}
