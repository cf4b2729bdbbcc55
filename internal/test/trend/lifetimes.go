package trend

import "time"

// Lifetimes tracks how long individual items, such as file descriptors, have existed. The number of
// all items may swing with the load, but the number of old ones grows only if some are leaked. The
// zero value is ready to use. It is not safe for concurrent use.
type Lifetimes struct {
	firstSeen map[string]time.Duration // since the start of the run
}

// Observe records the items that exist at a time, and returns how many of them were in every
// observation for at least minAge.
func (l *Lifetimes) Observe(at time.Duration, items []string, minAge time.Duration) (old int) {
	firstSeen := make(map[string]time.Duration, len(items))
	for _, item := range items {
		since, known := l.firstSeen[item]
		if !known {
			since = at
		}
		firstSeen[item] = since
		if at-since >= minAge {
			old++
		}
	}
	l.firstSeen = firstSeen
	return old
}
