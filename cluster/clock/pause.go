package clock

import "time"

// A pause of a machine may stop its wall clock too, and then only other nodes can tell. So every response
// of a peer carries that peer's time. It only causes a comparison, and never sets the time or fails a request.

// Report returns the cluster time for a response, in nanoseconds since 1970, or 0 if it is not confirmed.
func (c *Clock) Report() uint64 {
	if !c.state.Load().confirmed {
		return 0
	}
	return uint64(c.Now().UnixNano())
}

// Observe takes the result of a peer's Report. If this node seems to be behind, the next Await compares the
// clocks. A delay only makes the peer's time look earlier. It never blocks.
func (c *Clock) Observe(reported uint64) {
	s := c.state.Load()
	elapsed := time.Since(c.origin)
	ahead := time.Unix(0, int64(reported)).Sub(s.base.Add(elapsed))
	if reported != 0 && ahead > outlierOffset && ahead-outlierOffset > s.maxLag && int64(elapsed) >= c.ignorePeersUntil.Load() {
		c.seemsBehind.Store(true)
	}
}

// Jumps counts the comparisons which have found that the cluster time was, or may be, behind. It never blocks.
func (c *Clock) Jumps() uint64 { return c.state.Load().jumps }

// publishComparison is publish for the result of a comparison. seemedBehind is the state of c.seemsBehind when
// that began. The caller holds c.mu.
func (c *Clock) publishComparison(next state, seemedBehind bool) {
	previous := c.state.Load()
	hasJumped := next.base.Sub(previous.base) > tolerance || next.maxLag-previous.maxLag > tolerance
	next.jumps = previous.jumps
	if hasJumped {
		next.jumps++
	}
	c.publish(next)
	if !seemedBehind {
		return
	}
	if !hasJumped { // a peer with a wrong time must not slow every request
		c.ignorePeersUntil.Store(int64(time.Since(c.origin) + checkInterval))
	}
	c.seemsBehind.Store(false)
}
