package embedded

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"sync"
	"time"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/internal/boltfile"
	"github.com/lockcluster/lockcluster/internal/diskspace"
	"github.com/lockcluster/lockcluster/internal/fsync"
)

// The file, a BoltDB database:
//
//	records      a record's key: CRC32C of key and value (4 bytes), value
//	node         "format": 1
//	             "position": log index (8 bytes), term (8), CRC32C of these (4)
//
// BoltDB has no checksums of its own beyond its two roots. Numbers are big-endian.
const (
	bucketRecords = "records"
	bucketNode    = "node"
	keyFormat     = "format"
	keyPosition   = "position"
	format        = "1"

	fileMode    = 0o600
	lockTimeout = 2 * time.Second // for a process that is just ending
)

// ErrInUse means that another process has the file open.
var ErrInUse = errors.New("the file is in use by another process")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// boltStore keeps the records in a file that only this process has open.
type boltStore struct {
	db    *bolt.DB
	path  string
	space spaceCheck
}

// OpenBoltDB starts a node whose records are in the file at path, which is made if it is not
// there. No other process can have it open.
//
// Errors: [ErrInUse], [lockcluster.ErrInvalid] for another file, or a text that says what is
// damaged; the file is then left as it is.
func OpenBoltDB(path string, cfg Config) (*Node, error) {
	db, metas, err := boltfile.Open(path, fileMode, bolt.Options{Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bolt.FreelistMapType})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, fmt.Errorf("%s: %w: stop that first", path, ErrInUse)
	case err != nil:
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	s := &boltStore{db: db, path: path, space: spaceCheck{dir: filepath.Dir(path)}}
	if !metas.Whole() { // no crash does that, and with the newer one the last locks are lost
		err = fmt.Errorf("%w: one of its two roots does not match its checksum; restore it from a backup", boltfile.ErrDamaged)
	} else {
		err = boltfile.Guard(s.prepare)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), db.Close())
	}
	return open(s, cfg)
}

// prepare makes the buckets of a new file, and rejects a file of others.
func (s *boltStore) prepare() error {
	fresh := false
	err := s.db.View(func(tx *bolt.Tx) error {
		node := tx.Bucket([]byte(bucketNode))
		if node == nil {
			name, _ := tx.Cursor().First()
			if fresh = name == nil; !fresh {
				return fmt.Errorf("%w: it holds something else than an embedded lock system: give another file", lockcluster.ErrInvalid)
			}
			return nil
		}
		if got := node.Get([]byte(keyFormat)); string(got) != format {
			return fmt.Errorf("%w: its format %.16q is of a newer version of lockcluster: start that one", lockcluster.ErrInvalid, got)
		}
		return nil
	})
	if err != nil || !fresh {
		return err
	}
	err = s.db.Update(func(tx *bolt.Tx) error {
		if _, err := tx.CreateBucket([]byte(bucketRecords)); err != nil {
			return err
		}
		node, err := tx.CreateBucket([]byte(bucketNode))
		if err != nil {
			return err
		}
		return errors.Join(node.Put([]byte(keyFormat), []byte(format)), node.Put([]byte(keyPosition), position(0, 0)))
	})
	if err != nil {
		return err
	}
	return fsync.Dir(filepath.Dir(s.path))
}

func position(index, term uint64) []byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), term)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func sumOf(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

// Load implements [store].
func (s *boltStore) Load(_ context.Context, put func(key string, value []byte)) (index, term uint64, err error) {
	damaged := func(what string) error {
		return fmt.Errorf("%w: %s does not match its checksum; restore it from a backup", boltfile.ErrDamaged, what)
	}
	err = boltfile.Guard(func() error {
		return s.db.View(func(tx *bolt.Tx) error {
			at := tx.Bucket([]byte(bucketNode)).Get([]byte(keyPosition))
			if len(at) != 20 || binary.BigEndian.Uint32(at[16:]) != crc32.Checksum(at[:16], castagnoli) {
				return damaged("its position")
			}
			index, term = binary.BigEndian.Uint64(at), binary.BigEndian.Uint64(at[8:])
			return tx.Bucket([]byte(bucketRecords)).ForEach(func(key, value []byte) error {
				if len(value) < 4 || binary.BigEndian.Uint32(value) != sumOf(key, value[4:]) {
					return damaged("a record")
				}
				put(string(key), append([]byte{}, value[4:]...)) // the file's memory ends with the transaction
				return nil
			})
		})
	})
	if err != nil {
		err = fmt.Errorf("read %s: %w", s.path, err)
	}
	return index, term + 1, err // no lease of an earlier start is counted any more
}

// Commit implements [store].
func (s *boltStore) Commit(_ context.Context, e *entry) error {
	err := boltfile.Guard(func() error {
		return s.db.Update(func(tx *bolt.Tx) error {
			records := tx.Bucket([]byte(bucketRecords))
			for _, w := range e.writes {
				key := []byte(w.key)
				if w.deleted {
					if err := records.Delete(key); err != nil {
						return err
					}
					continue
				}
				value := make([]byte, 4, 4+len(w.value))
				binary.BigEndian.PutUint32(value, sumOf(key, w.value))
				if err := records.Put(key, append(value, w.value...)); err != nil {
					return err
				}
			}
			return tx.Bucket([]byte(bucketNode)).Put([]byte(keyPosition), position(e.index, e.term))
		})
	})
	if err != nil {
		return fmt.Errorf("write %s: %w", s.path, err)
	}
	return nil
}

// DiskFull implements [store].
func (s *boltStore) DiskFull() error { return s.space.full() }

// Close implements [store].
func (s *boltStore) Close() error { return s.db.Close() }

const (
	// spaceMin is the free space below which documents are refused; locks are small.
	spaceMin = 64 << 20
	// spaceAge is how old the figure may be.
	spaceAge = time.Second
)

// spaceCheck looks at the free space of a disk now and then.
type spaceCheck struct {
	dir string

	mu   sync.Mutex // guards what follows
	at   time.Time  // of the last look
	free uint64
}

func (c *spaceCheck) full() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.at) > spaceAge {
		free, err := diskspace.Free(c.dir)
		if err != nil {
			return nil //nolint:nilerr // a write tells
		}
		c.at, c.free = time.Now(), free
	}
	if c.free < spaceMin {
		return fmt.Errorf("%w: %s has %d MB left: free space there; locks and deletes go on meanwhile", lockcluster.ErrNoSpace, c.dir, c.free>>20)
	}
	return nil
}
