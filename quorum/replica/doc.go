// Package replica serves the reads, writes, Paxos prepares and index scans of coordinators (package
// quorum) from a node's local store. The coordinator may be on the same node. A replica never
// contacts other nodes and never creates versions: it only merges the objects that it is sent.
//
//	replica.go        Replica, and the checks of ring version and ownership
//	read.go           reads of single keys and of batches
//	read_limit.go     limits and reserves the bytes that a batch or scan reads
//	write.go          writes of single keys and of batches
//	acceptor.go       the Paxos acceptor for linearizable keys
//	fallback.go       hints kept as a fallback replica in a sloppy quorum, and leftovers for Explain
//	scan.go           index scans for listing and search
//	scan_filter.go    rules out the keys of a scan that do not match a filter
//	subsectors.go     digests of values, from which a backup tells the changed keys of a sector
//	write_gate.go     WriteGate: rejects writes of old ring versions
//	dirty.go          DirtyKeys: writes that are not fsynced yet
//	store.go          Local, the interface of the store
//	messages.go       the requests and responses, and their encoding
//	scan_messages.go  the same for index scans
//
// # Invariants
//
//   - A replica serves a request only if the coordinator's ring version is compatible with its own,
//     and if it holds the key under its own ring. Only requests to fallback replicas need no ownership.
//   - It serves only the current generation of a bucket, and none while the bucket is being dropped
//     or created.
//   - A recovering replica (one that has lost data, or is still receiving a partition) accepts
//     writes but refuses reads, because its "not found" would be wrong.
//   - A read reports whether its object may not be on disk yet, so that no quorum read depends on
//     data that a power loss could undo.
//   - After an error for which message.NotApplied is true, the store is unchanged.
package replica
