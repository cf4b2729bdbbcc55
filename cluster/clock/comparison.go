package clock

import (
	"slices"
	"time"
)

const (
	// tolerance is how far two clocks may be apart and still agree.
	tolerance = 2 * time.Second
	// outlierOffset is so large that not even the slowest reading makes an outlier seem to agree.
	outlierOffset = tolerance + readTimeout
)

// state is what a node has concluded from its comparisons. It is immutable once published.
type state struct {
	Status
	base      time.Time     // the cluster time at Clock.origin
	ownWall   time.Time     // the reading of this node in the last successful comparison
	maxLag    time.Duration // how far base may be behind, if it is unknown which clock is right
	compared  bool          // base is confirmed, or takes at least two clocks into account
	confirmed bool          // base comes from a majority
	jumps     uint64        // see Clock.Jumps
}

// reading bounds what a clock would have shown at Clock.origin. That makes readings from different
// moments comparable.
type reading struct {
	earliest time.Time
	latest   time.Time
}

// newReading describes a clock that showed t at some point between began and ended after the origin.
func newReading(t time.Time, began, ended time.Duration) reading {
	t = t.Round(0) // comparisons would otherwise use its monotonic part
	return reading{earliest: t.Add(-ended), latest: t.Add(-began)}
}

func (r reading) agreesWith(other reading) bool {
	return r.earliest.Sub(other.latest) <= tolerance && other.earliest.Sub(r.latest) <= tolerance
}

// nearest returns the time within r that is closest to t, so that imprecise readings move no clock.
func (r reading) nearest(t time.Time) time.Time {
	switch {
	case t.Before(r.earliest):
		return r.earliest
	case t.After(r.latest):
		return r.latest
	}
	return t
}

// offsetFrom returns how far r is certainly ahead of t or, if negative, behind it.
func (r reading) offsetFrom(t time.Time) time.Duration { return r.nearest(t).Sub(t) }

func (r reading) countAgreeing(others []reading) (count int) {
	for _, other := range others {
		if r.agreesWith(other) {
			count++
		}
	}
	return count
}

type peerReading struct {
	wall      reading
	confirmed *reading // the peer's cluster time; nil unless that is confirmed
}

// comparison holds one reading of each clock that has responded.
type comparison struct {
	own      reading
	peers    []peerReading // the most precise first
	members  int           // in the ring
	isMember bool          // own counts for a majority
}

// walls returns all wall clocks, beginning with this node's.
func (c *comparison) walls() []reading {
	walls := []reading{c.own}
	for _, peer := range c.peers {
		walls = append(walls, peer.wall)
	}
	return walls
}

// majority returns a wall clock with which a majority of the members agrees, preferably this node's.
func (c *comparison) majority() (wall reading, found bool) {
	walls := c.walls()
	voters := walls
	if !c.isMember {
		voters = walls[1:]
	}
	for _, wall := range walls {
		if wall.countAgreeing(voters) > c.members/2 {
			return wall, true
		}
	}
	return reading{}, false
}

// nextState applies the rules in the package comment.
func (c *comparison) nextState(s state) state {
	wall, hasMajority := c.majority()
	switch {
	case hasMajority:
		s = state{base: wall.nearest(s.base), compared: true, confirmed: true}
	case len(c.peers) > 0:
		s = c.stateWithoutMajority(s)
	default:
		s = c.stateAlone(s)
	}
	s.Offset = c.own.offsetFrom(s.base)
	s.Outlier = hasMajority && s.Offset.Abs() > outlierOffset
	return s
}

// stateAlone keeps the earlier doubts, and adds those that a jump of this node's wall clock raises.
func (c *comparison) stateAlone(s state) state {
	s.NoMajority = false
	switch ahead := c.own.offsetFrom(s.base); {
	case ahead > tolerance: // the machine may have been suspended
		s.maxLag = max(s.maxLag, ahead)
	case ahead < -tolerance && !s.confirmed: // the clock may have been corrected
		s.base = s.base.Add(ahead)
		s.maxLag -= ahead
	}
	return s
}

func (c *comparison) stateWithoutMajority(s state) state {
	walls := c.walls()
	next := state{base: s.base, compared: true}
	next.NoMajority = c.own.countAgreeing(walls) < len(walls)

	var candidates []reading
	for _, peer := range c.peers {
		if peer.confirmed != nil {
			candidates = append(candidates, *peer.confirmed)
		}
	}
	next.confirmed = s.confirmed || len(candidates) > 0
	if !next.confirmed {
		candidates = walls
	}
	if !s.confirmed {
		slowest := slices.MinFunc(candidates, func(a, b reading) int { return a.latest.Compare(b.latest) })
		next.base = slowest.nearest(s.base)
	}

	// Even a confirmed time can be behind, because the monotonic clock of a suspended machine stops. If
	// that has happened to all that respond, only their wall clocks show it.
	if (reading{next.base, next.base}).countAgreeing(walls) == 0 {
		candidates = append(candidates, walls...)
	}
	for _, candidate := range candidates {
		if ahead := candidate.offsetFrom(next.base); ahead > tolerance {
			next.maxLag = max(next.maxLag, ahead)
		}
	}
	return next
}
