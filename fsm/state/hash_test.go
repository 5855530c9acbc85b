package state

import (
	"bytes"
	"strconv"
	"testing"

	"github.com/lockcluster/lockcluster/internal/testutil"
)

// The hashes of a store are those of its records, whichever of them the cache has had: small and
// large values replace each other, keys share slots, and another store takes the place.
func TestCachedHashesEqualComputedOnes(t *testing.T) {
	rnd := testutil.Rand(t)
	change := func(m *Mem, keys, changes int) {
		m.Update(1, 1, func(tx Tx) {
			for range changes {
				key := strconv.Itoa(rnd.IntN(keys))
				if rnd.IntN(4) == 0 {
					tx.Delete(key)
				} else {
					tx.Put(key, bytes.Repeat([]byte{byte(rnd.IntN(256))}, cachedSizeMin-1+rnd.IntN(3)))
				}
			}
		})
	}
	for _, keys := range []int{10, 4 * cacheSlots} {
		m, other := NewMem(), NewMem()
		change(m, keys, 4*keys)
		change(other, keys, keys)
		m.Replace(other)
		change(m, keys, 4*keys)

		var want Hashes
		var plain recordHasher
		m.View().Scan("", "", func(key string, value []byte) bool {
			want.of(key).add(plain.sum(key, value))
			return true
		})
		if got, _ := m.Hashes(); got != want {
			t.Errorf("%d keys: the hashes are %v, the records give %v", keys, got, want)
		}
	}
}
