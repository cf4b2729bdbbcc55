// Package health tracks the latency and responsiveness of other nodes, as observed by this node's own
// requests. The coordinator uses it to choose replicas, like Cassandra's dynamic snitch, and to decide
// when to send a hedged request (Dean and Barroso, "The Tail at Scale", CACM 2013).
//
// The package is independent of cluster membership and of the gossip failure detector. It never reads
// the clock: callers pass the time.
//
// health.go has the state of each node, latency.go its latency estimates, breaker.go its circuit
// breaker, burst.go the reads that stay together, and hedge.go the limits on hedged requests.
package health
