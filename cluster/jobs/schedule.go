package jobs

import (
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/api"
)

// retryDelay is how long after a failed scheduled backup the next one starts, at the latest.
const retryDelay = 10 * time.Minute

const timeOfDayFormat = "15:04"

// ParseOffset converts a time of day in UTC, such as 02:30, to the Settings.Offset for an interval.
func ParseOffset(timeOfDay string, interval time.Duration) (time.Duration, error) {
	parsed, err := time.Parse(timeOfDayFormat, timeOfDay)
	if err != nil {
		return 0, fmt.Errorf("%q is not a time of day: use HH:MM in UTC, such as 02:30", timeOfDay)
	}
	if !hasTimeOfDay(interval) {
		return 0, errors.New("it needs a --backup-interval (RONDO_BACKUP_INTERVAL) that divides a day or is a number of days, such as 6h, 24h or 7d")
	}
	return time.Duration(parsed.Hour())*time.Hour + time.Duration(parsed.Minute())*time.Minute, nil
}

// hasTimeOfDay reports whether the periods of an interval always begin at the same times of day.
func hasTimeOfDay(interval time.Duration) bool {
	const day = 24 * time.Hour
	return interval > 0 && (day%interval == 0 || interval%day == 0)
}

// timeOfDay returns the offset as ParseOffset takes it, or "" if the schedule has no fixed time of day.
func (s *Settings) timeOfDay() string {
	if !hasTimeOfDay(s.Interval) {
		return ""
	}
	return time.Time{}.Add(s.Offset).Format(timeOfDayFormat)
}

// schedule decides when this node starts a backup: once in each period, which begins at a multiple of the
// interval in UTC plus the offset. Every node has one, and the first to find a backup due runs it.
type schedule struct {
	interval time.Duration // not positive if there is no schedule
	offset   time.Duration // see Settings.Offset

	// founded is when the cluster was founded. It is zero if that was not recorded, and thus long ago.
	founded time.Time

	// The times are this node's own observations, so no other node's clock affects them.
	observed  bool      // whether observe has been called
	lastID    string    // of the newest scheduled job
	wasActive bool      // whether that job was running at the last observation
	endSeen   time.Time // when it was first seen to have ended

	// gapFrom starts the minimum distance to the next backup. It is when that job appeared, or zero if this
	// node has not seen that.
	gapFrom time.Time
}

func (s *state) lastScheduled() *record {
	return s.newest(func(job *record) bool { return job.Scheduled })
}

// needsRetry reports whether the last backup was a scheduled one, and has not succeeded.
func (s *state) needsRetry() bool {
	last := s.lastBackup()
	return last != nil && last.Scheduled && last.State != api.JobSucceeded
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
	if isNew || c.wasActive { // the runner observes nothing between the start and the end
		c.endSeen = time.Now()
	}
	c.wasActive = !last.State.IsFinal()
	c.lastID = last.ID
}

// periodStart returns when the period that contains a time began.
func (c *schedule) periodStart(t time.Time) time.Time {
	return t.Add(-c.offset).Truncate(c.interval).Add(c.offset)
}

// isDue observes a state, and reports whether a backup should start. now is the wall clock time.
func (c *schedule) isDue(s *state, now time.Time) bool {
	c.observe(s)
	if c.interval <= 0 || s.active() != nil {
		return false
	}
	inThisPeriod := func(t time.Time) bool { return c.periodStart(t).Equal(c.periodStart(now)) }
	last := s.lastScheduled()
	if last == nil {
		return !inThisPeriod(c.founded) // a new cluster has nothing to back up yet
	}

	if s.needsRetry() && time.Since(c.endSeen) >= retryDelay {
		return true
	}
	// A start in a future period counts as due too, or one wrong clock could stop all backups. The
	// minimum distance keeps nodes that disagree about the period from taking turns without a break.
	return !inThisPeriod(last.Started) && time.Since(c.gapFrom) >= c.interval/2
}
