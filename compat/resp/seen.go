package resp

import (
	"hash/maphash"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

const (
	// seenMax bounds how many locks a connection remembers, readingsMax how many
	// the server does for pools of connections.
	seenMax     = 4096
	readingsMax = 1 << 16
	// RepeatedWithin is how long after a DEL the same client may repeat it because
	// the answer was lost. go-redis tries 4 times, each for up to 3 s.
	RepeatedWithin = 30 * time.Second
	// confirmedWithin is how long a client's machine may take to confirm what it has
	// received (Linux: up to 0.2 s). No client gives up sooner without closing the
	// connection.
	confirmedWithin = 250 * time.Millisecond
)

// seenMark says which grant of a lock a client has read, made or deleted.
type seenMark struct {
	token lockcluster.Token
	value uint64 // digest of the stored bytes that were read
	made  bool   // by a SET, and nobody has read it since
	index uint64 // of the log entry that holds this SET
	at    time.Time
	since time.Time // when it was read for the first time
	// Of a deletion: by which command of which connection.
	by       *delivery
	command  uint64
	released bool // that command has deleted the grant itself
}

// seen remembers the locks that a client has read, so that its DEL deletes
// nothing else. When it is full the oldest reading is forgotten, and a DEL of
// it is a plain one.
type seen[K comparable] struct {
	max   int
	marks map[K]seenMark
	ring  []K // in the order in which they came
	next  int
}

func newSeen() seen[reading] { return seen[reading]{max: seenMax} }

func (s *seen[K]) put(k K, m seenMark) {
	if s.marks == nil {
		s.marks = map[K]seenMark{}
	}
	if _, known := s.marks[k]; !known {
		if len(s.ring) < s.max {
			s.ring = append(s.ring, k)
		} else {
			delete(s.marks, s.ring[s.next])
			s.ring[s.next] = k
			s.next = (s.next + 1) % s.max
		}
	}
	s.marks[k] = m
}

// forget makes a later DEL a plain one. The mark stays in the ring's order.
func (s *seen[K]) forget(k K) {
	if _, known := s.marks[k]; known {
		s.marks[k] = seenMark{}
	}
}

// Readings is what Redis clients have read of locks through this node. Its methods
// may be called from many goroutines.
//
// go-redis sends a caller's GET and its DEL over any two connections of its pool, and
// other callers' commands in between: what one connection has read says little about
// what its DEL means. So the newest reading that came from the same address counts.
// Two Atlantis behind one address share it, which is no worse than a plain DEL.
type Readings struct {
	mu      sync.Mutex
	read    seen[reading]
	pooled  seen[reading] // read by clients that are not known as go-redis, see [conn.mayMean]
	deleted seen[reading] // by every client, see [conn.means]
	start   time.Time
	again   bool          // the node ran before, and what it knew is lost
	fed     atomic.Bool   // the node tells of grants
	freed   atomic.Bool   // and of releases
	applied atomic.Uint64 // the log index up to which it has told of them
	// unseen is until when grants may have been made that this node was not told of,
	// since the start of the table.
	unseen atomic.Int64
	// legacy is the namespace in which a legacy system decides, nil for none: what it
	// grants is told to the leader alone, and not always.
	legacy atomic.Pointer[string]
	// These have two slots for each lock, chosen by a digest of its key. Locks that share a slot
	// make its times later, never earlier, so the earlier of the two counts (a count-min sketch;
	// Cormode and Muthukrishnan, 2005). A time that is too late costs a call to each other node.
	// They take no mutex: whoever applies the log must not wait for clients.
	grants [1 << 16]handOvers
	// releases has the newest release in seconds since the start of the table, rounded up. At
	// 3,000 releases a second, one DEL in twelve finds both its slots taken by other locks.
	releases [1 << 19]atomic.Uint32
}

// handOvers is when a node has seen the newest grant of the locks of a slot, and the one before,
// since the start of the table; 0: never.
type handOvers struct{ granted, before atomic.Int64 }

// NewReadings returns an empty table.
func NewReadings() *Readings {
	return &Readings{start: time.Now(), read: seen[reading]{max: readingsMax}, pooled: seen[reading]{max: readingsMax}, deleted: seen[reading]{max: readingsMax}}
}

// NoteRestart is to be called before the table is used if the node has run before.
func (r *Readings) NoteRestart() { r.again = true }

// forgot reports whether this node may have carried out a DEL that is repeated now, in a
// process that is gone.
func (r *Readings) forgot() bool { return r.again && time.Since(r.start) < RepeatedWithin }

var grantSeed = maphash.MakeSeed()

// slotsOf returns the two slots of a lock in a table. They are never the same.
func slotsOf[T any](table []T, namespace, key string) [2]*T {
	var h maphash.Hash
	h.SetSeed(grantSeed)
	_, _ = h.WriteString(namespace)
	_, _ = h.WriteString(key)
	sum, half := h.Sum64(), uint64(len(table)/2)
	return [2]*T{&table[sum%half], &table[half+sum/half%half]}
}

// grantsOf returns the latest possible times of a lock's newest grant and the one before, since
// the start of the table.
func (r *Readings) grantsOf(namespace, key string) (granted, before time.Duration) {
	s, unseen := slotsOf(r.grants[:], namespace, key), r.unseen.Load()
	latest := func(a, b *atomic.Int64) time.Duration { return time.Duration(max(min(a.Load(), b.Load()), unseen)) }
	return latest(&s[0].granted, &s[1].granted), latest(&s[0].before, &s[1].before)
}

// releaseOf returns the latest possible time of a lock's newest release, since the start of the table.
func (r *Readings) releaseOf(namespace, key string) time.Duration {
	s := slotsOf(r.releases[:], namespace, key)
	return max(time.Duration(min(s[0].Load(), s[1].Load()))*time.Second, time.Duration(r.unseen.Load()))
}

// NoteGrant is to be called for every lock that the log grants, with its Redis key.
func (r *Readings) NoteGrant(namespace, key string) {
	r.fed.Store(true)
	now := int64(time.Since(r.start))
	for _, s := range slotsOf(r.grants[:], namespace, key) {
		s.before.Store(s.granted.Load())
		s.granted.Store(now)
	}
}

// NoteRelease is to be called for every lock that a request releases, with its Redis key. Without
// it any lock may have been deleted lately.
func (r *Readings) NoteRelease(namespace, key string) {
	r.freed.Store(true)
	now := uint32(time.Since(r.start)/time.Second) + 1
	for _, s := range slotsOf(r.releases[:], namespace, key) {
		s.Store(now)
	}
}

// NoteApplied is to be called with the log index of every entry that has changed locks, after
// [Readings.NoteGrant] and [Readings.NoteRelease]. Without it the node may be behind any SET.
func (r *Readings) NoteApplied(index uint64) { r.applied.Store(index) }

// NoteMigration is to be called with the state of the migration when the node starts,
// when it has changed, and when a snapshot has replaced what the node knew.
func (r *Readings) NoteMigration(m lockcluster.Migration) {
	var legacy *string
	if m.Decides(m.Namespace) != lockcluster.SystemEnhanced {
		legacy = &m.Namespace
	}
	r.legacy.Store(legacy)
	r.unseen.Store(int64(time.Since(r.start)))
	r.fed.Store(true)
}

// seesGrants reports whether this node is told of every grant in a namespace.
func (r *Readings) seesGrants(namespace string) bool {
	legacy := r.legacy.Load()
	return r.fed.Load() && (legacy == nil || *legacy != namespace)
}

// young reports whether a lock may have been granted while an earlier try of a DEL
// that arrives now was under way.
func (r *Readings) young(namespace, key string) bool {
	granted, _ := r.grantsOf(namespace, key)
	return !r.seesGrants(namespace) || time.Since(r.start)-granted < RepeatedWithin
}

// deletedElsewhere reports whether the lock before a young one may have been deleted
// through another node less than [RepeatedWithin] ago: one was, and not by this address through this one.
func (r *Readings) deletedElsewhere(k reading) bool {
	key := k.name.text()
	released := r.releaseOf(k.namespace, key)
	if !r.young(k.namespace, key) || r.seesGrants(k.namespace) && r.freed.Load() && time.Since(r.start)-released >= RepeatedWithin {
		return false
	}
	r.mu.Lock()
	last := r.deleted.marks[k]
	r.mu.Unlock()
	_, before := r.grantsOf(k.namespace, key)
	return !last.released || !r.seesGrants(k.namespace) || last.at.Sub(r.start) <= before
}

// Ask returns what the clients at an address have done last
// with the lock under a Redis key through this node. It is to be called for a DEL that
// has arrived at another node: if that is the repetition of one that was carried out
// here, this node expects no other. ok is false if this node may have done so before it
// was started again.
func (r *Readings) Ask(host, namespace, key string) (out compat.Reading, ok bool) {
	k, now := reading{host, namespace, nameOf([]byte(key))}, time.Now()
	out = r.ask(k, nil, now)
	out.JustRead = r.wasJustRead(k, now)
	if !out.Deleted.IsZero() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.deleted.forget(k)
	}
	return out, !r.forgot()
}

