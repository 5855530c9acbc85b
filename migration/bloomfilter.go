package migration

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"
)

const (
	// filterSize is the size of an import's Bloom filter in bytes. All filters have one size, so
	// that their union can be computed.
	filterSize = 2048
	// filterHashes is the number of bits that a record sets. The false positive rate is 1 % at
	// 1,600 records, and grows with more.
	filterHashes = 7
)

// BloomFilter returns a Bloom filter (Bloom, 1970) of the records of a plan, in base64, for
// [Imported]. It has false positives, but no false negatives.
func BloomFilter(plan *Plan) string {
	b := make([]byte, filterSize)
	for _, rec := range plan.Records {
		for _, bit := range filterBits(idOf(rec), len(b)) {
			b[bit/8] |= 1 << (bit % 8)
		}
	}
	return base64.RawStdEncoding.EncodeToString(b)
}

// Filter returns the [BloomFilter] of a completed import whose report is r. It omits the records that
// the cluster refused as conflicts, unless an earlier import may contain them: one of the same
// content, or, for pull statuses, which have no time, of the same source.
func (r *Report) Filter(plan *Plan, now *Imported, earlier []Imported) string {
	var imported []PlanRecord
	for _, rec := range plan.Records {
		if !r.refused[idOf(rec)] || slices.ContainsFunc(earlier, func(before Imported) bool {
			same := before.SHA256 == now.SHA256 || rec.Bucket == BucketPulls && before.isSource(now)
			return same && before.mayContain(rec)
		}) {
			imported = append(imported, rec)
		}
	}
	return BloomFilter(&Plan{Records: imported})
}

// UnionOfFilters returns the [BloomFilter] of the records of both a and b. It is empty if one of
// them is unknown.
func UnionOfFilters(a, b string) string {
	all, errA := base64.RawStdEncoding.DecodeString(a)
	more, errB := base64.RawStdEncoding.DecodeString(b)
	if errA != nil || errB != nil || len(all) != len(more) { // an earlier version kept fewer bytes
		return ""
	}
	for i := range all {
		all[i] |= more[i]
	}
	return base64.RawStdEncoding.EncodeToString(all)
}

// mayContain returns false only for a record that was not part of the import.
func (i *Imported) mayContain(rec PlanRecord) bool {
	b, err := base64.RawStdEncoding.DecodeString(i.Filter)
	if err != nil || len(b) == 0 {
		return true // it is not known
	}
	for _, bit := range filterBits(idOf(rec), len(b)) {
		if b[bit/8]&(1<<(bit%8)) == 0 {
			return false
		}
	}
	return true
}

// probablyContains reports whether a record was part of the import, with a false positive rate of
// at most 3 %. That is too high to release a lock by.
func (i *Imported) probablyContains(rec PlanRecord) bool {
	b, _ := base64.RawStdEncoding.DecodeString(i.Filter) // what cannot be read says nothing
	set := 0
	for _, c := range b {
		set += bits.OnesCount8(c)
	}
	return len(b) > 0 && 10*set <= 6*8*len(b) && i.mayContain(rec)
}

// filterBits returns the bits that a record sets in a filter of size bytes.
func filterBits(id recordID, size int) (bits [filterHashes]uint32) {
	sum := sha256.Sum256([]byte(id.bucket + "\x00" + id.identity))
	for i := range bits {
		bits[i] = binary.BigEndian.Uint32(sum[4*i:]) % uint32(8*size) // at most filterSize
	}
	return bits
}
