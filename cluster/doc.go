// Package cluster is one node of the replicated lock service: it keeps the
// state of package fsm on every node the same by Raft (hashicorp/raft), and
// answers requests and reads on any node.
//
// What it promises:
//   - [Node.Do] decides a request exactly once when it carries a request id
//     (the node assigns one if the caller does not), whatever node it reaches
//     and however often the leader changes. Its error distinguishes requests that
//     were not proposed from those with an unknown outcome.
//   - [Node.View] is linearizable: it contains every request that was answered
//     before the call, on any node. [Node.StaleView] returns its age.
//   - A request is answered only when a majority has it on disk. A write or fsync
//     error, a hanging disk, a corrupt record or a state that differs from the
//     other nodes' stops the process ([halt.Error]); nothing is retried on a
//     store that has failed.
//   - A lease never ends early: every node counts it on its monotonic clock, and
//     a new leader continues the count.
//
// It has no wire format but Raft's. Requests between nodes beside Raft go through the
// interface [Peers], which package rpc implements; the Serve methods answer them.
//
// A node owns its data directory ([Open] to [Node.Close]). Every goroutine it
// starts ends before Close returns. All methods of [Node] are safe for
// concurrent use.
//
// Why things are as they are: DESIGN.md.
package cluster
