package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// The element headers of BoltDB pages.
const (
	branchFlag   = 0x01
	leafFlag     = 0x02
	freelistFlag = 0x10

	elementSize   = 16 // of branch and leaf elements alike
	bucketFlag    = 0x01
	bucketSize    = 16 // header of a bucket in its parent's value
	treeDepthMax  = 64
	freelistCount = 0xFFFF // the real count is the first id
)

// verifier walks the structure of a database without trusting a byte of it.
//
// bbolt maps the file and follows what it finds there: on a damaged file it
// panics, recurses without end or touches memory that is not there, which
// nothing can recover from. After this walk it cannot: every page that it
// would follow lies inside the file, is of the right type, is used once, and
// holds its elements. This replaces bbolt's Tx.Check, which runs on a goroutine of its own.
type verifier struct {
	src  io.ReaderAt
	meta Meta
	used []bool // by page

	// The key before, in the bucket that is being walked. After one of a branch page
	// the same may follow: the first of the page below.
	last     []byte
	inBranch bool
}

// VerifyFile checks the whole structure of the database at path, which nobody may
// write to meanwhile. What it returns says whether both meta pages were valid.
//
// Errors: [ErrNotBolt], [ErrDamaged], or those of the file system.
func VerifyFile(path string) (metas Metas, err error) {
	f, err := os.Open(path)
	if err != nil {
		return metas, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	return verifyFile(f)
}

func verifyFile(f *os.File) (metas Metas, err error) {
	if metas, err = ReadMetas(f); err != nil {
		return metas, err
	}
	info, err := f.Stat()
	if err != nil {
		return metas, err
	}
	if pages := uint64(info.Size() / metas.Best.PageSize); pages < metas.Best.Pages { // neither is negative
		return metas, fmt.Errorf("%w: it has %d of %d pages", ErrDamaged, pages, metas.Best.Pages)
	}
	return metas, Verify(f, metas.Best)
}

// Verify checks the structure of the database that m describes; all its
// pages lie within the file.
func Verify(src io.ReaderAt, m Meta) error {
	v := &verifier{src: src, meta: m, used: make([]bool, m.Pages)}
	if m.Pages < 3 {
		return v.damaged("it has %d pages", m.Pages)
	}
	if n, err := src.ReadAt(make([]byte, 1), fileSizeMin-1); n == 0 && errors.Is(err, io.EOF) {
		return v.damaged("it is shorter than %d bytes", fileSizeMin)
	} else if n == 0 {
		return fmt.Errorf("read the first page: %w", err)
	}
	v.used[0], v.used[1] = true, true
	if m.Freelist != noFreelist {
		if err := v.freelist(m.Freelist); err != nil {
			return err
		}
	}
	return v.tree(m.Root, 0)
}

// key checks that the keys ascend: else BoltDB would not find some of them.
// BoltDB writes no empty key, and panics when it changes a page that has one.
func (v *verifier) key(k []byte, id uint64, inBranch bool) error {
	if len(k) == 0 {
		return v.damaged("page %d has an empty key", id)
	}
	if order := bytes.Compare(v.last, k); v.last != nil && (order > 0 || order == 0 && !v.inBranch) {
		return v.damaged("the keys of page %d are not in order", id)
	}
	if v.last != nil && v.inBranch && !bytes.Equal(v.last, k) {
		// BoltDB finds a changed page in its parent by this key. It would keep the old page, too.
		return v.damaged("page %d does not begin with the key that its parent has for it", id)
	}
	v.last, v.inBranch = k, inBranch
	return nil
}

func (v *verifier) damaged(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrDamaged}, args...)...)
}

// page reads page id with its overflow pages and marks them as used.
func (v *verifier) page(id uint64) (b []byte, flags uint16, count int, err error) {
	if id < 2 || id >= v.meta.Pages {
		return nil, 0, 0, v.damaged("it refers to page %d of %d", id, v.meta.Pages)
	}
	var header [pageHeaderSize]byte
	if _, err := v.src.ReadAt(header[:], int64(id)*v.meta.PageSize); err != nil {
		return nil, 0, 0, fmt.Errorf("read page %d: %w", id, err)
	}
	ne := binary.NativeEndian
	overflow := uint64(ne.Uint32(header[12:]))
	if ne.Uint64(header[:]) != id || id+overflow >= v.meta.Pages {
		return nil, 0, 0, v.damaged("page %d is not what it should be", id)
	}
	for i := id; i <= id+overflow; i++ {
		if v.used[i] {
			return nil, 0, 0, v.damaged("page %d is used twice", i)
		}
		v.used[i] = true
	}
	b = make([]byte, int64(overflow+1)*v.meta.PageSize)
	if _, err := v.src.ReadAt(b, int64(id)*v.meta.PageSize); err != nil {
		return nil, 0, 0, fmt.Errorf("read page %d: %w", id, err)
	}
	return b, ne.Uint16(header[8:]), int(ne.Uint16(header[10:])), nil
}

