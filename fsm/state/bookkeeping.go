package state

import (
	"github.com/lockcluster/lockcluster"
	"github.com/lockcluster/lockcluster/fsm/state/statepb"
)

// Documents calls yield for each document whose key begins with prefix, in key order, until yield
// returns false. The values are the store's memory, which is never modified.
func Documents(r Reader, ns, prefix string, yield func(*lockcluster.Document) bool) {
	start := inNamespace(tableDocument, ns, "")
	r.Scan(start+prefix, "", func(key string, value []byte) bool {
		var rec statepb.DocumentRecord
		decodeDocument(key, value, &rec)
		return yield(documentFrom(ns, key[len(start):], &rec))
	})
}

// bookkeeping returns the documents of all agent namespaces.
func bookkeeping(r Reader) (all []*lockcluster.Document) {
	for _, ns := range allNamespaces(r) {
		if lockcluster.IsAgentNamespace(ns) {
			Documents(r, ns, "", func(d *lockcluster.Document) bool {
				all = append(all, d)
				return true
			})
		}
	}
	return all
}
