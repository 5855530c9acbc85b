package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/redisslot"
)

// errCluster means that the address of a single Redis names a node of a Redis Cluster.
var errCluster = errors.New("this Redis is a node of a Redis Cluster: begin its URL with redis+cluster:// (rediss+cluster:// for TLS)")

// probeStride is the distance between the slots that are probed where CLUSTER SLOTS is not available.
const probeStride = 64

// checkWhole returns an error unless a scan of all masters sees every key. On a node of a
// Redis Cluster SCAN succeeds and returns that node's shard only.
func (r *Reader) checkWhole(ctx context.Context) error {
	if _, ok := r.client.(*redis.ClusterClient); ok {
		_, err := r.slotRanges(ctx)
		return err
	}
	if r.whole.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	var slots []int
	switch ranges, err := r.client.ClusterSlots(ctx).Result(); {
	case err == nil:
		for _, s := range ranges {
			slots = append(slots, min(max(s.Start, 0), redisslot.Count-1))
		}
	case strings.Contains(err.Error(), "cluster support disabled"):
	case isReply(err):
		for slot := 0; slot < redisslot.Count; slot += probeStride {
			slots = append(slots, slot)
		}
	default:
		return err
	}
	err := r.probe(ctx, slots)
	r.whole.Store(err == nil)
	return err
}

// probe returns errCluster if the server redirects a key of one of the slots. A proxy or a cluster
// with one shard does not. The keys have the prefix of locks, which every ACL must allow.
func (r *Reader) probe(ctx context.Context, slots []int) error {
	p := r.client.Pipeline()
	cmds := make([]*redis.StringCmd, len(slots))
	for i, slot := range slots {
		cmds[i] = p.Get(ctx, compat.LockKeyPrefix+"{"+slotTags()[slot]+"}")
	}
	_, _ = p.Exec(ctx) // each command has its error
	for _, cmd := range cmds {
		if _, err := bytesOf(cmd); redis.HasErrorPrefix(err, "MOVED") {
			return fmt.Errorf("%w: %w", errCluster, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// isReply reports whether err is an answer of the server. Servers word the rejection of a disabled
// command in many ways, so callers do without the command; any other cause fails the next one too.
func isReply(err error) bool {
	var reply redis.Error
	return errors.As(err, &reply)
}
