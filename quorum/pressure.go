package quorum

import "github.com/rondodb/rondo/ring"

// LatencyPressure returns how much slower than usual client operations are on this node: 1 means as
// usual, and 100 is the maximum. It returns 0 if there have been none for half a second or longer.
// Background work slows down as the pressure grows. Reads, writes, and replica writes for other
// coordinators are measured separately, and the slowest counts. It is cheap to call.
func (c *Coordinator) LatencyPressure() float64 {
	reads, hasReads := c.reads.latency.Pressure(c.reads.limit.InUse() > 0)
	writes, hasWrites := c.writes.latency.Pressure(c.writes.limit.InUse() > 0)
	replicaWrites, hasReplicaWrites := c.replicaWrites.Pressure(false)
	if !hasReads && !hasWrites && !hasReplicaWrites {
		return 0
	}
	return max(reads, writes, replicaWrites)
}

// isRingStable reports whether no ring change is moving data, so that a higher latency may become the usual one.
func (c *Coordinator) isRingStable() bool {
	layout := c.config.Membership.Layout()
	return layout == nil || layout.Phase() == ring.Stable
}
