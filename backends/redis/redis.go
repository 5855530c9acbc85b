// Package redis keeps lock records in a Redis, a Redis Cluster or the master of
// a Sentinel set, in Atlantis's own keys and formats. Other processes may write
// to it: each write is conditional on what was read before.
//
// What Atlantis's formats have no place for is in keys with the prefix
// "lockcluster:", which Atlantis ignores.
package redis

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/redisslot"
)

const (
	// Ours beside Atlantis's keys; in a cluster with a {tag} of each slot.
	fenceKey  = "lockcluster:fence"
	sideKey   = "lockcluster:side"
	ownPrefix = "lockcluster:"
	idField   = "id" // of the side hash; the fields of records begin otherwise
)

// server is a Redis, a Redis Cluster or a Sentinel set that other processes may
// write to.
type server struct {
	*Reader
	cluster bool
	// tokens is the greatest one of all fence keys that were read.
	tokens lockcluster.Token
	// handles are the names under which this store commits, by hash slot; a Redis
	// that is not a cluster has one, for slot 0.
	handles map[int]handle
	// used are the slots of a cluster that had records at the last Load, or got
	// some since.
	used map[int]bool
}

// handle is this store as a writer to one slot.
type handle struct {
	id   string
	seq  uint64 // how many commits it has made
	last commitID
}

// commitID is the last commit that a slot has seen.
type commitID struct {
	id  string
	seq uint64
}

// Open returns the store at an address. It connects when the store is used.
func Open(a *Address, timeout time.Duration) store.Store {
	r := &Reader{client: a.Client("lockcluster", timeout), timeout: timeout}
	return &server{Reader: r, cluster: a.IsCluster(), handles: map[int]handle{}, used: map[int]bool{}}
}

// keyOf returns the key of a place.
func keyOf(p store.Place) string {
	switch p.Kind {
	case lockcluster.RecordLock:
		return compat.LockKeyPrefix + p.Key
	case lockcluster.RecordCommand:
		return compat.CommandLockKey(p.Key)
	default:
		return p.Key
	}
}

// placeOf undoes keyOf; ok is false for our own keys.
func placeOf(key string) (p store.Place, ok bool) {
	if text, is := strings.CutPrefix(key, compat.LockKeyPrefix); is && text != "" {
		return store.Place{Kind: lockcluster.RecordLock, Key: text}, true
	}
	if name, is := compat.ParseCommandLockKey(key); is {
		return store.Place{Kind: lockcluster.RecordCommand, Key: name}, true
	}
	return store.Place{Kind: lockcluster.RecordDocument, Key: key}, !strings.HasPrefix(key, ownPrefix)
}

// Usable reports whether a record can be stored at a place: a document cannot
// have the key of a lock, or one of ours.
func Usable(p store.Place) bool {
	q, ok := placeOf(keyOf(p))
	return ok && p == q
}

// Slot returns the hash slot of a place in a Redis Cluster.
func Slot(p store.Place) int { return redisslot.Of(keyOf(p)) }

func (s *server) slot(p store.Place) int {
	if !s.cluster {
		return 0
	}
	return Slot(p)
}

// slots returns how many slots there are.
func (s *server) slots() int {
	if s.cluster {
		return redisslot.Count
	}
	return 1
}

// slotKey returns one of our keys for a slot.
func (s *server) slotKey(key string, slot int) string {
	if !s.cluster {
		return key
	}
	return key + ":{" + slotTags()[slot] + "}"
}

// Raise implements [store.Store].
func (s *server) Raise(ctx context.Context, f store.Fence, c store.Claim) (changed bool, err error) {
	id := rand.Text()
	load, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	err = s.eachMaster(load, func(ctx context.Context, node redis.Cmdable) error { return raiseScript.Load(ctx, node).Err() })
	eval := raiseScript.EvalSha
	if isReply(err) {
		eval = raiseScript.Eval
	} else if err != nil {
		return false, store.Unavailable(fmt.Errorf("raise the fence: %w", err))
	}
	before := maps.Clone(s.handles)
	slots := s.slots()
	const chunk = 2048
	for first := 0; first < slots; first += chunk {
		if err := s.raiseSlots(ctx, eval, f, c, id, first, min(first+chunk, slots)); err != nil {
			return false, err
		}
	}
	return !maps.EqualFunc(before, s.handles, func(a, b handle) bool { return a.last == b.last }), nil
}

// evalFunc sends a script by its text or by its hash.
type evalFunc func(ctx context.Context, c redis.Scripter, keys []string, args ...any) *redis.Cmd

