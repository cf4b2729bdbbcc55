// Package antientropy finds and repairs differences between replicas in the background, by
// comparing Merkle trees (DeCandia et al., "Dynamo", SOSP 2007, sections 4.6 and 4.7). The same
// mechanism rebuilds a replica that lost data and transfers data during ring changes. The package
// also scrubs the local disk, and runs hinted handoff (package handoff), tombstone garbage
// collection (package gc) and the replication lag monitor (package lag). Client requests never wait
// for any of it.
//
// # Exchanges
//
// The unit of repair is the replica group ("group"): the keys of one partition whose buckets have
// the same replica count. Each group has its own Merkle tree. In an exchange, the initiator and one
// peer compare the roots of many groups, descend to the leaves that differ, compare the digests of
// the objects in those leaves, and send each other the objects that differ.
//
//   - A group is "equal" after an exchange if everything that either node held when the exchange
//     began is now on both nodes, and everything that was transferred is on disk. Writes continue
//     during an exchange. At worst, an in-flight write is transferred unnecessarily.
//   - The absence of an object proves nothing if a leaf is unreadable, if a leaf does not match its
//     hash, or if the tree is being rebuilt. The nodes still exchange what they can read, but the
//     group does not count as equal.
//   - The responder keeps no state between requests. Any message may be lost, delayed or duplicated.
//
// # Recovery
//
// A replica "serves" a group if its responses, including "not found", count towards read quorums.
// A node that lost data or was rolled back is recovering, and does not serve. It serves a group
// again once the group has been equal with every other owner, in exchanges that began after the
// loss.
//
// # Ring changes
//
// A pending owner is treated like an owner that lost the group: it does not serve until the group has
// been equal with every current owner that is not declared lost. Once all members use the joint ring
// version (see ring.Phase), it syncs with those owners again, to pick up writes that had reached only
// some of them. Under the stable ring that follows, former owners send the new owners whatever they
// lack, and then evict their own replicas.
//
// # Files
//
//   - repairer.go, config.go, store.go: the Repairer and its dependencies
//   - schedule.go: when to exchange with which peer
//   - exchange.go, exchange_tree.go, exchange_objects.go, exchange_rpc.go: the initiator's side
//   - methods.go: the calls of an exchange, and the limits on serving them
//   - handlers.go: the responder's side
//   - messages.go, tree.go: the wire format and the Merkle tree
//   - ownership.go: which nodes may exchange which groups
//   - peer_syncs.go: when each group was last equal with each peer
//   - catch_up.go: in which groups this node may have missed writes while it was away
//   - recovery.go: excluding groups from read quorums, and letting them return
//   - prepare.go, transfer.go, evict.go: before, during and after a ring change
//   - removal.go, offer.go: handing off the data of a node that was removed in its absence
//   - scrub.go: background verification of the disk
//   - manual_repair.go, status.go, stop_risks.go, group_sizes.go: operator commands and reports
package antientropy
