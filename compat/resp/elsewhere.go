package resp

import (
	"slices"
	"sync"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// What the other nodes know about the meaning of a DEL.

// heard is what the other nodes have answered about a lock; see [Config].
type heard struct {
	found []compat.Reading
	all   bool
}

func (c *conn) askOthers(n name) (h heard) {
	h.found, h.all = c.s.cfg.OtherReadings(&c.request, c.host, c.namespace, n.text())
	return h
}

// askAtOnceMax is how many locks a DEL asks the other nodes about at the same time.
const askAtOnceMax = 64

// askAhead asks the other nodes about the locks of a DEL that will have to: one after the
// other would take a round trip for each.
func (c *conn) askAhead(keys [][]byte) {
	c.heard = map[name]heard{}
	if c.s.cfg.OtherReadings == nil {
		return
	}
	var mu sync.Mutex // guards c.heard
	var wg sync.WaitGroup
	places := make(chan struct{}, askAtOnceMax)
	for _, k := range keys {
		n := nameOf(k)
		if n.isDocument() || !c.s.cfg.Readings.young(c.namespace, n.text()) {
			continue
		}
		if _, known := c.knows(n); known {
			continue
		}
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			h := c.askOthers(n)
			mu.Lock()
			defer mu.Unlock()
			c.heard[n] = h
		})
	}
	wg.Wait()
}

// meansElsewhere is [conn.means] by what the other nodes know: a pool's connections
// may end at several nodes, and a client goes to another one when its own is away.
// token is what the client has read here, zero for nothing. A newer grant that its address has
// just read through another node replaces that, as it would on one node, unless this very connection has
// read the lock: then another node may only say that this DEL is a repetition. unconfirmed is this node's [compat.Reading.Unconfirmed].
func (c *conn) meansElsewhere(n name, token lockcluster.Token, unconfirmed bool) meaning {
	m, read, followsRead := meaning{token: token}, c.hasRead(n), c.followsRead(n)
	own := c.hasReadItself(n) || c.followsGet(n)
	heard, asked := c.heard[n]
	if !asked && c.s.cfg.OtherReadings != nil {
		heard = c.askOthers(n)
	}
	delete(c.heard, n) // what they have said counts once
	for _, other := range heard.found {
		if !other.Deleted.IsZero() {
			c.noteDeleted(n, other.Deleted)
			return meaning{token: other.Deleted, repeated: true}
		}
		if (!read || other.JustRead && !own) && m.token.Less(other.Read) {
			m.token = other.Read
		}
		unconfirmed, followsRead = unconfirmed || other.Unconfirmed, followsRead || other.JustRead
	}
	if unconfirmed && !followsRead && !c.isOld(n) {
		return meaning{token: noGrant} // a proxy may have lost the answer to an earlier try
	}
	if c.s.cfg.OtherReadings == nil {
		return m
	}
	unread := c.goRedis && m.token.IsZero() // Atlantis reads a lock before it deletes it
	if (!heard.all || c.s.cfg.Readings.forgot() || unread) && !c.isOld(n) {
		// The node that does not answer may have carried out this DEL, and another
		// client has taken the lock since; or this one has, before it started again.
		m.token = noGrant
		if read, ok := c.hasJustRead(n); ok {
			m.token = read.token
		}
	}
	return m
}

// isSpent reports whether this client's address has itself released the grant token of n through this node.
// A pool's DEL that does not follow a GET on its connection may then follow one through another node.
func (c *conn) isSpent(n name, token lockcluster.Token) bool {
	if !c.goRedis || c.followsGet(n) {
		return false
	}
	r := c.s.cfg.Readings
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.deleted.marks[reading{c.host, c.namespace, n}]
	return last.released && last.token == token
}

// mayHaveRead reports whether this client may have read a grant of n, or made it, through any node.
func (c *conn) mayHaveRead(n name, token lockcluster.Token) bool {
	if c.lastRead(n).token == token {
		return true
	}
	if c.s.cfg.OtherReadings == nil {
		return false
	}
	heard := c.askOthers(n)
	return !heard.all || slices.ContainsFunc(heard.found, func(other compat.Reading) bool { return other.Read == token })
}

// isOld reports whether the lock that is there now was granted before an earlier try of
// a DEL that arrives now can have begun.
func (c *conn) isOld(n name) bool {
	young := func() bool { return c.s.cfg.Readings.young(c.namespace, n.text()) }
	return !young() && c.catchUp() && !young()
}

// catchUp waits until this node, which may be behind, has noted every grant and release that was answered before.
func (c *conn) catchUp() bool {
	return c.s.sys.Read(&c.request, func(state.Reader, uint64) {}) == nil
}