// ask does so for a DEL that has arrived over the connection by. It leaves out JustRead, which is
// rarely needed.
func (r *Readings) ask(k reading, by *delivery, now time.Time) compat.Reading {
	r.mu.Lock()
	deleted, read := r.deleted.marks[k], r.read.marks[k]
	r.mu.Unlock()
	out := compat.Reading{Read: read.token}
	switch age := now.Sub(deleted.at); {
	case deleted.by == nil, deleted.by == by, age >= RepeatedWithin:
	case !deleted.by.arrived(deleted.command, age):
		out.Deleted = deleted.token
	default:
		out.Unconfirmed = deleted.by.mayHaveGivenUp(deleted.command, age)
	}
	return out
}

// wasJustRead reports whether a client at the address has read the lock less than [justRead] ago.
func (r *Readings) wasJustRead(k reading, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	read := r.read.marks[k]
	return !read.made && now.Sub(read.at) < justRead || now.Sub(r.pooled.marks[k].at) < justRead
}

// reading names what was read, and by whom. A connection's own table has no host.
type reading struct {
	host, namespace string
	name            name
}

// digestOf tells the values of locks apart, within this process.
func digestOf(value []byte) uint64 { return maphash.Bytes(grantSeed, value) }

// remember notes and returns what the client has read of n, or made, unless another connection
// of its address has noted a newer grant while this command ran. What a viewer reads says nothing
// about the DEL of others at its address, and it sends none.
func (c *conn) remember(n name, mark seenMark) seenMark {
	mark.at = time.Now()
	mark.since = mark.at
	if c.isViewer() {
		return mark
	}
	r, k := c.s.cfg.Readings, reading{c.host, c.namespace, n}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !c.goRedis {
		c.seen.put(reading{namespace: c.namespace, name: n}, mark)
		if !mark.made {
			r.pooled.put(k, mark)
		}
		return mark
	}
	last := r.read.marks[k]
	if last.at.After(c.now) && mark.token.Less(last.token) {
		return mark
	}
	if last.token == mark.token {
		mark.since, mark.made = last.since, mark.made && last.made
	}
	r.read.put(k, mark)
	return mark
}