// freelist checks the page that lists the free pages, and marks them as used: a free page
// that also holds records would be overwritten.
func (v *verifier) freelist(id uint64) error {
	b, flags, count, err := v.page(id)
	if err != nil {
		return err
	}
	if flags != freelistFlag {
		return v.damaged("page %d is no free list", id)
	}
	ids := b[pageHeaderSize:]
	n := uint64(count)
	if count == freelistCount {
		n, ids = binary.NativeEndian.Uint64(ids), ids[8:]
	}
	if n > uint64(len(ids)/8) {
		return v.damaged("the free list is longer than its page")
	}
	for i := range n {
		free := binary.NativeEndian.Uint64(ids[i*8:])
		if free < 2 || free >= v.meta.Pages {
			return v.damaged("the free list refers to page %d of %d", free, v.meta.Pages)
		}
		if v.used[free] {
			return v.damaged("page %d is used twice", free)
		}
		v.used[free] = true
	}
	return nil
}

// tree checks the page and everything below it.
func (v *verifier) tree(id uint64, depth int) error {
	if depth > treeDepthMax {
		return v.damaged("its tree is deeper than %d pages", treeDepthMax)
	}
	b, flags, count, err := v.page(id)
	if err != nil {
		return err
	}
	switch flags {
	case branchFlag:
		if count == 0 {
			return v.damaged("branch page %d is empty", id)
		}
		return v.branch(b, id, count, depth)
	case leafFlag:
		return v.leaf(b, id, count, depth)
	}
	return v.damaged("page %d is of unknown type", id)
}

func (v *verifier) branch(b []byte, id uint64, count, depth int) error {
	for i := range count {
		at := pageHeaderSize + i*elementSize
		if at+elementSize > len(b) {
			return v.damaged("page %d has more elements than room", id)
		}
		e := b[at:]
		pos, key := binary.NativeEndian.Uint32(e), binary.NativeEndian.Uint32(e[4:])
		if int64(at)+int64(pos)+int64(key) > int64(len(b)) {
			return v.damaged("an element of page %d lies outside", id)
		}
		if err := v.key(b[at+int(pos):at+int(pos)+int(key)], id, true); err != nil {
			return err
		}
		if err := v.tree(binary.NativeEndian.Uint64(e[8:]), depth+1); err != nil {
			return err
		}
		v.inBranch = false // the next key is greater, also after an empty leaf
	}
	return nil
}

// leaf checks a leaf page and the buckets in it. Depth below zero marks a
// bucket that is kept inside its parent's value: it holds no further buckets.
func (v *verifier) leaf(b []byte, id uint64, count, depth int) error {
	ne := binary.NativeEndian
	for i := range count {
		at := pageHeaderSize + i*elementSize
		if at+elementSize > len(b) {
			return v.damaged("page %d has more elements than room", id)
		}
		e := b[at:]
		pos, key, size := int64(ne.Uint32(e[4:])), int64(ne.Uint32(e[8:])), int64(ne.Uint32(e[12:]))
		from := int64(at) + pos + key
		if from+size > int64(len(b)) {
			return v.damaged("an element of page %d lies outside", id)
		}
		if err := v.key(b[from-key:from], id, false); err != nil {
			return err
		}
		switch flags := ne.Uint32(e); {
		case flags == 0:
		case flags != bucketFlag || depth < 0:
			return v.damaged("an element of page %d is of unknown type", id)
		default:
			if err := v.bucket(b[from:from+size], id, depth); err != nil {
				return err
			}
		}
	}
	return nil
}

func (v *verifier) bucket(value []byte, id uint64, depth int) error {
	if len(value) < bucketSize {
		return v.damaged("a bucket on page %d is cut short", id)
	}
	outer := *v
	v.last = nil
	defer func() { v.last, v.inBranch = outer.last, outer.inBranch }()
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return v.tree(root, depth+1)
	}
	inline := value[bucketSize:]
	if len(inline) < pageHeaderSize || binary.NativeEndian.Uint16(inline[8:]) != leafFlag {
		return v.damaged("a bucket inside page %d is cut short", id)
	}
	return v.leaf(inline, id, int(binary.NativeEndian.Uint16(inline[10:])), -1)
}
