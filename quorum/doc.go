// Package quorum is the coordinator: it serves a client's request by asking the replicas of the key
// until a quorum has responded (DeCandia et al., "Dynamo", SOSP 2007, sections 4.4 to 4.6). Quorums
// are strict unless the bucket or the request asks for a sloppy one. The package knows nothing
// about HTTP, sockets or the disk format.
//
// The owners of a key are the first n nodes of its preference list in each region. During a ring
// change there are also pending owners. Writes go to them too and, in the joint phase, every
// operation needs a quorum of both sets.
//
// # The write path
//
// [Coordinator.Put] plans the write (put.go). A node that does not own the key forwards the write to
// an owner (forward.go). A sloppy write that no owner accepts goes to a fallback replica
// (ownerless.go). That node then coordinates it. write.updateAndReplicate in write.go shows the steps:
//
//  1. It creates the new version in an atomic update of its own store (package version).
//  2. It sends the whole object to all other replicas, which merge it (write_fanout.go).
//  3. It responds once w replicas hold the object and dw of them have it on disk.
//
// For each owner that is down, the coordinator keeps a hint, which holds only the key. In a sloppy
// quorum, a fallback replica stores the write for it and counts towards w (fallback.go). A blind
// write needs a second round if a replica held versions that the coordinator had not seen
// (write_siblings.go). A write in a merge bucket reads from a quorum first (write_merge.go).
//
// # The read path
//
// Any node can coordinate [Coordinator.Get] (get.go). readAttempt.run in read_attempt.go shows the steps:
//
//  1. It asks the r fastest replicas: one for the object, and the others for its digest. It
//     replaces a replica that fails, and hedges against one that is slow (quorum_call.go).
//  2. If the digests match and no replica is dirty, it responds.
//  3. Otherwise it fetches and merges any differing objects, and writes the result back before it
//     responds (read_repair.go), so that no later quorum read returns anything older.
//
// A replica is dirty if a write of the key is still waiting for its fsync (see replica.DirtyKeys).
// A power loss could undo that write, so a read with r > 1 has dirty replicas sync before it
// responds.
//
// A read with a session (ReadOptions.Session) must be at least as new as the client's context. If
// the quorum is behind, the read asks all replicas, and then waits for the missing versions unless
// they are provably lost (get.go).
//
// In the joint phase of a ring change, a read needs r of the current owners and r of the pending
// owners (package tally).
//
// # The linearizable path
//
// In a linearizable bucket, every key is a register that changes through CASPaxos (Rystsov,
// "CASPaxos: Replicated State Machines without logs", 2018; see package register). The part
// [Linearizable] holds the state of this path.
//
//  1. A write is routed to the leader of the key's replica group (leader.go).
//  2. The leader runs the prepare phase, unless it can skip it (write_linearizable.go, ballots.go).
//  3. The accept phase is the fan-out of an ordinary write, to a majority.
//  4. An owner that has forwarded the write can supply the second promise and the second vote (vote*.go).
//
// A read is an ordinary majority read whose read repair completes an unfinished write. It goes
// through the leader only if that repair is refused, the value has expired, or a transaction has locked
// the key (read_linearizable.go).
//
// # Other files
//
//	config.go, coordinator.go   construction, dependencies, concurrency limits
//	options.go                  options and results of reads and writes
//	protocol.go                 selects the write protocol for the bucket type
//	target.go, levels.go        the replicas of a key, and the quorum that a level requires
//	replica_choice.go           which replicas are usable, and in which order to ask them
//	freshness.go                reads from one replica avoid those that are catching up
//	ring_change.go              retries under a newer ring, and the write gate
//	clock.go                    fails reads if the clocks disagree on whether a key has expired
//	sample_*.go                 what weaker consistency levels would save and miss
//	write_distribution.go       sends an object to another region only once
//	read_memory.go              reserves memory before replicas return objects
//	write_memory.go             reserves memory for the copies of writes, and for the objects that they replace
//	disk_work.go                limits the work that waits for the local disk
//	disk_batches.go             small writes of registers share a batch of the store
//	forward_messages.go         the encoding of forwarded writes and their results
//	calls.go                    single messages to replicas
//	receipt.go, *errors.go      receipts and error messages
//	batch*.go                   many keys with one message per node
//	list*.go                    listings, range queries and index queries
//	read_past.go, history.go    reads of a key's earlier states
//	bucket_names.go             the buckets that a read quorum of every partition holds
//	digests.go                  digests of the sectors of the ring, for incremental backups
//	explain.go                  what each replica stores for a key
//	write_in_order.go           linearizable writes in a bucket with history
//	write_outcome.go            whether a linearizable write was chosen, and its result
//	turns.go                    fairness between competing compare-and-sets
//	txn_registers.go            locks, releases and slots, for package txn
//	lock_wait.go, lock_queue.go requests that wait for a locked key
//	lease.go                    tells leaders which of those requests are still wanted
//	repropose.go, expiry.go     rewrite registers, and delete expired ones, in the background
//	write_discard.go            frees expired documents while garbage collection is blocked
//	write_admission.go          delays heavy writers while compaction is behind
//	tasks.go, pressure.go       background goroutines, and load measurement
//
// [Coordinator.List] documents listing and search. The replica's side of all messages is in package
// replica.
//
// # Invariants
//
//   - A failed write has the outcome api.NotApplied only if it has not taken effect and never will.
//   - A write that may have been applied is never coordinated a second time, unless it is
//     linearizable and either has an idempotency key or changes nothing.
//   - No request waits for the local disk longer than its deadline.
//   - Work waits for memory in the order of budget.Stages, and never under the lock of a key in the store.
package quorum
