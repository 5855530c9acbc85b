package compat

import "github.com/lockcluster/lockcluster"

// Reading is what the Redis clients at one address have done last with a lock through one node.
// Nodes exchange it to tell a repeated DEL from a new one (docs/adr/0009-late-writes.md).
type Reading struct {
	Read    lockcluster.Token // the grant that they have read or made; zero: none
	Deleted lockcluster.Token // the grant that one has deleted, if the answer did not arrive; zero: none
	// Unconfirmed is true if the answer to a DEL has arrived, but perhaps only at a proxy.
	Unconfirmed bool
	// JustRead is true if the lock was read so recently that a DEL can be the second half of an unlock.
	JustRead bool
}