// forget notes that the client has read that n is free, if it may delete locks.
func (c *conn) forget(n name) {
	if c.isViewer() {
		return
	}
	if !c.goRedis {
		c.seen.forget(reading{namespace: c.namespace, name: n})
		return
	}
	r, k := c.s.cfg.Readings, reading{c.host, c.namespace, n}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.read.marks[k].at.After(c.now) {
		return // it may have been granted since this client has looked
	}
	r.read.forget(k)
}

// noGrant is the token of no grant.
var noGrant = lockcluster.Token{Epoch: math.MaxUint64, Counter: math.MaxUint64}

// meaning is what a DEL may delete.
type meaning struct {
	token    lockcluster.Token // of the grant: zero for any, [noGrant] for none
	repeated bool              // the client has sent this DEL before
}

// means returns what a DEL of n by this client may delete.
//
// A DEL that its client sends again, because it did not get the answer to the first
// one, means the lock that the first one has deleted, whoever holds it now.
func (c *conn) means(n name) meaning {
	mine := c.s.cfg.Readings.ask(reading{c.host, c.namespace, n}, c.delivery, c.now)
	if !mine.Deleted.IsZero() {
		c.noteDeleted(n, mine.Deleted) // the answer to this one may be lost, too
		return meaning{token: mine.Deleted, repeated: true}
	}
	token, known := c.knows(n)
	if known && (!mine.Unconfirmed || c.followsRead(n)) {
		return meaning{token: token}
	}
	return c.meansElsewhere(n, token, mine.Unconfirmed)
}

