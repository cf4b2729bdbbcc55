// Package gossip maintains one node's view of its cluster: which nodes are alive, their addresses,
// and the current layout of the ring. It wraps memberlist (SWIM failure detection with the Lifeguard
// extensions; see section 4.8 of the Dynamo paper) in a Membership, and adds what memberlist lacks:
// it finds nodes again after a long network partition, saves its peers on disk, forms exactly one
// first ring, distributes layouts, and rejects nodes of other clusters.
//
// # Invariants
//
//   - Liveness alone never changes ownership. Only the layout does, and package topology agrees on
//     changes to it.
//   - Gossip carries only the version and hash of the layout. Nodes fetch the layout from each other,
//     or push it.
//   - A node writes a layout to disk before it uses or announces it.
//   - Only the named founders form a ring, and only all of them together.
//
// A "new node" is one that has no ring yet.
//
// # Locks
//
// Membership consists of parts, and "mu" in a comment is the lock of the part in question. A goroutine
// takes locks in this order:
//
//  1. either layoutManager.mu and then peerStore.mu, which are held while writing to disk; or
//     agent.shutdownMu, then agent.updateMu, and then memberlist's own locks
//  2. one of ringConflicts.mu, duplicateDetector.mu, udpCheck.mu and stampExchange.mu
//  3. nodeTable.mu
//  4. agent.randMu or agent.loggedMu
//
// memberlist's callbacks take locks of levels 2 to 4, so those must not be held while calling
// memberlist or writing to disk.
//
// # Files
//
//   - membership.go, config.go, stats.go: Membership, its life cycle and configuration
//   - agent.go: what its parts share
//   - meta.go: the metadata that each node gossips about itself
//   - delegate.go: memberlist's callbacks
//   - node_table.go, nodes.go: the table of nodes, its immutable views, and node health
//   - absence.go: whether this node was cut off or paused
//   - udp_check.go: nodes that respond only over TCP
//   - ready.go: readiness, and the reasons for not being ready
//   - rejoin.go, saved_peers.go: finding seeds and missing nodes
//   - layout.go, broadcast.go: adopting, fetching and pushing layouts
//   - outdated.go: newer layouts that this node cannot adopt
//   - layout_stamp.go: telling other nodes which revision of the layout this one has
//   - formation_core.go: the protocol that forms the first ring, and its proof
//   - formation.go, formation_rpc.go: its proposer and its acceptor
//   - auto_join.go: whether a new node asks to join the ring
//   - fencing.go: nodes that a forced failover has excluded
//   - start_check.go: asking the other members for a newer layout before serving
//   - ring_conflict.go, ring_summary.go: two rings with the same cluster name, and which one stops
//   - duplicate_id.go: two processes with the same node id
//   - transport.go, secure_transport.go, log_bridge.go: memberlist's network and log
package gossip
