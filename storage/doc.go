// Package storage keeps one node's objects, hints and metadata in a goleveldb database. It tracks
// which writes are durable, and knows nothing about other nodes.
//
// # Guarantees
//
//   - A write that has returned survives a process crash, because the kernel has the record. A
//     write confirmed by Sync survives power loss. One fsync of the journal (goleveldb's write-ahead
//     log) serves all waiting callers (group commit). goleveldb syncs neither a journal that it
//     rotates out nor the directory entry of the new one; package disk does both.
//   - No record is written to a journal before all earlier journals are synced. A crash therefore
//     loses only the newest dirty writes, never one in the middle.
//   - Every object carries an xxhash64 in addition to goleveldb's block checksums. Reading a corrupt
//     object returns an error, never "not found".
//   - All corruption is handled the same way. The store records it outside the database and reports
//     it on Store.Broken. The next Open repairs the database in place and drops the corrupt records
//     (package recovery). An I/O error during a read is not corruption (unreadable.go).
//   - After data loss, or if the directory was restored from a copy, a replica group does not count
//     in read quorums until it has synced with its other owners (Recovery).
//   - The volume never fills up. The store first rejects client writes and hints, then repairs. It
//     accepts them again once there is free space (disk_reserve.go).
//   - A failed fsync is never retried, because the kernel may have dropped the pages. The store
//     rejects all writes until it is reopened, and continues to serve reads (Rebello et al., "Can
//     Applications Recover from fsync Failures?", ATC 2020).
//   - No dot is ever issued twice. The incarnation, which is the actor of every dot created here, is
//     reused only after a clean Close of a healthy store whose files have not changed since.
//   - The object cache is never older than the database.
//
// # Parts
//
// A Store consists of parts with their own state. Each part uses only parts in lower rows:
//
//	Store         store.go, open.go, identity.go, unreadable.go, stats.go: wiring and lifecycle;
//	              purge.go: deleting dropped buckets; convert.go, convert_large.go: converting earlier formats
//	HintStore     hints.go, hint_stats.go: hints for other nodes
//	TombstoneGC   tombstones.go, timestamps.go, shrink.go: garbage collection, expiry and eviction
//	Objects       objects.go, merge.go, offer.go, batch.go, commit.go: the read and write paths;
//	              unawaited_locks.go: locks of transactions that may have been acknowledged
//	              history_*.go: the earlier states of keys
//	FieldIndexes  field_index.go: secondary indexes
//	MerkleTrees   tree.go, leaves.go, rebuild.go, regroup.go, scrub.go: anti-entropy and scrubbing
//	              sectors.go: digests for incremental backups
//	ListingIndex  listing.go, buckets.go: key names and counts by bucket
//	Recovery      recovery.go: which replica groups count in read quorums
//	Promises      promises.go, promise_waivers.go: the Paxos acceptor state of linearizable buckets
//	DiskSpace     space.go, compact.go, compact_index.go: monitoring of free space, and manual compaction
//	groupTable    groups.go: the in-memory state of each replica group
//	database      database.go, locks.go, background.go, failure.go: goleveldb, the object cache, the
//	              lock stripes and failure reporting; iterator.go, scan*.go: scans and their cache;
//	              compact_stagger.go: when goleveldb compacts; backlog.go: how far it is behind;
//	              memtable.go: large batches that wait for a flush; parts.go, parts_repair.go: large values;
//	              large_objects.go: limits on loading them
//	diskReserve   disk_reserve.go: when the disk counts as full, and which writes are then rejected
//
// An object and all records derived from it (parts, Merkle leaf, listing entry, field index entries, and
// garbage collection queue entry) are written in one atomic batch under the key's lock stripe; see
// commit.go. Package record defines the keys and values.
package storage
