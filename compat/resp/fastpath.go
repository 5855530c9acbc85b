package resp

import (
	"errors"
	"fmt"
	"hash/maphash"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
	"github.com/lockcluster/lockcluster/internal/refusal"
)

// The commands that Atlantis lives on, on the shortest way: one read or one
// request, no snapshot.

// getter is the scratch of a GET: one read of a name's record. The function
// that the system calls is made once for each connection.
type getter struct {
	c     *conn
	f     func(state.Reader, uint64)
	n     name
	found bool
	value []byte
	token lockcluster.Token
	text  string // a lock's present key text

	refusal string             // the error that Atlantis gets instead of a lock's value
	locks   []lockcluster.Lock // of the pull request, if the value is its status
}

func (g *getter) bind(c *conn) { g.c, g.f = c, g.look }

func (g *getter) look(r state.Reader, _ uint64) {
	g.found, g.value, g.refusal, g.locks = false, nil, "", nil
	switch ns := g.c.namespace; g.n.kind {
	case lockcluster.RecordLock:
		if l := FindLock(r, ns, g.n.key); l != nil {
			g.take(l)
		}
	case lockcluster.RecordCommand:
		if l := state.GetCommandLock(r, ns, g.n.key); l != nil {
			g.found, g.value = true, l.Value
			g.token = l.Token
		}
	case lockcluster.RecordDocument:
		if d := state.GetDocument(r, ns, g.n.key); d != nil {
			g.found, g.value, g.locks = true, d.Value, locksOf(r, ns, pullOf(d.Key), d.Value)
		}
	}
}

func (g *getter) take(l *lockcluster.Lock) {
	g.found, g.value, g.text = true, compat.ShownValue(l), l.Key.Text()
	g.token = l.Token
	g.refusal, _ = refusal.OfGet(l)
}

// read fills g with what is under n.
func (g *getter) read(n name) error {
	g.n = n
	return g.c.s.sys.Read(&g.c.request, g.f)
}

func cmdGet(c *conn, args [][]byte) reply {
	g := &c.get
	n, listed := nameOf(args[1]), false
	if n.kind == lockcluster.RecordLock {
		var own string
		if own, listed = refusal.CutScanKey(string(args[1])); listed {
			n = nameOf([]byte(own))
		}
	}
	if err := g.read(n); err != nil {
		return failure(err, false)
	}
	switch {
	case !g.found && (listed || n.isDocument()):
		return replyNull
	case listed:
		return bulk(g.value)
	case n.isDocument():
		return bulk(shownDocument(n.key, g.value, g.locks))
	}
	if !g.found && c.reserve(n) {
		c.s.metrics.secondLooks.Inc()
		if err := g.read(n); err != nil {
			return failure(err, false)
		}
	}
	if !g.found {
		c.forget(n)
		return replyNull
	}
	if c.goRedis && g.refusal != "" && c.s.cfg.Upgraded() {
		return errReply(g.refusal)
	}
	if n.kind == lockcluster.RecordLock {
		n.key = g.text
	}
	c.got = gotGrant{n, c.remember(n, seenMark{token: g.token, value: digestOf(g.value)}), c.delivery.commands.Load()}
	return bulk(g.value)
}

// reserve says that this client will probably take n, and reports whether it
// should look again. Few GETs of one address wait at a time: they occupy
// connections of a pool whose next SET they wait for. Who may not take locks keeps none from others.
func (c *conn) reserve(n name) bool {
	if c.isViewer() || !c.s.waiting.enter(c.host) {
		return false
	}
	defer c.s.waiting.leave(c.host)
	return c.s.cfg.Reservations.Reserve(&c.request, c.namespace, n.text())
}

func cmdSet(c *conn, args [][]byte) reply {
	a, bad := parseSet(args[3:], c.now)
	if bad.isError() {
		return bad
	}
	return c.set(args, args[2], a)
}

func cmdSetNX(c *conn, args [][]byte) reply {
	return setNXReply(c.set(args, args[2], setArgs{command: "setnx", condition: lockcluster.PutIfAbsent}))
}

func cmdGetSet(c *conn, args [][]byte) reply {
	return c.set(args, args[2], setArgs{command: "getset", get: true})
}