// followsRead reports whether a DEL follows a read of n through this node. A repeated one does
// so by chance only.
func (c *conn) followsRead(n name) bool {
	return c.hasReadItself(n) || c.s.cfg.Readings.wasJustRead(reading{c.host, c.namespace, n}, c.now)
}

// knows returns the newest grant of n that this client has read through this node, and
// whether that is enough to know what its DEL means.
func (c *conn) knows(n name) (token lockcluster.Token, known bool) {
	r, k, read := c.s.cfg.Readings, reading{c.host, c.namespace, n}, c.lastRead(n)
	known = c.hasRead(n) && !r.forgot() && !r.deletedElsewhere(k) && !c.isSpent(n, read.token)
	if known && read.index > r.applied.Load() {
		// The leader has answered the SET. This node has not applied it yet, nor perhaps the DEL before it.
		known = c.catchUp() && !r.deletedElsewhere(k)
	}
	return read.token, known
}

// gotGrant is what the newest GET of a connection has shown.
type gotGrant struct {
	name    name
	mark    seenMark
	command uint64
}

// justRead is how long after its GET an unlock sends its DEL at most, if the client's machine is not very busy.
const justRead = 250 * time.Millisecond

// hasJustRead returns what this very connection has read of n, if its DEL can only mean that. What go-redis
// repeats does not follow a GET.
func (c *conn) hasJustRead(n name) (read seenMark, ok bool) {
	if !c.goRedis {
		return c.lastRead(n), c.hasReadItself(n)
	}
	return c.got.mark, c.followsGet(n) && c.now.Sub(c.got.mark.at) < justRead
}

// followsGet reports whether this connection has read n with the command before the present one. A go-redis
// client reads a lock and deletes it at once over one connection, unless its other callers come between.
func (c *conn) followsGet(n name) bool {
	return c.got.name == n && c.got.command+1 == c.delivery.commands.Load() && !c.got.mark.token.IsZero()
}

// hasReadItself reports whether this connection has read n, or made it, and is not one of a go-redis pool.
// Its DEL then means that grant, however long ago it was, or what [conn.mayMean] says.
func (c *conn) hasReadItself(n name) bool { return !c.goRedis && !c.lastRead(n).token.IsZero() }

// mayMean reports whether a DEL may mean a grant of n that this connection has not read. Other clients than go-redis
// may have pools, too: then another connection of this address has read that very grant.
func (c *conn) mayMean(n name, token lockcluster.Token) bool {
	if !c.hasReadItself(n) {
		return true
	}
	r := c.s.cfg.Readings
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pooled.marks[reading{c.host, c.namespace, n}].token == token
}

// hasRead reports whether this client has read n, or made it, and its DEL can mean that.
func (c *conn) hasRead(n name) bool {
	if _, ok := c.hasJustRead(n); ok {
		return true
	}
	read := c.lastRead(n)
	return c.hasReadItself(n) || !read.token.IsZero() && !c.isOvertaken(n) && c.now.Sub(read.at) < RepeatedWithin
}

// isOvertaken reports whether somebody at this address has taken n since this connection has read it. The client may
// have read that grant through another node.
func (c *conn) isOvertaken(n name) bool {
	r := c.s.cfg.Readings
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.read.marks[reading{c.host, c.namespace, n}].made && c.followsGet(n)
}

// lastRead returns the newest grant of n that this client has read through this node,
// or made. What somebody at its address has read since it has sent its command is not what
// that means: the mark is one of no grant then. Nor is a lock that somebody there has taken,
// and nobody has read, if this connection has just read the one before.
func (c *conn) lastRead(n name) seenMark {
	if !c.goRedis {
		return c.seen.marks[reading{namespace: c.namespace, name: n}]
	}
	if read, ok := c.hasJustRead(n); ok {
		return read // whatever others have read or made since: this DEL may be late
	}
	r := c.s.cfg.Readings
	r.mu.Lock()
	defer r.mu.Unlock()
	mark := r.read.marks[reading{c.host, c.namespace, n}]
	switch {
	case mark.since.After(c.now):
		return seenMark{token: noGrant, at: mark.at}
	case mark.made && c.followsGet(n):
		return c.got.mark
	}
	return mark
}

