package front

import (
	"bytes"
	"cmp"
	"encoding/json"

	"github.com/lockcluster/lockcluster/agent/internal/ledger"
)

// storedID returns the id of an ownership, which Atlantis has named by id.
func storedID(p Pull, id ledger.PullID) ledger.PullID { return cmp.Or(p.Fence().Pull, id) }

// withStoredHost replaces the alias in a lock or status, because nodes and exports derive the status's key from these
// values. Atlantis reads the field for nothing else. Users' text cannot match: its quotation marks are escaped.
func withStoredHost(value []byte, p Pull, id ledger.PullID) []byte {
	stored := storedID(p, id)
	if stored == id || id.Host == "" {
		return value
	}
	field := func(host string) []byte {
		quoted, _ := json.Marshal(host) // a string cannot fail
		return append([]byte(`"Hostname":`), quoted...)
	}
	return bytes.ReplaceAll(value, field(id.Host), field(stored.Host))
}
