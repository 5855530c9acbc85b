// Package backends serves Atlantis's own lock stores as lock systems: under the
// lock rules of package fsm/state, and in Atlantis's own formats, so that an
// unmodified Atlantis can use such a store again at any time.
//
// A [Backend] holds an image of its store in memory. The same rules as in the
// cluster decide a request on that image. Its changes are written to the store in
// one transaction, on condition that the store still has what the image has; then
// the request is answered. One goroutine decides. It takes all waiting requests as
// one batch, so that they share the write.
//
//	boltdb   an atlantis.db on this machine. The file's lock is held while the
//	         backend is open, so no other process writes to it.
//	redis    a Redis, Redis Cluster or Sentinel set. Other processes may write to
//	         it (an Atlantis does), so every request first reads what it names.
//	         Keys of other programs are left alone.
//
// Tokens, revisions and owner ids have no place in Atlantis's formats. They are in
// side records, each bound to the stored value by a digest. If another process
// replaces the value, its side record is void, and the record counts as a new one.
//
// Every write carries a [Fence]. A store keeps the greatest one and rejects lower
// ones, so a deposed leader cannot write. Beside it is the store's id
// ([Identity]): a call that names an id ([WithStore]) is rejected with a
// [lockcluster.ErrOtherStore] by any other store, and by the same one after it was
// emptied. A stored record that cannot be read, or that contradicts another one, is
// left alone: see [UnreadableRecord].
//
// Stored values hold a VCS token and the text of pull requests. No error and no
// [UnreadableRecord] holds any part of one, nor the credentials of an address.
//
// Packages boltdb and redis each keep the records of one store; everything else is
// here, once for both.
package backends
