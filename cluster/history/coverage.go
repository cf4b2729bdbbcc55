package history

// minCoverage is the share of its samples that a complete interval has. It is below 1 because nodes
// do not notice a start or a stop in the same second.
const minCoverage = 0.95

// coverage says how much of one interval the responding nodes remember. A node forgets its metrics
// when it exits, but the others remember that it was running.
type coverage struct {
	nodes    int    // that have data
	sampled  uint64 // seconds, summed over those nodes
	longest  uint64 // the most seconds that one of them has sampled
	expected uint64 // the highest liveNodeSeconds of any of them
}

// add adds the interval of one node.
func (c *coverage) add(r *Reading) {
	c.nodes++
	c.sampled += r[sampledSeconds]
	c.longest = max(c.longest, r[sampledSeconds])
	c.expected = max(c.expected, r[liveNodeSeconds])
}

// lacksTime reports whether no node remembers all of an interval of step seconds.
func (c *coverage) lacksTime(step uint64) bool {
	return float64(c.longest) < minCoverage*float64(step)
}

// lacksNodes reports whether more nodes were running than have data.
func (c *coverage) lacksNodes() bool {
	return float64(c.sampled) < minCoverage*float64(c.expected)
}
