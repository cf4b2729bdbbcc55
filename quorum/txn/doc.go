// Package txn performs transactions on the keys of linearizable buckets. The protocol is two-phase
// commit with the decision in a replicated register, so that any node can complete or abort any
// transaction (Gray and Lamport, "Consensus on Transaction Commit", 2006; Peng and Dabek,
// "Percolator", OSDI 2010).
//
// A slot is a register in a hidden bucket. An attempt is identified by a slot and its revision, and
// is undecided exactly as long as the slot has that revision. It has three rounds:
//
//  1. Lock all keys, and compute the new versions from their values.
//  2. Commit: store the new versions in the slot, with a compare-and-set.
//  3. Release all keys, with their new versions.
//
// Package register has the rules for one key, and package quorum makes requests wait for locked keys.
// docs/design/transactions.md explains why the result is strictly serializable.
//
// # Invariants
//
//   - A slot changes only by compare-and-set on a revision.
//   - A commit stays in its slot until all its writes have been released.
//   - A key is released without its write only if the attempt can no longer commit.
//   - What was read under locks is reported only after a commit.
//   - A transaction is acknowledged before its writes are released only if their locks say so.
//   - Clocks affect only who waits, for how long, and when values and tokens expire.
//
// # Files
//
//	request.go      requests and results
//	manager.go      Manager: construction, concurrency limits and statistics
//	transaction.go  one attempt, and its commit
//	start_queue.go  limits the transactions that compete for one key
//	locking.go      the first round, and retries
//	waiting.go      how long a transaction waits for busy keys
//	snapshot.go     transactions that only read
//	release.go      the third round, and whether the response waits for it
//	token.go        recognizes a request that has committed before
//	evaluate.go     computes the writes, and checks everything that can reject them
//	slot.go         the content of a slot, and its changes
//	recycle.go      the reuse of slots
//	recovery.go     completes and aborts the transactions of other nodes
//	hold.go         keeps commit records for backups
//	log.go          lists those records
package txn