func cmdSetEX(c *conn, args [][]byte) reply {
	a, bad := parseSetEX(args, c.now)
	if bad.isError() {
		return bad
	}
	return c.set(args, args[3], a)
}

// set decides a SET with one request, except where Redis's XX needs more.
func (c *conn) set(args [][]byte, value []byte, a setArgs) reply {
	if a.get && !c.hold(lockcluster.ValueSizeMax) { // the old value must find room, once it is replaced
		return errReply(textBudget)
	}
	n := nameOf(args[1])
	if !n.isDocument() && a.condition == lockcluster.PutIfPresent {
		return c.transact(args[1], func(s *session) reply { return s.set(n, value, a) })
	}
	s := session{s: c.s, ns: c.namespace}
	req, bad := s.setRequest(n, value, a)
	if bad.isError() {
		return bad
	}
	if put, ok := req.(lockcluster.PutDocument); ok && a == (setArgs{command: "set"}) && isStatus(put.Key, put.Value) {
		return c.attempts(args[1], func() (reply, bool) { return c.setStatus(put) })
	}
	res, err := c.do(req)
	if !n.isDocument() {
		if acquire, ok := req.(lockcluster.Acquire); ok {
			n.key = acquire.Key.Text() // the key may be in the old form
		}
		c.s.cfg.Reservations.Done(c.namespace, n.text())
	}
	switch {
	case err != nil && (a.get || a.condition != lockcluster.PutAlways):
		return failureOnce(err) // a repetition would be answered by what the first has stored
	case err != nil:
		return failure(err, true)
	case !n.isDocument():
		c.noteSet(n, &res)
	}
	return setReply(&res, a)
}

// noteSet remembers the lock that is now known to be there: a DEL that follows
// on this connection means that one.
func (c *conn) noteSet(n name, res *lockcluster.Result) {
	switch res.Status {
	case lockcluster.StatusGranted, lockcluster.StatusAlreadyHeld:
	default:
		return
	}
	if token, ok := tokenOf(res); ok {
		c.remember(n, seenMark{token: token, value: digestOf(storedBytes(res)), made: true, index: res.Index})
	}
}

// storedBytes returns the stored bytes of the lock or command lock that a result is about.
func storedBytes(res *lockcluster.Result) []byte {
	if res.Lock != nil {
		return compat.ShownValue(res.Lock)
	}
	return res.CommandLock.Value
}

// tokenOf returns the token of the lock or command lock that a result is about.
func tokenOf(res *lockcluster.Result) (t lockcluster.Token, ok bool) {
	switch {
	case res.Lock != nil:
		return res.Lock.Token, true
	case res.CommandLock != nil:
		return res.CommandLock.Token, true
	}
	return t, false
}

// delKeysMax is how many keys a DEL removes in one transaction.
const delKeysMax = 1000

// cmdDel answers DEL and UNLINK. Many keys are removed in steps: a lock cluster has other
// clients, who would wait for one transaction over all.
func cmdDel(c *conn, args [][]byte) reply {
	if len(args) == 2 {
		rep := c.del(args[1])
		if rep.isError() {
			return rep
		}
		return boolInt(rep.kind != kindNull)
	}
	deleted, anyKept := int64(0), false
	for left := args[1:]; len(left) > 0; {
		step := left[:min(len(left), delKeysMax)]
		left = left[len(step):]
		c.askAhead(step)
		kept := false
		rep := c.transact(step[0], func(s *session) reply {
			s.guard = c.grantToDelete
			rep := s.delAll(step)
			kept = s.kept
			return rep
		})
		if kept {
			c.noteKept()
			anyKept = true
		}
		switch {
		case rep.isError() && deleted > 0:
			return errorf(textPartly, deleted, len(args)-1, rep.text)
		case rep.isError():
			return rep
		}
		deleted += rep.num
		c.renew()
	}
	if anyKept {
		return errorf(textKeptSome, deleted, len(args)-1)
	}
	return integer(deleted)
}

func cmdGetDel(c *conn, args [][]byte) reply {
	if !c.hold(lockcluster.ValueSizeMax) {
		return errReply(textBudget)
	}
	rep := c.del(args[1])
	if rep.kind == kindBulk && len(rep.data) == 0 && !nameOf(args[1]).isDocument() {
		return failureOnce(fmt.Errorf("%w: the lock was deleted, and its value is not known any more", lockcluster.ErrOutcomeUnknown))
	}
	return rep
}

