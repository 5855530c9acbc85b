// Package boltdb keeps lock records in an atlantis.db on this machine. It holds
// the file's lock while the file is open, so that no other process writes to it.
//
// Atlantis's records stay in its own buckets and formats. What those have no
// place for is in the bucket "lockcluster", which Atlantis ignores.
package boltdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/backends/internal/store"
	"github.com/lockcluster/lockcluster/compat"
	"github.com/lockcluster/lockcluster/internal/boltfile"
)

const (
	// lockTimeout is how long Atlantis itself waits for the file's lock.
	lockTimeout = time.Second
	fileMode    = 0o600
)

// ErrInUse means that another process has the file open.
var ErrInUse = errors.New("the file is in use by another process")

// database is an atlantis.db whose lock this process holds.
type database struct {
	db   *bolt.DB
	path string
	was  os.FileInfo // the file that was opened
}

// Open opens and locks the atlantis.db at path. If create is set, it makes
// a file that is absent or empty.
//
// Errors: [ErrInUse], [lockcluster.ErrInvalid].
func Open(path string, create bool) (store.Store, error) {
	if path == "" {
		return nil, fmt.Errorf("%w: a boltdb needs the path of an atlantis.db", lockcluster.ErrInvalid)
	}
	if err := checkFile(path, create); err != nil {
		return nil, err
	}
	db, _, err := boltfile.Open(path, fileMode, bolt.Options{Timeout: lockTimeout})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, fmt.Errorf("%s: %w, probably a running Atlantis: stop it, or attach the file by --legacy-attach follow", path, ErrInUse)
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	s := &database{db: db, path: path}
	s.was, err = os.Stat(path)
	if err == nil {
		err = boltfile.Guard(func() error { return s.prepare(create) })
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), s.db.Close())
	}
	return s, nil
}

// checkFile rejects a path where BoltDB would create a new database.
func checkFile(path string, create bool) error {
	info, err := os.Stat(path)
	switch {
	case create && (errors.Is(err, os.ErrNotExist) || err == nil && info.Size() == 0):
		return nil
	case err != nil:
		return fmt.Errorf("open the legacy database: %w", err)
	case !info.Mode().IsRegular() || info.Size() == 0:
		return fmt.Errorf("%w: %s is no BoltDB file; name the atlantis.db itself", lockcluster.ErrInvalid, path)
	}
	return nil
}

// prepare makes the buckets. Atlantis makes its own at every start, too.
func (s *database) prepare(create bool) error {
	return s.db.Update(func(tx *bolt.Tx) error {
		if !create && tx.Bucket([]byte(BucketLocks)) == nil {
			return fmt.Errorf("%w: it is not an Atlantis database: it has no bucket %s", lockcluster.ErrInvalid, BucketLocks)
		}
		for _, name := range []string{BucketLocks, BucketPulls, BucketCommandLocks, bucketOurs} {
			if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
				return err
			}
		}
		ours := tx.Bucket([]byte(bucketOurs))
		for _, name := range []string{bucketDocuments, bucketSide} {
			if _, err := ours.CreateBucketIfNotExists([]byte(name)); err != nil {
				return err
			}
		}
		return nil
	})
}

// Load implements [store.Store].
func (s *database) Load(context.Context) (store.Content, error) {
	c := store.Content{Entries: map[store.Place]store.Entry{}}
	err := boltfile.Guard(func() error {
		return s.db.View(func(tx *bolt.Tx) error {
			for _, b := range buckets {
				if err := b.load(tx, &c); err != nil {
					return err
				}
			}
			ours := tx.Bucket([]byte(bucketOurs))
			if err := loadSides(ours.Bucket([]byte(bucketSide)), c.Entries); err != nil {
				return err
			}
			var err error
			if c.Fence, err = readFence(ours); err != nil {
				return err
			}
			c.ID = readID(ours)
			c.Tokens, err = readTokens(ours)
			return err
		})
	})
	if err != nil {
		return store.Content{}, store.Unavailable(fmt.Errorf("read %s: %w", s.path, err))
	}
	return c, nil
}

// Fetch implements [store.Store]. It reads everything: no other process writes,
// so it is hardly ever called.
func (s *database) Fetch(ctx context.Context, _ []store.Place) (store.Content, error) {
	return s.Load(ctx)
}

// Raise implements [store.Store]. Nobody else commits to a locked file.
func (s *database) Raise(_ context.Context, f store.Fence, c store.Claim) (changed bool, err error) {
	return false, s.update(func(tx *bolt.Tx) error { return write(tx, f, c, lockcluster.Token{}, nil) })
}

// Commit implements [store.Store].
func (s *database) Commit(_ context.Context, f store.Fence, id string, tokens lockcluster.Token, changes []store.Change) error {
	return s.update(func(tx *bolt.Tx) error { return write(tx, f, store.Claim{ID: id}, tokens, changes) })
}