// raiseSlots raises the fences of some slots, in one exchange with each node.
func (s *server) raiseSlots(ctx context.Context, eval evalFunc, f store.Fence, c store.Claim, id string, first, end int) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	cmds, err := s.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		for slot := first; slot < end; slot++ {
			keys, args := s.raiseArgs(f, c, id, slot)
			eval(ctx, p, keys, args...)
		}
		return nil
	})
	if !s.cluster && redis.HasErrorPrefix(err, "CROSSSLOT") {
		err = errCluster
	}
	if err != nil {
		return store.Unavailable(fmt.Errorf("raise the fence: %w", err))
	}
	for i, cmd := range cmds {
		if _, err := s.raised(f, first+i, id, cmd.(*redis.Cmd)); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) raiseArgs(f store.Fence, c store.Claim, id string, slot int) (keys []string, args []any) {
	args = []any{f.Term, f.Epoch, s.tokens.Epoch, s.tokens.Counter, id, c.ID}
	for _, over := range c.Over {
		args = append(args, over)
	}
	return []string{s.slotKey(fenceKey, slot), s.slotKey(sideKey, slot)}, args
}

// raised reads the answer of raiseScript for a slot, which only id can commit to
// from now on. It returns the last commit.
func (s *server) raised(f store.Fence, slot int, id string, cmd *redis.Cmd) (commitID, error) {
	reply, err := cmd.StringSlice()
	switch {
	case err != nil:
		return commitID{}, store.Unavailable(fmt.Errorf("raise the fence: %w", err))
	case len(reply) == 2 && reply[0] == "OTHER":
		return commitID{}, store.Unavailable(store.OtherStore(reply[1]))
	case len(reply) == 4 && reply[0] == "FENCED":
		last, err := parseCommitID(reply[2:])
		return last, errors.Join(store.Fenced(f, reply[1]), err)
	case len(reply) != 5:
		return commitID{}, store.Unavailable(errors.New("raise the fence: the answer has not its five parts"))
	}
	var n [2]uint64
	for i := range n {
		if n[i], err = strconv.ParseUint(reply[1+i], 10, 64); err != nil {
			return commitID{}, store.Unavailable(errors.New("raise the fence: a part of the answer is no number"))
		}
	}
	last, err := parseCommitID(reply[3:])
	if err != nil {
		return commitID{}, err
	}
	s.tokens = lockcluster.Token{Epoch: max(s.tokens.Epoch, n[0]), Counter: max(s.tokens.Counter, n[1])}
	s.handles[slot] = handle{id: id, last: last}
	return last, nil
}

// parseCommitID reads the last commit in the answer of a script.
func parseCommitID(parts []string) (commitID, error) {
	if len(parts) < 2 {
		return commitID{}, store.Unavailable(errors.New("the answer of a script does not name the last commit"))
	}
	seq, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil {
		return commitID{}, store.Unavailable(errors.New("the answer of a script does not number the last commit"))
	}
	return commitID{parts[0], seq}, nil
}

// commitTries is how often a commit is sent whose answer was lost, when it is
// certain that it was not carried out.
const commitTries = 3

// Commit implements [store.Store].
func (s *server) Commit(ctx context.Context, f store.Fence, id string, tokens lockcluster.Token, changes []store.Change) error {
	slot := 0
	if len(changes) > 0 {
		slot = s.slot(changes[0].Place)
	}
	for try := 1; ; try++ {
		h := s.handles[slot]
		h.seq++
		s.used[slot] = true
		err := s.send(ctx, f, id, tokens, slot, h, changes)
		if err == nil {
			h.last = commitID{h.id, h.seq}
			s.handles[slot] = h
			return nil
		}
		if !isLost(err) {
			return err
		}
		done, serr := s.resolveLost(ctx, f, id, slot, h)
		switch {
		case serr != nil:
			return serr
		case done:
			return nil
		case try == commitTries || ctx.Err() != nil:
			return store.Unavailable(err)
		}
	}
}

// lostError is an exchange whose answer did not arrive.
type lostError struct{ err error }

func (e *lostError) Error() string { return e.err.Error() }
func (e *lostError) Unwrap() error { return e.err }

func isLost(err error) bool {
	var lost *lostError
	return errors.As(err, &lost)
}

