package migration

import (
	"context"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/redis"
	"github.com/lockcluster/lockcluster/fsm/state"
)

// Names of release cbb9c9f, kept so that its programs compile.

// Back is an alias.
//
// Deprecated: Use [ReimportedRecord].
type Back = ReimportedRecord

// RedisURL is an alias.
//
// Deprecated: Use [redis.Address].
type RedisURL = redis.Address

// ErrFollowed is an alias.
//
// Deprecated: Use [lockcluster.ErrFollowed].
var ErrFollowed = lockcluster.ErrFollowed

// BroughtBack calls [Reimported].
//
// Deprecated: Use [Reimported].
func BroughtBack(src *Source, plan *Plan, now *Imported, earlier []Imported, cluster state.Reader) ([]Back, error) {
	return Reimported(src, plan, now, earlier, cluster)
}

// Brings calls [BloomFilter].
//
// Deprecated: Use [BloomFilter].
func Brings(plan *Plan) string {
	return BloomFilter(plan)
}

// IsRedisURL calls [redis.IsURL].
//
// Deprecated: Use [redis.IsURL].
func IsRedisURL(s string) bool {
	return redis.IsURL(s)
}

// ParseRedisURL calls [redis.ParseURL].
//
// Deprecated: Use [redis.ParseURL].
func ParseRedisURL(text string) (*RedisURL, error) {
	return redis.ParseURL(text)
}

// LetGo calls [FollowedFile.ReleaseFile].
//
// Deprecated: Use [FollowedFile.ReleaseFile].
func (f *FollowedFile) LetGo() error {
	return f.ReleaseFile()
}

// BoltImport holds the arguments of [ImportBolt].
//
// Deprecated: Use [Origin] and [ImportOptions].
type BoltImport struct {
	File string
	PlanOptions
	DryRun        bool
	QuarantineDir string
	TempDir       string
	Before        func(ctx context.Context, src *Source, sha256 string, plan *Plan) error
	Progress      func(done, total int)
}

// RedisImport holds the arguments of [ImportRedis].
//
// Deprecated: Use [Origin] and [ImportOptions].
type RedisImport struct {
	URL *RedisURL
	PlanOptions
	DryRun        bool
	QuarantineDir string
	Before        func(ctx context.Context, src *Source, sha256 string, plan *Plan) error
	Progress      func(done, total int)
}

// ImportBolt imports a BoltDB file. A dry run calls neither cluster nor o.Before.
//
// Deprecated: Use [Import].
func ImportBolt(ctx context.Context, cluster Doer, o BoltImport) (*Report, error) {
	return importDeprecated(ctx, cluster, Origin{File: o.File}, ImportOptions{
		PlanOptions: o.PlanOptions, DryRun: o.DryRun, QuarantineDir: o.QuarantineDir, TempDir: o.TempDir, Before: o.Before, Progress: o.Progress,
	})
}

// ImportRedis imports a Redis. A dry run calls neither cluster nor o.Before.
//
// Deprecated: Use [Import].
func ImportRedis(ctx context.Context, cluster Doer, o RedisImport) (*Report, error) {
	return importDeprecated(ctx, cluster, Origin{Redis: o.URL}, ImportOptions{
		PlanOptions: o.PlanOptions, DryRun: o.DryRun, QuarantineDir: o.QuarantineDir, Before: o.Before, Progress: o.Progress,
	})
}

// importDeprecated withholds the cluster from a dry run: callers pass a real one, and [Import] expects a [Rehearsal].
func importDeprecated(ctx context.Context, cluster Doer, from Origin, o ImportOptions) (*Report, error) {
	if o.DryRun {
		cluster, o.Before = nil, nil
	}
	return Import(ctx, cluster, from, o)
}
