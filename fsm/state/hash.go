package state

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
)

// Hash is a digest of a set of records that can be updated record by record:
// the sum modulo 2^64, in four lanes, of the SHA-256 of each record (Bellare
// and Micciancio, "A New Paradigm for Collision-free Hashing", 1997, additive
// form). Equal sets have equal hashes whatever the order of the writes.
// It finds divergence by fault, it is no defence against an attacker.
type Hash [4]uint64

// String returns the hash in hexadecimal.
func (h Hash) String() string {
	var b [32]byte
	for i, lane := range h {
		binary.BigEndian.PutUint64(b[8*i:], lane)
	}
	return hex.EncodeToString(b[:])
}

const (
	// cachedSizeMin is the size of a value from which hashing it takes longer than a lookup.
	cachedSizeMin = 192
	cacheSlots    = 4096
)

// recordHasher hashes the records of one store. It keeps the hashes of large records that were
// stored lately in a direct-mapped cache, so that a short-lived lock or answer is hashed once.
// The cache never changes a result.
type recordHasher struct {
	buf   []byte
	cache *[cacheSlots]cachedHash // nil until a large record is removed: many stores are only filled
}

// cachedHash is the hash of the record that is under key now.
type cachedHash struct {
	key   string
	hash  Hash
	valid bool
}

// castagnoli is the CRC that processors compute quickly for short keys.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func (r *recordHasher) slot(key string) *cachedHash {
	r.buf = append(r.buf[:0], key...)
	return &r.cache[crc32.Checksum(r.buf, castagnoli)%cacheSlots]
}

// added returns the hash of a record that was stored. The record before it must have been removed.
func (r *recordHasher) added(key string, value []byte) Hash {
	h := r.sum(key, value)
	if len(value) >= cachedSizeMin && r.cache != nil {
		*r.slot(key) = cachedHash{key, h, true}
	}
	return h
}

// removed returns the hash of a record that was deleted or replaced.
func (r *recordHasher) removed(key string, value []byte) Hash {
	switch {
	case len(value) < cachedSizeMin:
	case r.cache == nil:
		r.cache = new([cacheSlots]cachedHash)
	default:
		if c := r.slot(key); c.valid && c.key == key {
			c.valid = false
			return c.hash
		}
	}
	return r.sum(key, value)
}

func (r *recordHasher) sum(key string, value []byte) Hash {
	b := binary.BigEndian.AppendUint32(r.buf[:0], uint32(len(key)))
	b = append(b, key...)
	b = append(b, value...)
	r.buf = b
	sum := sha256.Sum256(b)
	var h Hash
	for i := range h {
		h[i] = binary.BigEndian.Uint64(sum[8*i:])
	}
	return h
}

func (h *Hash) add(x Hash) {
	for i := range h {
		h[i] += x[i]
	}
}

func (h *Hash) sub(x Hash) {
	for i := range h {
		h[i] -= x[i]
	}
}

// Hashes are the digests of the two parts of the state. Data is what clients
// stored: locks, documents, tokens. Internal is what the cluster keeps for
// itself: remembered answers and node addresses. Repeating a request that
// changes nothing leaves Data as it is.
type Hashes struct {
	Data     Hash
	Internal Hash
}

func (h *Hashes) of(key string) *Hash {
	if isInternal(key) {
		return &h.Internal
	}
	return &h.Data
}
