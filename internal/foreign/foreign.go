// Package foreign tells other programs' keys in a legacy Redis from the documents that
// lockcluster may read and write: Atlantis's pull statuses and those written through lockcluster.
package foreign

import (
	"bytes"

	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/compat"
)

// RevisionMin is the lowest revision that does not prove that a document was written through
// lockcluster. Earlier releases gave one at or above it to every string they found in a
// Redis. Log indexes and the revisions that an attached store assigns are below it. Persisted.
const RevisionMin = 1 << 52

// IsPullStatus reports whether key and value are those of an Atlantis pull status. The key is not
// enough: caches use keys such as "cache::user::1". The value is not parsed, so that a format
// of a later Atlantis counts too.
func IsPullStatus(key string, value []byte) bool {
	return IsPullStatusKey(key) && bytes.Contains(value, []byte(`"Pull"`))
}

// IsPullStatusKey reports whether key has the form of a pull status key.
func IsPullStatusKey(key string) bool {
	_, _, _, err := compat.ParsePullStatusKey(key)
	return err == nil
}

// Is reports whether d may belong to another program. A document without a revision was found
// in the Redis without a valid side record.
func Is(d lockcluster.Document) bool {
	return (d.Revision == 0 || d.Revision >= RevisionMin) && !IsPullStatus(d.Key, d.Value)
}
