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

// dropBookkeeping removes the agents' records from a restored state. They describe processes, files and
// undelivered webhooks as of the backup; delivering those again could repeat an apply.
func (a *Applier) dropBookkeeping() {
	var all []*lockcluster.Document
	for _, ns := range allNamespaces(a.tx) {
		if lockcluster.IsAgentNamespace(ns) {
			Documents(a.tx, ns, "", func(d *lockcluster.Document) bool {
				all = append(all, d)
				return true
			})
		}
	}
	for _, d := range all {
		a.removeDocument(d)
	}
}
