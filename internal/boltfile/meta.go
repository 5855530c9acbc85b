package boltfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// What can be wrong with a file.
var (
	// ErrNotBolt: the file is something else than a BoltDB database.
	ErrNotBolt = errors.New("not a BoltDB file")
	// ErrDamaged: the file's structure is broken.
	ErrDamaged = errors.New("the BoltDB file is damaged")
)

// The file format of boltdb/bolt and bbolt, version 2, in the byte order of
// the machine that wrote it.
const (
	magic   = 0xED0CDAED
	version = 2

	pageHeaderSize = 16
	metaSize       = 64
	metaSumOffset  = 56

	pageSizeMin = 512
	pageSizeMax = 16 << 20

	// BoltDB takes the page size from the first meta page only if the file has fileSizeMin bytes.
	// Otherwise, or if that page is not valid, it looks for the second one from secondMetaMin on.
	fileSizeMin   = 4096
	secondMetaMin = 1024

	noFreelist = ^uint64(0)
)

// Meta is one of the two meta pages. A commit writes its data pages first
// and then the meta page that the state before the last one used.
type Meta struct {
	PageSize int64
	Root     uint64
	Freelist uint64
	Pages    uint64 // high water mark: pages of the database
	Txid     uint64
}

// parseMeta reads the meta page at b; ok is false when it is not a whole one. It accepts
// exactly the pages that BoltDB accepts: otherwise BoltDB could use one that was not verified.
func parseMeta(b []byte) (m Meta, ok bool) {
	if len(b) < pageHeaderSize+metaSize {
		return m, false
	}
	b = b[pageHeaderSize:]
	ne := binary.NativeEndian
	if ne.Uint32(b) != magic || ne.Uint32(b[4:]) != version || ne.Uint64(b[metaSumOffset:]) != metaSum(b) {
		return m, false
	}
	return Meta{
		PageSize: int64(ne.Uint32(b[8:])),
		Root:     ne.Uint64(b[16:]),
		Freelist: ne.Uint64(b[32:]),
		Pages:    ne.Uint64(b[40:]),
		Txid:     ne.Uint64(b[48:]),
	}, true
}

// metaSum returns the checksum that belongs to the meta page body b.
func metaSum(b []byte) uint64 {
	sum := fnv.New64a()
	_, _ = sum.Write(b[:metaSumOffset]) // a hash's Write never fails
	return sum.Sum64()
}

// Metas is the first bytes of both meta pages and the one that counts.
// Two equal values mean that no commit has ended between their readings.
type Metas struct {
	raw  [2][pageHeaderSize + metaSize]byte
	Best Meta
}

// ReadMetas reads the meta pages of a database that may be written to.
func ReadMetas(r io.ReaderAt) (Metas, error) {
	var ms Metas
	if err := readRaw(r, &ms.raw[0], 0); err != nil {
		return ms, err
	}
	first, ok := parseMeta(ms.raw[0][:])
	if ok {
		if size := first.PageSize; size < pageSizeMin || size > pageSizeMax || size&(size-1) != 0 {
			return ms, fmt.Errorf("%w: its page size is %d bytes", ErrDamaged, size)
		}
		if err := readRaw(r, &ms.raw[1], first.PageSize); err != nil {
			return ms, err
		}
		return ms, ms.choose(first)
	}
	// The first page is torn or not ours: the second one tells its own size.
	for size := int64(secondMetaMin); size <= pageSizeMax; size *= 2 {
		if err := readRaw(r, &ms.raw[1], size); err != nil {
			return ms, err
		}
		if m, ok := parseMeta(ms.raw[1][:]); ok {
			if m.PageSize != size {
				return ms, fmt.Errorf("%w: its second meta page is not where its page size says", ErrDamaged)
			}
			ms.Best = m
			return ms, nil
		}
	}
	if binary.NativeEndian.Uint32(ms.raw[0][pageHeaderSize:]) == magic {
		return ms, fmt.Errorf("%w: both meta pages are broken", ErrDamaged)
	}
	return ms, ErrNotBolt
}

// choose sets the meta page with the higher transaction id of those that are
// whole; first is the first of them.
func (ms *Metas) choose(first Meta) error {
	ms.Best = first
	if second, ok := parseMeta(ms.raw[1][:]); ok {
		if second.PageSize != first.PageSize {
			return fmt.Errorf("%w: its meta pages disagree on the page size", ErrDamaged)
		}
		if second.Txid > first.Txid {
			ms.Best = second
		}
	}
	return nil
}

// Whole reports whether both meta pages are valid. No crash leaves one that is not,
// because what is in it lies in one sector of a disk; without the newer one the last
// commit is lost.
func (ms *Metas) Whole() bool {
	_, first := parseMeta(ms.raw[0][:])
	_, second := parseMeta(ms.raw[1][:])
	return first && second
}

// FixSums makes the checksums of both meta pages of a database with pages of 4 KiB
// right, for tests that change what is in them.
func FixSums(b []byte) {
	for _, at := range []int{pageHeaderSize, 4096 + pageHeaderSize} {
		binary.NativeEndian.PutUint64(b[at+metaSumOffset:], metaSum(b[at:]))
	}
}

// readRaw fills b from off; what lies behind the end of the file reads as zero.
func readRaw(r io.ReaderAt, b *[pageHeaderSize + metaSize]byte, off int64) error {
	clear(b[:])
	if _, err := r.ReadAt(b[:], off); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read meta page: %w", err)
	}
	return nil
}
