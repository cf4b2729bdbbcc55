// Package lag measures the replication lag of nodes and of regions, as defined in
// docs/design/advice.md and docs/design/regions.md.
//
// Only the coordinator of a write knows whether the write has reached a replica. Each node therefore
// tracks a backlog for each peer (backlog.go), and how long its recent writes took to get there
// (recent.go). With several regions, nodes poll each other for the age of that backlog with heartbeats
// (monitor.go). Heartbeats carry only durations, so clocks need not be synchronized. In a single-region
// cluster, nothing is sent.
package lag
