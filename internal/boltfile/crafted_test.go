package boltfile

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"
)

// craftedFile is a database without a free list, written page by page.
type craftedFile []byte

// meta writes a valid meta page at the offset at.
func (f craftedFile) meta(at int, pageSize uint32, root, pages uint64) craftedFile {
	ne, b := binary.NativeEndian, f[at+pageHeaderSize:]
	ne.PutUint32(b, magic)
	ne.PutUint32(b[4:], version)
	ne.PutUint32(b[8:], pageSize)
	ne.PutUint64(b[16:], root)
	ne.PutUint64(b[32:], noFreelist)
	ne.PutUint64(b[40:], pages)
	ne.PutUint64(b[metaSumOffset:], metaSum(b))
	return f
}

// leaf writes an empty leaf page.
func (f craftedFile) leaf(pageSize, id uint64) craftedFile {
	binary.NativeEndian.PutUint64(f[id*pageSize:], id)
	binary.NativeEndian.PutUint16(f[id*pageSize+8:], leafFlag)
	return f
}

// branch writes a branch page that has the same key for all children.
func (f craftedFile) branch(id uint64, key string, children ...uint64) craftedFile {
	ne, b := binary.NativeEndian, f[id*testPageSize:]
	ne.PutUint64(b, id)
	ne.PutUint16(b[8:], branchFlag)
	ne.PutUint16(b[10:], uint16(len(children)))
	for i, child := range children {
		e := b[pageHeaderSize+i*elementSize:]
		ne.PutUint32(e, uint32((len(children)-i)*elementSize))
		ne.PutUint32(e[4:], uint32(len(key)))
		ne.PutUint64(e[8:], child)
	}
	copy(b[pageHeaderSize+len(children)*elementSize:], key)
	return f
}

// BoltDB ends the process when it opens these files or writes to them, so Open must refuse them first.
func TestCraftedFilesAreRefused(t *testing.T) {
	const size, outside = testPageSize, 1 << 30
	sixPages := func() craftedFile { return make(craftedFile, 6*size).meta(0, size, 2, 6).meta(size, size, 2, 6) }
	for name, file := range map[string]craftedFile{
		"second meta page where BoltDB does not look": make(craftedFile, 6*size).meta(512, 512, 3, 4).leaf(512, 3).meta(size, size, outside, 6),
		"too short for BoltDB to read the first meta": make(craftedFile, 3584).meta(0, 512, 3, 4).leaf(512, 3).meta(1024, 1024, outside, 4),
		"key repeated after an empty leaf":            sixPages().branch(2, "k", 3, 5).branch(3, "k", 4).leaf(size, 4).leaf(size, 5),
		"empty key":                                   sixPages().branch(2, "", 3).leaf(size, 3),
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "crafted.db")
			writeFile(t, path, file)
			db, _, err := Open(path, 0o600, bolt.Options{NoSync: true})
			if err == nil {
				err = errors.Join(db.Update(func(tx *bolt.Tx) error {
					_, err := tx.CreateBucket([]byte("bucket"))
					return err
				}), db.Close())
			}
			if _, verified := VerifyFile(path); !errors.Is(err, ErrDamaged) || !errors.Is(verified, ErrDamaged) {
				t.Errorf("Open: %v; VerifyFile: %v; want %v from both", err, verified, ErrDamaged)
			}
		})
	}
}

// What BoltDB writes is accepted after every commit, with any page size and either kind of free list.
func TestSoundFilesAreAccepted(t *testing.T) {
	for i, size := range []int{512, 1024, 4096, 65536} {
		path := filepath.Join(t.TempDir(), "sound.db")
		db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: size, NoSync: true, NoFreelistSync: i%2 == 1})
		if err != nil {
			t.Fatal(err)
		}
		for round := 0; err == nil && round < 24; round++ {
			err = db.Update(func(tx *bolt.Tx) error {
				b, err := tx.CreateBucketIfNotExists([]byte("bucket"))
				for k := round * 37 % 300; err == nil && k < round*37%300+250; k++ {
					if key := binary.BigEndian.AppendUint32(nil, uint32(k)); round%3 == 0 {
						err = b.Put(key, make([]byte, k))
					} else {
						err = b.Delete(key)
					}
				}
				return err
			})
			if err == nil {
				_, err = VerifyFile(path)
			}
		}
		if err := errors.Join(err, db.Close()); err != nil {
			t.Errorf("pages of %d bytes: %v", size, err)
		}
	}
}

// With a key in a branch page that is a little too small, all keys still ascend. But BoltDB
// keeps the old page beside the changed one, and a deleted record is found again.
func TestBranchKeyMustBeTheFirstOfItsPage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "changed.db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: testPageSize, NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	var root int
	err = errors.Join(db.Update(func(tx *bolt.Tx) error {
		b, err := tx.CreateBucket([]byte("bucket"))
		for k := byte(2); err == nil && k < 80; k += 2 {
			err = b.Put([]byte{k}, make([]byte, 400))
		}
		return err
	}), db.View(func(tx *bolt.Tx) error {
		root = int(tx.Bucket([]byte("bucket")).Root())
		return nil
	}), db.Close())
	file, readErr := os.ReadFile(path)
	if _, verified := VerifyFile(path); errors.Join(err, readErr, verified) != nil {
		t.Fatal(err, readErr, verified)
	}
	second := file[root*testPageSize+pageHeaderSize+elementSize:]
	second[binary.NativeEndian.Uint32(second)]--
	writeFile(t, path, file)
	if _, err := VerifyFile(path); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want %v", err, ErrDamaged)
	}
}