// del removes what is under one key with one request.
func (c *conn) del(key []byte) reply {
	n := nameOf(key)
	if n.isDocument() {
		res, err := c.do(lockcluster.DeleteDocument{Namespace: c.namespace, Key: n.key})
		if err != nil {
			return failureOnce(err)
		}
		return delReply(&res)
	}
	if n.key == "" || len(n.key) > lockcluster.KeySizeMax {
		return replyNull // no lock has such a key
	}
	meant := c.means(n)
	token := meant.token
	c.noteAttempt(n, token)
	res, err := c.delGrant(n, token)
	if err == nil && res.Status == lockcluster.StatusNotHolder {
		if there, ok := tokenOf(&res); ok && c.meansPresent(n, meant, present{there, storedBytes(&res)}) {
			token = there
			c.noteAttempt(n, token)
			res, err = c.delGrant(n, token)
		}
	}
	if err != nil {
		c.s.reportFailedDel(c.namespace, n, token, err)
	}
	switch {
	case errors.Is(err, lockcluster.ErrOutcomeUnknown) && !token.IsZero():
		return failure(err, true) // see noteRepetition
	case err != nil:
		if !errors.Is(err, lockcluster.ErrOutcomeUnknown) {
			c.noteUndone(n)
		}
		return failureOnce(err)
	}
	switch {
	case res.Status == lockcluster.StatusNotFound && n.kind == lockcluster.RecordLock && mayBeOld(n.key):
		return c.delOld(key, n)
	case res.Status == lockcluster.StatusNotHolder:
		c.noteKept()
		if there, ok := tokenOf(&res); ok && (!c.goRedis || !meant.repeated || token == noGrant || c.mayHaveRead(n, there)) {
			c.s.reportKept(c.namespace, n, &res)
			return errReply(textKept) // 0 would say that there is none
		}
	case res.Status == lockcluster.StatusReleased:
		there, ok := tokenOf(&res)
		if !ok { // by an earlier try, whose answer was lost on the way to this node
			c.noteReleased(n, token)
			return bulk(nil)
		}
		c.noteReleased(n, there)
	}
	return delReply(&res)
}

// noteKept counts a DEL that has kept a lock.
func (c *conn) noteKept() {
	c.s.metrics.guardedDels.Inc()
	c.s.log.Info("del kept a lock that its sender had not read, or that it may not mean", "conn", c.id, "namespace", c.namespace)
}

// delGrant removes one grant of a lock or command lock, any if token is zero.
func (c *conn) delGrant(n name, token lockcluster.Token) (lockcluster.Result, error) {
	c.mayDelete(n, token)
	var req lockcluster.Request = lockcluster.Release{Namespace: c.namespace, Text: n.key, Guard: lockcluster.Guard{Token: token}}
	if n.kind == lockcluster.RecordCommand {
		req = lockcluster.UnlockCommand{Namespace: c.namespace, Name: n.key, Token: token}
	}
	return c.do(req)
}

// do has the system decide a request of the running command. That checks once more whether its sender may.
func (c *conn) do(req lockcluster.Request) (lockcluster.Result, error) {
	c.decided = true
	return c.decide(req)
}

// delOld removes the lock that a key in the old form means.
func (c *conn) delOld(key []byte, n name) reply {
	return c.transact(key, func(s *session) reply {
		s.guard = c.grantToDelete
		if rep := s.del(n); !s.kept {
			return rep
		}
		return errReply(textKept)
	})
}

// transact runs f over a snapshot and commits what it has written; when what
// it has read changes meanwhile, all is done again. Transactions that met a
// conflict take turns with those of the same first key on this node, so that
// they do not starve each other.
func (c *conn) transact(first []byte, f func(*session) reply) reply {
	return c.attempts(first, func() (reply, bool) {
		view, err := c.s.sys.View(&c.request)
		if err != nil {
			return failure(err, false), true
		}
		s := c.session(view)
		s.tx = newTx(view, c.now, false)
		return c.commit(s, f(s))
	})
}

var stripeSeed = maphash.MakeSeed()

