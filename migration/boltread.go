package migration

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/lockcluster/lockcluster/backends/boltdb"
	"github.com/lockcluster/lockcluster/internal/boltfile"
)

// The buckets of an atlantis.db.
const (
	BucketLocks        = boltdb.BucketLocks
	BucketPulls        = boltdb.BucketPulls
	BucketCommandLocks = boltdb.BucketCommandLocks
)

// The errors of a source file.
var (
	// ErrNotBolt means that the file is not a BoltDB database.
	ErrNotBolt = boltfile.ErrNotBolt
	// ErrTruncated means that the file ends before its last page.
	ErrTruncated = errors.New("the BoltDB file is truncated")
	// ErrDamaged means that the file's structure is broken.
	ErrDamaged = boltfile.ErrDamaged
	// ErrNotAtlantis means that the BoltDB file is sound, but not an atlantis.db.
	ErrNotAtlantis = errors.New("not an Atlantis database")
	// ErrBusy means that the file changed faster than it could be copied.
	ErrBusy = errors.New("the file keeps changing")
)

// copyOpenTimeout bounds the wait for the lock on a copy, which no other process has open.
const copyOpenTimeout = 2 * time.Second

// SourceRecord is one stored record of a legacy system.
type SourceRecord struct {
	Bucket string
	Key    string
	Value  []byte // holds secrets; nil when Problem is set
	// Problem says why there is no value, "" when there is one.
	Problem string
}

// Source is everything that a legacy system stores.
type Source struct {
	Records []SourceRecord
	// Ignored names the buckets that are not Atlantis's.
	Ignored []string
}

// ReadBolt checks the structure of a copy and reads Atlantis's buckets.
func ReadBolt(c *Copy) (*Source, error) {
	if err := verifyCopy(c); err != nil {
		return nil, err
	}
	src := &Source{}
	err := boltfile.Guard(func() (err error) {
		db, err := bolt.Open(c.Path, 0o600, &bolt.Options{ReadOnly: true, Timeout: copyOpenTimeout})
		if err != nil {
			return fmt.Errorf("%w: %w", ErrDamaged, err)
		}
		defer func() { err = errors.Join(err, db.Close()) }()
		return db.View(src.read)
	})
	if err != nil {
		return nil, err
	}
	return src, nil
}

func verifyCopy(c *Copy) error {
	f, err := os.Open(c.Path)
	if err != nil {
		return fmt.Errorf("open the copy: %w", err)
	}
	if err = boltfile.Verify(f, c.meta); errors.Is(err, ErrDamaged) {
		err = fmt.Errorf("%w; restore it from a backup", err)
	}
	return errors.Join(err, f.Close())
}

func (s *Source) read(tx *bolt.Tx) error {
	known := []string{BucketLocks, BucketPulls, BucketCommandLocks}
	if tx.Bucket([]byte(BucketLocks)) == nil {
		return fmt.Errorf("%w: it has no bucket %s", ErrNotAtlantis, BucketLocks)
	}
	return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
		bucket := string(name)
		if !slices.Contains(known, bucket) {
			s.Ignored = append(s.Ignored, bucket)
			return nil
		}
		return b.ForEach(func(k, v []byte) error {
			r := SourceRecord{Bucket: bucket, Key: string(k)}
			if v == nil { // a bucket within a bucket
				r.Problem = "it is a nested bucket, not a record"
			} else {
				r.Value = slices.Clone(v)
			}
			s.Records = append(s.Records, r)
			return nil
		})
	})
}