// Identity implements [store.Store].
func (s *database) Identity(context.Context) (id store.Identity, err error) {
	if err := s.inPlace(); err != nil {
		return id, store.Unavailable(err)
	}
	err = boltfile.Guard(func() error {
		return s.db.View(func(tx *bolt.Tx) (err error) {
			ours := tx.Bucket([]byte(bucketOurs))
			id.IDs = []string{readID(ours)}
			id.Fence, err = readFence(ours)
			return err
		})
	})
	if err != nil {
		return id, store.Unavailable(fmt.Errorf("read %s: %w", s.path, err))
	}
	return id, nil
}

// update runs f in one transaction.
func (s *database) update(f func(tx *bolt.Tx) error) error {
	if err := s.inPlace(); err != nil {
		return &store.BrokenError{Err: store.Unavailable(err), Cause: err}
	}
	var tx *bolt.Tx
	err := boltfile.Guard(func() (err error) {
		tx, err = s.db.Begin(true)
		return err
	})
	if err != nil {
		return store.Unavailable(fmt.Errorf("write %s: %w", s.path, err))
	}
	err = boltfile.Guard(func() error { return f(tx) })
	if err != nil {
		if rerr := boltfile.Guard(tx.Rollback); rerr != nil {
			err = errors.Join(err, rerr)
			return &store.BrokenError{Err: store.Unavailable(err), Cause: err}
		}
		if errors.Is(err, lockcluster.ErrFenced) || errors.Is(err, store.ErrChanged) || errors.Is(err, lockcluster.ErrOtherStore) {
			return err
		}
		return store.Unavailable(fmt.Errorf("write %s: %w", s.path, err))
	}
	if err := boltfile.Guard(tx.Commit); err != nil {
		// A failed fsync is not repeated: the kernel may have dropped the pages,
		// and a second one would succeed without them.
		return &store.BrokenError{Err: store.Unknown(err), Cause: err}
	}
	return nil
}

// write makes the changes in tx, which the caller ends.
func write(tx *bolt.Tx, f store.Fence, claim store.Claim, tokens lockcluster.Token, changes []store.Change) error {
	ours := tx.Bucket([]byte(bucketOurs))
	if err := claim.Refuses(readID(ours)); err != nil {
		return err
	}
	if claim.ID != "" && string(ours.Get([]byte(keyID))) != claim.ID {
		if err := ours.Put([]byte(keyID), []byte(claim.ID)); err != nil {
			return err
		}
	}
	have, err := readFence(ours)
	switch {
	case err != nil:
		return err
	case f.Less(have):
		return store.Fenced(f, have.String())
	case have != f:
		if err := writeFence(ours, f); err != nil {
			return err
		}
	}
	if err := raiseTokens(ours, tokens); err != nil {
		return err
	}
	sides := ours.Bucket([]byte(bucketSide))
	for _, c := range changes {
		b, key := locate(tx, c.Place)
		if old := b.Get(key); !store.Same(old, c.Old) {
			if c.Soft {
				continue
			}
			return store.ErrChanged
		}
		if err := put(b, key, c.New.Value); err != nil {
			return err
		}
		if err := put(sides, []byte(c.Place.SideKey()), c.New.Side); err != nil {
			return err
		}
	}
	return nil
}

// put stores value, or removes key if value is nil.
func put(b *bolt.Bucket, key, value []byte) error {
	if value == nil {
		return b.Delete(key)
	}
	return b.Put(key, value)
}

// inPlace reports whether the path still names the file whose lock is held. If
// not, an Atlantis could be working on the other one.
func (s *database) inPlace() error {
	now, err := os.Stat(s.path)
	switch {
	case err != nil:
		return fmt.Errorf("the legacy database is gone: %w", err)
	case !os.SameFile(now, s.was):
		return fmt.Errorf("another file took the place of %s", s.path)
	}
	return nil
}

// Check implements [store.Store].
func (s *database) Check(ctx context.Context, _ bool) (string, error) {
	id, err := s.Identity(ctx)
	return id.ID(), err
}

// Close implements [store.Store].
func (s *database) Close() error {
	if err := s.db.Close(); err != nil {
		return fmt.Errorf("close %s: %w", s.path, err)
	}
	return nil
}

func loadSides(b *bolt.Bucket, entries map[store.Place]store.Entry) error {
	return b.ForEach(func(k, v []byte) error {
		if p, ok := store.ParseSideKey(string(k)); ok {
			e := entries[p]
			e.Side = slices.Clone(v)
			entries[p] = e
		}
		return nil
	})
}

// locate returns the bucket and the key of a place.
func locate(tx *bolt.Tx, p store.Place) (*bolt.Bucket, []byte) {
	switch p.Kind {
	case lockcluster.RecordLock:
		return tx.Bucket([]byte(BucketLocks)), []byte(p.Key)
	case lockcluster.RecordCommand:
		return tx.Bucket([]byte(BucketCommandLocks)), []byte(compat.CommandLockBoltKey(p.Key))
	}
	if _, _, _, err := compat.ParsePullStatusKey(p.Key); err == nil {
		return tx.Bucket([]byte(BucketPulls)), []byte(p.Key)
	}
	return tx.Bucket([]byte(bucketOurs)).Bucket([]byte(bucketDocuments)), []byte(p.SideKey())
}
