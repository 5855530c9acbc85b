package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
)

const testPageSize = 4096

// soundFile returns a database with a branch page, an inline bucket and free pages.
func soundFile(t *testing.T) ([]byte, Meta) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "sound.db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{PageSize: testPageSize, NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"inline", "large", "large"} {
		err = errors.Join(err, db.Update(func(tx *bolt.Tx) error {
			b, err := tx.CreateBucketIfNotExists([]byte(name))
			for i := 0; err == nil && name == "large" && i < 12; i++ {
				err = b.Put(fmt.Appendf(nil, "key%02d", i), make([]byte, 700))
			}
			return err
		}))
	}
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	metas, err := VerifyFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b[:metas.Best.Pages*testPageSize], metas.Best
}

func writeFile(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// BoltDB uses a meta page with a valid checksum whatever page size it names, and may use a
// free page that holds records. Such files are refused.
func TestContradictionsAreDamage(t *testing.T) {
	sound, m := soundFile(t)
	ne := binary.NativeEndian
	const pageSizeAt = pageHeaderSize + 8
	free := m.Freelist*testPageSize + pageHeaderSize
	for name, change := range map[string]func(b []byte){
		"page size in the first meta page":  func(b []byte) { ne.PutUint32(b[pageSizeAt:], 4097) },
		"page size in the second meta page": func(b []byte) { ne.PutUint32(b[testPageSize+pageSizeAt:], 0) },
		"the root is free":                  func(b []byte) { ne.PutUint64(b[free:], m.Root) },
		"the free list is free":             func(b []byte) { ne.PutUint64(b[free:], m.Freelist) },
		"a page is free twice":              func(b []byte) { copy(b[free:free+8], b[free+8:]) },
	} {
		b, path := bytes.Clone(sound), filepath.Join(t.TempDir(), "changed.db")
		change(b)
		FixSums(b)
		writeFile(t, path, b)
		if _, err := VerifyFile(path); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: got %v, want %v", name, err, ErrDamaged)
		}
	}
}

// What the verifier accepts, BoltDB reads by the same meta page, and its own check finds
// nothing but unused pages. Every byte of the meta pages, page headers and first elements is changed.
func TestVerifierIsAsStrictAsBoltDB(t *testing.T) {
	sound, m := soundFile(t)
	path := filepath.Join(t.TempDir(), "changed.db")
	accepted := 0
	for page := range int(m.Pages) {
		for at := page * testPageSize; at < page*testPageSize+pageHeaderSize+metaSize; at++ {
			if page < 2 && at%testPageSize < pageHeaderSize {
				continue // only BoltDB's check reads the header of a meta page
			}
			for _, flip := range []byte{0x01, 0x30} {
				b := bytes.Clone(sound)
				b[at] ^= flip
				FixSums(b)
				writeFile(t, path, b)
				metas, err := VerifyFile(path)
				if err != nil {
					continue
				}
				accepted++
				if err := checkByBoltDB(path, metas.Best); err != nil {
					t.Errorf("byte %d of page %d ^ %#x was accepted: %v", at%testPageSize, page, flip, err)
				}
			}
		}
	}
	if accepted == 0 {
		t.Error("no change was accepted, so nothing was compared")
	}
}

func checkByBoltDB(path string, verified Meta) error {
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	return errors.Join(db.View(func(tx *bolt.Tx) (found error) {
		if uint64(tx.ID()) != verified.Txid || int64(db.Info().PageSize) != verified.PageSize {
			return errors.New("BoltDB uses the other meta page")
		}
		for err := range tx.Check() {
			if !strings.HasSuffix(err.Error(), "unreachable unfreed") {
				found = errors.Join(found, err)
			}
		}
		return found
	}), db.Close())
}
