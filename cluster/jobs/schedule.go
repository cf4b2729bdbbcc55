package jobs

import (
	"time"

	"github.com/rondodb/rondo/api"
)

// retryDelay is how long after a failed scheduled backup the next one starts, at the latest.
const retryDelay = 10 * time.Minute

// schedule decides when this node starts a backup: once in each period, which is a multiple of the
// interval in UTC. Every node has one, and the first to find a backup due runs it.
type schedule struct {
	interval time.Duration // not positive if there is no schedule
	opened   time.Time     // wall clock time at which this node started

	// The times are this node's own observations, so no other node's clock affects them.
	observed  bool      // whether observe has been called
	lastID    string    // of the newest scheduled job
	wasActive bool      // whether that job was running at the last observation
	endSeen   time.Time // when it was first seen to have ended

	// gapFrom starts the minimum distance to the next backup. It is when that job appeared or, if it
	// paused writes, when it ended. It is zero if this node has seen neither.
	gapFrom time.Time
}

func (s *state) lastScheduled() *record {
	return s.newest(func(job *record) bool { return job.Scheduled })
}

// observe notes when scheduled jobs start and end.
func (c *schedule) observe(s *state) {
	isFirst := !c.observed
	c.observed = true
	last := s.lastScheduled()
	if last == nil {
		return
	}
	isNew := last.ID != c.lastID
	if isNew && !isFirst {
		c.gapFrom = time.Now()
	}
	if c.wasActive && last.BackupRequest.Consistent {
		c.gapFrom = time.Now() // or backups that outlast the interval would pause writes forever
	}
	if isNew || c.wasActive { // the runner observes nothing between the start and the end
		c.endSeen = time.Now()
	}
	c.wasActive = !last.State.IsFinal()
	c.lastID = last.ID
}

// isDue observes a state, and reports whether a backup should start. now is the wall clock time.
func (c *schedule) isDue(s *state, now time.Time) bool {
	c.observe(s)
	if c.interval <= 0 || s.active() != nil {
		return false
	}
	inThisPeriod := func(t time.Time) bool { return t.Truncate(c.interval).Equal(now.Truncate(c.interval)) }
	last := s.lastScheduled()
	if last == nil {
		return !inThisPeriod(c.opened) // a new cluster has nothing to back up yet
	}

	// A consistent backup is not retried, because each attempt would pause writes again.
	needsRetry := last == s.lastBackup() && last.State != api.JobSucceeded && !last.BackupRequest.Consistent
	if needsRetry && time.Since(c.endSeen) >= retryDelay {
		return true
	}
	// A start in a future period counts as due too, or one wrong clock could stop all backups. The
	// minimum distance keeps nodes that disagree about the period from taking turns without a break.
	return !inThisPeriod(last.Started) && time.Since(c.gapFrom) >= c.interval/2
}
