package pacing

import "time"

const (
	// meterSeconds is the length of the window, which is long enough to include a few compactions.
	meterSeconds = 30

	// meterIdle is the time without events after which the rate is 0, and measuring starts again.
	meterIdle = 5 * time.Second
)

// Meter measures the rate of events over the last half minute, or since they began if that is shorter.
// The zero value is ready to use. It is not safe for concurrent use.
type Meter struct {
	began  time.Time            // of the first event after an idle period
	last   time.Time            // of the latest event
	counts [meterSeconds]uint64 // by second since began, modulo the length
}

// secondOf returns the number of the second in which a time lies, counted from began.
func (m *Meter) secondOf(t time.Time) int { return int(t.Sub(m.began) / time.Second) }

func (m *Meter) isIdle(now time.Time) bool {
	return now.Sub(m.last) > meterIdle || now.Before(m.last)
}

// Add counts n events that happen now.
func (m *Meter) Add(now time.Time, n int) {
	if m.isIdle(now) {
		*m = Meter{began: now, last: now}
	}
	for second := m.secondOf(m.last) + 1; second <= m.secondOf(now); second++ {
		m.counts[second%meterSeconds] = 0
	}
	m.counts[m.secondOf(now)%meterSeconds] += uint64(n)
	m.last = now
}

// Rate returns the events per second.
func (m *Meter) Rate(now time.Time) float64 {
	if m.isIdle(now) {
		return 0
	}
	sum := uint64(0)
	for _, count := range m.counts {
		sum += count
	}
	firstSecond := max(0, m.secondOf(m.last)-meterSeconds+1)
	window := now.Sub(m.began) - time.Duration(firstSecond)*time.Second
	return float64(sum) / max(window, time.Second).Seconds()
}
