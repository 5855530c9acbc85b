package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/internal/redisslot"
)

const (
	scanCount  = 1000 // keys that one SCAN looks at
	fetchChunk = 500  // keys that are read in one exchange
)

// Reader reads a Redis, all masters of a Redis Cluster, or the master of a
// Sentinel set. It sends only commands that change nothing.
type Reader struct {
	client  redis.UniversalClient
	timeout time.Duration // of one exchange
	whole   atomic.Bool   // the server is known to have all keys, see checkWhole

	// shards reads the Redis Cluster that the server may turn out to be a node of; nil: that is an error.
	shards  *Reader
	sharded atomic.Bool // it has turned out so
}

// NewReader returns a reader, which connects when it is used. If the address of a
// single Redis names a node of a Redis Cluster, it reads the whole cluster.
func NewReader(a *Address, timeout time.Duration) *Reader {
	r := &Reader{client: a.Client("", timeout), timeout: timeout}
	if !a.IsCluster() && a.options.MasterName == "" {
		cluster := *a
		cluster.options.IsClusterMode = true
		r.shards = NewReader(&cluster, timeout)
	}
	return r
}

// Close ends the connections.
func (r *Reader) Close() error {
	if r.shards != nil {
		return errors.Join(r.client.Close(), r.shards.Close())
	}
	return r.client.Close()
}

// eachMaster calls f for every node that has keys, perhaps concurrently.
func (r *Reader) eachMaster(ctx context.Context, f func(ctx context.Context, node redis.Cmdable) error) error {
	if c, ok := r.client.(*redis.ClusterClient); ok {
		return c.ForEachMaster(ctx, func(ctx context.Context, node *redis.Client) error { return f(ctx, node) })
	}
	return f(ctx, r.client)
}

// slotRanges returns who serves which hash slots of a Redis Cluster. It is an
// error if some are not served: their keys are out of reach.
func (r *Reader) slotRanges(ctx context.Context) ([]redis.ClusterSlot, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	ranges, err := r.client.ClusterSlots(ctx).Result() // CLUSTER SHARDS needs Redis 7
	if err != nil {
		return nil, err
	}
	ranges = slices.DeleteFunc(ranges, func(s redis.ClusterSlot) bool {
		return len(s.Nodes) == 0 || s.Start < 0 || s.End >= redisslot.Count || s.Start > s.End
	})
	served := 0
	for _, s := range ranges {
		served += s.End - s.Start + 1
	}
	if served != redisslot.Count {
		return nil, fmt.Errorf("the Redis Cluster serves %d of %d slots: a part of the locks is out of reach", served, redisslot.Count)
	}
	return ranges, nil
}

// Keys returns every key once, in order.
func (r *Reader) Keys(ctx context.Context) ([]string, error) {
	if r.sharded.Load() {
		return r.shards.Keys(ctx)
	}
	if err := r.checkWhole(ctx); errors.Is(err, errCluster) && r.shards != nil {
		r.sharded.Store(true)
		return r.shards.Keys(ctx)
	} else if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var all []string
	err := r.eachMaster(ctx, func(ctx context.Context, node redis.Cmdable) error {
		for cursor := uint64(0); ; {
			step, cancel := context.WithTimeout(ctx, r.timeout)
			keys, next, err := node.Scan(step, cursor, "", scanCount).Result()
			cancel()
			if err != nil {
				return err
			}
			mu.Lock()
			all = append(all, keys...)
			mu.Unlock()
			if cursor = next; cursor == 0 {
				return nil
			}
		}
	})
	slices.Sort(all)
	return slices.Compact(all), err // SCAN may return a key several times
}

// Value is what a key has.
type Value struct {
	Key      string
	Bytes    []byte
	Problem  string // why there are no Bytes, for example "it is a hash, not a string"
	Expiring bool   // it has a time to live
}

// Get returns the values of keys, without those that are gone.
func (r *Reader) Get(ctx context.Context, keys []string) ([]Value, error) {
	if r.sharded.Load() {
		return r.shards.Get(ctx, keys)
	}
	all := make([]Value, 0, len(keys))
	for some := range slices.Chunk(keys, fetchChunk) {
		gets, ttls := make([]*redis.StringCmd, len(some)), make([]*redis.DurationCmd, len(some))
		err := r.pipelined(ctx, func(ctx context.Context, p redis.Pipeliner) {
			for i, k := range some {
				gets[i], ttls[i] = p.Get(ctx, k), p.PTTL(ctx, k)
			}
		})
		if err != nil {
			return nil, err
		}
		var others []string
		for i, k := range some {
			b, err := bytesOf(gets[i])
			switch err = errors.Join(err, ttls[i].Err()); {
			case err != nil:
				return nil, err
			case b != nil:
				all = append(all, Value{Key: k, Bytes: b, Expiring: ttls[i].Val() >= 0})
			case isWrongType(gets[i].Err()):
				others = append(others, k)
			}
		}
		types, err := r.types(ctx, others)
		if err != nil {
			return nil, err
		}
		for k, t := range types {
			all = append(all, Value{Key: k, Problem: notString(t)})
		}
	}
	return all, nil
}

func notString(kind string) string { return "it is a " + kind + ", not a string" }

// types returns the types of those keys that have a value other than a string.
func (r *Reader) types(ctx context.Context, keys []string) (map[string]string, error) {
	types := map[string]string{}
	for some := range slices.Chunk(keys, fetchChunk) {
		cmds := make([]*redis.StatusCmd, len(some))
		err := r.pipelined(ctx, func(ctx context.Context, p redis.Pipeliner) {
			for i, k := range some {
				cmds[i] = p.Type(ctx, k)
			}
		})
		if err != nil {
			return nil, err
		}
		for i, k := range some {
			if t := cmds[i].Val(); t != "none" && t != "string" {
				types[k] = t
			}
		}
	}
	return types, nil
}

// pipelined sends the commands that f adds in one exchange with each node. What
// Redis answers to a single command, nothing or another type, is no error.
func (r *Reader) pipelined(ctx context.Context, f func(ctx context.Context, p redis.Pipeliner)) error {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	_, err := r.client.Pipelined(ctx, func(p redis.Pipeliner) error {
		f(ctx, p)
		return nil
	})
	if errors.Is(err, redis.Nil) || isWrongType(err) {
		return nil
	}
	return err
}

// bytesOf returns nil for what is not there, or is of another type.
func bytesOf(cmd *redis.StringCmd) ([]byte, error) {
	switch b, err := cmd.Bytes(); {
	case errors.Is(err, redis.Nil), isWrongType(err):
		return nil, nil
	case err != nil:
		return nil, err
	case b == nil:
		return []byte{}, nil
	default:
		return b, nil
	}
}

func isWrongType(err error) bool { return err != nil && redis.HasErrorPrefix(err, "WRONGTYPE") }

// IsSilent reports whether err means that a Redis does not answer, or not yet.
func IsSilent(err error) bool {
	for _, prefix := range []string{"LOADING ", "BUSY ", "CLUSTERDOWN ", "MASTERDOWN ", "TRYAGAIN "} {
		if redis.HasErrorPrefix(err, prefix) {
			return true
		}
	}
	var slow net.Error
	return errors.As(err, &slow) && slow.Timeout() || errors.Is(err, redis.ErrPoolTimeout)
}
