package migration

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/lockcluster/lockcluster/backends/redis"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/foreign"
)

const (
	redisTimeout = 5 * time.Second // of one exchange
	// redisReadings is how often a Redis is read until two readings agree.
	redisReadings = 6
	redisPause    = 50 * time.Millisecond
)

// ErrRedis means that the Redis cannot be read.
var ErrRedis = errors.New("the Redis cannot be read")

// redisContent is what a Redis held.
type redisContent struct {
	Source *Source
	// Changed are the keys that differed between the last two of all readings:
	// empty if those agreed.
	Changed []SourceRef
	// Expiring are Atlantis's keys with a time to live, which Atlantis never sets.
	Expiring []SourceRef
	// OtherKeys counts keys that are not Atlantis's.
	OtherKeys int
	Digest    string // of all records; depends on nothing else
}

const (
	changedText  = "it changed while it was read; import again to take over what is new"
	expiringText = "it had a time to live in Redis, which Atlantis never sets; here it has none"
)

// notes returns what an operator should know about records of a Redis.
func (c *redisContent) notes() []Note {
	var notes []Note
	for _, ref := range c.Changed {
		notes = append(notes, Note{Bucket: ref.Bucket, Key: ref.Key, Identity: ref.Key, About: []string{changedText}})
	}
	for _, ref := range c.Expiring {
		notes = append(notes, Note{Bucket: ref.Bucket, Key: ref.Key, Identity: ref.Key, About: []string{expiringText}})
	}
	return notes
}

// SourceRef names a record of a source.
type SourceRef struct {
	Bucket string
	Key    string
}

// redisReader reads all that an Atlantis stores in a Redis.
type redisReader struct{ *redis.Reader }

// newRedisReader returns a reader, which connects when it reads.
func newRedisReader(a *redis.Address) redisReader {
	return redisReader{redis.NewReader(a, redisTimeout)}
}

// redisError returns an [ErrRedis], and an [ErrSilent] if the Redis does not answer.
func redisError(err error) error {
	if redis.IsSilent(err) {
		return fmt.Errorf("%w: %w (%w); see whether it is up and can be reached from here", ErrRedis, ErrSilent, err)
	}
	return fmt.Errorf("%w: %w", ErrRedis, err)
}

// read reads everything until two readings in a row agree, at most redisReadings
// times. Redis has no consistent view of all keys; two equal readings are one.
func (r redisReader) read(ctx context.Context) (*redisContent, error) {
	var last map[SourceRef]redis.Value
	for reading := 1; ; reading++ {
		now, others, err := r.readOnce(ctx)
		if err != nil {
			return nil, redisError(err)
		}
		if reading > 1 {
			changed := differing(last, now)
			if len(changed) == 0 || reading == redisReadings {
				return contentOf(now, others, changed), nil
			}
		}
		last = now
		if err := sleep(ctx, redisPause); err != nil {
			return nil, err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}

func compareRefs(a, b SourceRef) int {
	return compareRecords(SourceRecord{Bucket: a.Bucket, Key: a.Key}, SourceRecord{Bucket: b.Bucket, Key: b.Key})
}

// differing returns the keys that two readings do not agree on, in order.
func differing(a, b map[SourceRef]redis.Value) []SourceRef {
	var out []SourceRef
	for ref, v := range a {
		if w, ok := b[ref]; !ok || !bytes.Equal(w.Bytes, v.Bytes) || w.Problem != v.Problem {
			out = append(out, ref)
		}
	}
	for ref := range b {
		if _, ok := a[ref]; !ok {
			out = append(out, ref)
		}
	}
	slices.SortFunc(out, compareRefs)
	return out
}

func contentOf(values map[SourceRef]redis.Value, others int, changed []SourceRef) *redisContent {
	c := &redisContent{Source: &Source{}, Changed: changed, OtherKeys: others}
	h := sha256.New()
	for _, ref := range slices.SortedFunc(maps.Keys(values), compareRefs) {
		v := values[ref]
		c.Source.Records = append(c.Source.Records, SourceRecord{Bucket: ref.Bucket, Key: ref.Key, Value: v.Bytes, Problem: v.Problem})
		if v.Expiring {
			c.Expiring = append(c.Expiring, ref)
		}
		for _, part := range []string{ref.Bucket, ref.Key, string(v.Bytes), v.Problem} {
			_, _ = h.Write(binary.AppendUvarint(nil, uint64(len(part)))) // a hash's Write never fails
			_, _ = h.Write([]byte(part))
		}
	}
	c.Digest = hex.EncodeToString(h.Sum(nil))
	return c
}

// readOnce returns the records of Atlantis, and the number of other keys.
func (r redisReader) readOnce(ctx context.Context) (values map[SourceRef]redis.Value, others int, err error) {
	keys, err := r.Keys(ctx)
	if err != nil {
		return nil, 0, err
	}
	all := len(keys)
	keys = slices.DeleteFunc(keys, func(k string) bool {
		_, ok := redisRef(k)
		return !ok
	})
	found, err := r.Get(ctx, keys)
	values = make(map[SourceRef]redis.Value, len(found))
	for _, v := range found {
		ref, _ := redisRef(v.Key)
		// A key with a repository's name is kept whatever its value: a damaged pull status is reported.
		if ref.Bucket == BucketPulls && !strings.Contains(v.Key, "/") && !foreign.IsPullStatus(v.Key, v.Bytes) {
			others++
			continue
		}
		values[ref] = v
	}
	return values, others + all - len(keys), err
}

// redisRef returns what a Redis key is as a record of an atlantis.db; ok is
// false when it is not Atlantis's.
func redisRef(key string) (ref SourceRef, ok bool) {
	if text, ok := strings.CutPrefix(key, compat.LockKeyPrefix); ok {
		return SourceRef{BucketLocks, text}, true
	}
	if name, ok := compat.ParseCommandLockKey(key); ok {
		return SourceRef{BucketCommandLocks, compat.CommandLockBoltKey(name)}, true
	}
	return SourceRef{BucketPulls, key}, foreign.IsPullStatusKey(key)
}