// send runs the commit script once.
func (s *server) send(ctx context.Context, f store.Fence, id string, tokens lockcluster.Token, slot int, h handle, changes []store.Change) error {
	keys := make([]string, 0, 2+len(changes))
	keys = append(keys, s.slotKey(fenceKey, slot), s.slotKey(sideKey, slot))
	args := make([]any, 0, 7+8*len(changes))
	args = append(args, f.Term, f.Epoch, tokens.Epoch, tokens.Counter, h.id, h.seq, id)
	for _, c := range changes {
		keys = append(keys, keyOf(c.Place))
		soft := "0"
		if c.Soft {
			soft = "1"
		}
		args = append(args, c.Place.SideKey(), soft)
		args = pair(pair(pair(args, c.Old), c.New.Value), c.New.Side)
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	reply, err := commitScript.Run(ctx, s.client, keys, args...).StringSlice()
	switch {
	case err != nil: // also a rejection, if the client has sent it twice
		return &lostError{err}
	case len(reply) == 0:
		return &lostError{errors.New("the answer to a commit is empty")}
	}
	switch reply[0] {
	case "OK":
		return nil
	case "CHANGED":
		return store.ErrChanged
	case "OTHER": // the client may have sent it before the store was replaced
		return store.Unknown(store.OtherStore(strings.Join(reply[1:], "")))
	case "TAKEN", "FENCED":
		return refusedCommit(f, h, reply)
	}
	return &lostError{errors.New("the answer to a commit is not known")}
}

// refusedCommit returns the error for a rejected commit of h. Nothing was done only
// if the last commit is still that of h. Otherwise the client may have sent this one
// twice, and others have committed since.
func refusedCommit(f store.Fence, h handle, reply []string) error {
	if len(reply) < 4 { // there is no fence, so there was no commit
		return store.ErrTaken
	}
	last, err := parseCommitID(reply[2:])
	switch {
	case err != nil:
		return &lostError{err}
	case last != h.last:
		return store.Unknown(errors.New("another leader has taken over meanwhile"))
	case reply[0] == "FENCED":
		return store.Fenced(f, reply[1])
	}
	return store.ErrTaken
}

// resolveLost finds out whether a commit whose answer was lost was carried out. It
// raises the fence under a new handle, so that the commit cannot be carried out any
// more; the answer names the last commit.
func (s *server) resolveLost(ctx context.Context, f store.Fence, storeID string, slot int, lost handle) (done bool, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.timeout)
	defer cancel()
	id := rand.Text()
	keys, args := s.raiseArgs(f, store.Claim{ID: storeID}, id, slot)
	cmd := raiseScript.Run(ctx, s.client, keys, args...)
	last, err := s.raised(f, slot, id, cmd)
	mine := commitID{lost.id, lost.seq}
	asked := err == nil || errors.Is(err, lockcluster.ErrFenced)
	switch {
	case asked && last == mine:
		return true, nil
	case asked && last == lost.last:
		return false, err
	case asked:
		return false, store.Unknown(errors.New("the answer to a commit was lost, and others have committed since"))
	case errors.Is(err, lockcluster.ErrOtherStore):
		return false, store.Unknown(fmt.Errorf("the answer to a commit was lost: %w", lockcluster.ErrOtherStore))
	}
	return false, store.Unknown(fmt.Errorf("the answer to a commit was lost, and what became of it cannot be asked: %s", err))
}

// Check implements [store.Store].
func (s *server) Check(ctx context.Context, withID bool) (id string, err error) {
	limited, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	evicts := s.eachMaster(limited, checkNode)
	if evicts != nil && !errors.Is(evicts, ErrEvicts) {
		return "", store.Unavailable(evicts)
	}
	if withID {
		if id, err = s.sampleID(ctx, nil); err != nil {
			return "", err
		}
	}
	return id, evicts
}

// ErrEvicts means that a Redis may lose locks, though it can be used.
var ErrEvicts = errors.New("this Redis throws keys away when memory is short, held locks too: set its maxmemory-policy to noeviction")

// stopsWrites reports whether a node refuses writes after it has failed to save a snapshot. Of one that may not be asked it
// is not known: the node has answered.
func stopsWrites(ctx context.Context, node redis.Cmdable) bool {
	for name, off := range map[string]string{"stop-writes-on-bgsave-error": "no", "save": ""} {
		if c, err := node.ConfigGet(ctx, name).Result(); err != nil || len(c) == 0 || c[name] == off {
			return false
		}
	}
	return true
}

// isFull reports whether a node that evicts nothing has no memory left for a write, by its INFO.
func isFull(fields map[string]string) bool {
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(fields[name], 10, 64) // none is 0
		return n
	}
	limit := number("maxmemory")
	return fields["maxmemory_policy"] == "noeviction" && limit > 0 && number("used_memory") > limit+number("mem_not_counted_for_evict")
}

// checkNode returns an error for a node that cannot write, or that may evict locks. Where
// the user may not ask for that it is not checked: the node has answered.
func checkNode(ctx context.Context, node redis.Cmdable) error {
	info, err := node.Info(ctx).Result() // before Redis 7 it takes at most one section
	switch {
	case redis.HasErrorPrefix(err, "NOPERM"), redis.HasErrorPrefix(err, "unknown command"):
		return nil
	case err != nil:
		return err
	}
	fields := map[string]string{}
	for line := range strings.Lines(info) {
		if k, v, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[k] = v
		}
	}
	switch {
	case fields["role"] == "slave":
		return errors.New("this Redis is a replica: name the master")
	case fields["aof_enabled"] == "1" && fields["aof_last_write_status"] == "err", fields["rdb_last_bgsave_status"] == "err" && stopsWrites(ctx, node):
		return errors.New("this Redis refuses writes, because it could not save: see its log, and give its disk space")
	case fields["maxmemory"] != "0" && strings.HasPrefix(fields["maxmemory_policy"], "allkeys-"):
		return ErrEvicts
	case isFull(fields):
		return errors.New("this Redis refuses writes, because its memory is used up: raise maxmemory")
	}
	return nil
}
