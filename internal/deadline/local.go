package deadline

import "time"

// ToLocal converts a deadline by another clock to this machine's, which timers and contexts use. The
// zero time means no deadline, and is returned unchanged.
func ToLocal(deadline time.Time, now func() time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return time.Now().Add(deadline.Sub(now()))
}