// meansPresent reports whether a DEL means the lock that is there, though that has another
// token than the one that was meant. What the client has read may be there under another
// token: a node that does not decide cannot know that of every lock of a legacy store. Or
// the client has read the present lock over another connection, if there was no other since
// it can have begun; of a young lock that is not certain.
func (c *conn) meansPresent(n name, meant meaning, there present) bool {
	if meant.token == noGrant || meant.repeated {
		return false
	}
	// The value of a command lock tells grants apart by the second only.
	return n.kind == lockcluster.RecordLock && c.lastRead(n).value == digestOf(there.value) || c.mayMean(n, there.token) && c.isOld(n)
}

// grantToDelete is [conn.means] for a session, see its guard. When a command is carried out again after a
// conflict, it means what it meant before: what was known of a repetition counts once.
func (c *conn) grantToDelete(n name, there present) lockcluster.Token {
	if token, known := c.meant[reading{c.host, c.namespace, n}]; known {
		return token
	}
	token := c.grantMeant(n, there)
	c.mayDelete(n, token)
	return token
}

func (c *conn) grantMeant(n name, there present) lockcluster.Token {
	// The session's view is newer than the DEL, so every grant up to it has been noted.
	if c.mayMean(n, there.token) && !c.s.cfg.Readings.young(c.namespace, n.text()) {
		return there.token // it was there before an earlier try can have begun
	}
	meant := c.means(n)
	if !meant.token.IsZero() && meant.token != there.token && c.meansPresent(n, meant, there) {
		return there.token
	}
	return meant.token
}

// noteDeleted remembers that this client has deleted a grant of n, or with [noGrant] that its DEL has deleted none: its
// repetition does not either, whatever is known by then.
func (c *conn) noteDeleted(n name, token lockcluster.Token) {
	c.noteDeletion(n, seenMark{token: token})
}

// noteAttempt remembers which grant of n the running DEL is to delete, zero for any. The client may give up and send it
// again before this one has ended: if that means any lock, it is to delete none.
func (c *conn) noteAttempt(n name, token lockcluster.Token) {
	if token.IsZero() {
		token = noGrant
	}
	c.noteDeleted(n, token)
}

// noteUndone notes that the running DEL has changed nothing, so that its repetition is a new one.
func (c *conn) noteUndone(n name) {
	r, k := c.s.cfg.Readings, reading{c.host, c.namespace, n}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.deleted.marks[k].by == c.delivery {
		r.deleted.forget(k)
	}
}

// noteReleased notes that the running command has deleted a grant of n.
func (c *conn) noteReleased(n name, token lockcluster.Token) {
	c.noteDeletion(n, seenMark{token: token, released: true})
	if !c.goRedis {
		c.forget(n)
	}
}

func (c *conn) noteDeletion(n name, m seenMark) {
	m.at, m.by, m.command = c.now, c.delivery, c.delivery.commands.Load()
	c.delivery.deleted = m.command
	c.s.cfg.Readings.noteDeletion(reading{c.host, c.namespace, n}, m)
}

func (r *Readings) noteDeletion(k reading, m seenMark) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.deleted.put(k, m)
}

// mayDelete notes which grant of n the running command means, zero for any.
func (c *conn) mayDelete(n name, token lockcluster.Token) {
	if token.IsZero() {
		return
	}
	if c.meant == nil {
		c.meant = map[reading]lockcluster.Token{}
	}
	c.meant[reading{c.host, c.namespace, n}] = token
}

// noteRepetition remembers what the running command was to delete, if go-redis sends it
// again after this answer. By then somebody else may hold the lock, and his is not meant:
// this try, or one before it, may have been carried out.
func (c *conn) noteRepetition(answer *reply) {
	if answer.isError() && isRepeated(answer.text) {
		for k, token := range c.meant {
			c.s.cfg.Readings.noteDeletion(k, seenMark{token: token, at: time.Now(), by: lostDelivery})
		}
	}
	if len(c.meant) > 8 { // an idle connection keeps little
		c.meant = nil
	}
	clear(c.meant)
}