// attempts calls try until it is done or the time is over.
func (c *conn) attempts(first []byte, try func() (reply, bool)) reply {
	rep, done := try()
	if done {
		return rep
	}
	stripe := c.s.stripes[maphash.Bytes(stripeSeed, first)%uint64(len(c.s.stripes))]
	select {
	case stripe <- struct{}{}:
		defer func() { <-stripe }()
	case <-c.request.Done():
		return errReply(textTxTooMany)
	}
	for c.request.Err() == nil {
		c.s.metrics.conflicts.Inc()
		if rep, done = try(); done {
			return rep
		}
	}
	return errReply(textTxTooMany)
}

func (c *conn) session(base state.Reader) *session {
	return &session{s: c.s, ns: c.namespace, now: c.now, goRedis: c.goRedis, base: base}
}

// commit proposes what a session has written; done is false when it must be
// done again.
func (c *conn) commit(s *session, rep reply) (answer reply, done bool) {
	for _, g := range s.released {
		c.noteAttempt(g.name, g.token)
	}
	switch {
	case s.tx.full:
		return errReply(errTxFull), true
	case rep.isError() || len(s.tx.requests) == 0:
		return rep, true
	case time.Since(c.now) > lateAfter && closedByClient(c.net): // a long script, or many conflicts
		c.s.metrics.lateWrites.Inc()
		return errReply(textLate), true
	}
	before := c.decided
	res, err := c.do(s.request())
	switch {
	case errors.Is(err, lockcluster.ErrInvalid):
		return errReply("ERR " + err.Error()), true
	case err != nil && s.tx.repeatable:
		return failure(err, true), true
	case err != nil:
		return failureOnce(err), true
	case res.Status == lockcluster.StatusConflict:
		c.decided = before // the next try may only read
		return reply{}, false
	case res.Status == lockcluster.StatusInvalid:
		return errReply("ERR " + res.Text), true
	}
	for _, g := range s.released {
		if g.token != noGrant { // else there was none
			c.noteReleased(g.name, g.token)
		}
	}
	s.index, s.granted = res.Index, map[name]lockcluster.Token{}
	for i, req := range s.tx.requests {
		var n name
		switch r := req.(type) {
		case lockcluster.Acquire:
			n = name{lockcluster.RecordLock, r.Key.Text()}
		case lockcluster.LockCommand:
			n = name{lockcluster.RecordCommand, r.Name}
		default:
			continue
		}
		c.s.cfg.Reservations.Done(s.ns, n.text())
		if i < len(res.Results) {
			s.granted[n], _ = tokenOf(&res.Results[i])
		}
	}
	return rep, true
}

// runData runs a command that has no shorter way.
func (c *conn) runData(cmd *command, args [][]byte) reply {
	switch {
	case cmd.flags&flagWrite != 0:
		return c.transact(args[1], func(s *session) reply { return cmd.data(s, args) })
	case cmd.flags&flagKeyless != 0:
		return cmd.data(c.session(nil), args)
	case cmd.flags&flagList == 0 && len(args) <= 64:
		var rep reply
		err := c.s.sys.Read(&c.request, func(r state.Reader, _ uint64) { rep = c.read(cmd, r, args) })
		if err != nil {
			return failure(err, false)
		}
		return rep
	}
	return c.list(func() reply {
		view, err := c.s.sys.View(&c.request)
		if err != nil {
			return failure(err, false)
		}
		rep := c.read(cmd, view, args)
		if !c.hold(rep.size()) {
			return errReply(textBudget)
		}
		return rep
	})
}

// read runs a command that only reads. The locks whose values it answers count as read.
func (c *conn) read(cmd *command, base state.Reader, args [][]byte) reply {
	s := c.session(base)
	if cmd.flags&flagValues != 0 {
		s.shown = map[name]bool{}
	}
	rep := cmd.data(s, args)
	c.noteShown(s)
	return rep
}

// list calls f, which makes a list. That takes memory before its size is known, so few are
// made at a time.
func (c *conn) list(f func() reply) reply {
	select {
	case c.s.listings <- struct{}{}:
		defer func() { <-c.s.listings }()
	case <-c.request.Done():
		return errReply(textOverload)
	}
	return f()
}
