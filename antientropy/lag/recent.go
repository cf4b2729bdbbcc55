package lag

import "time"

// MaxWindow is the longest period over which the lag of a node is reported.
const MaxWindow = 10 * time.Second

// recentAcks remembers how long one peer took to acknowledge writes, for each of the last seconds.
type recentAcks [MaxWindow/time.Second + 1]ackSecond

type ackSecond struct {
	second  int64 // Unix time
	fastest time.Duration
	slowest time.Duration
}

// record records an acknowledgment that has arrived now.
func (r *recentAcks) record(now time.Time, took time.Duration) {
	second := now.Unix()
	slot := &r[uint64(second)%uint64(len(r))]
	if slot.second != second {
		*slot = ackSecond{second: second, fastest: took}
	}
	slot.fastest = min(slot.fastest, took)
	slot.slowest = max(slot.slowest, took)
}

// longestDelay estimates the longest time that a write took to reach the peer, among those acknowledged
// in the current second and the window before it. The peer had the write while its acknowledgment was
// on the way back, which is taken to last half of the fastest round trip.
func (r *recentAcks) longestDelay(now time.Time, window time.Duration) time.Duration {
	var fastest, slowest time.Duration
	for _, slot := range r {
		age := now.Unix() - slot.second
		if age < 0 || age > int64(MaxWindow/time.Second) {
			continue
		}
		if fastest == 0 || slot.fastest < fastest {
			fastest = slot.fastest
		}
		if age <= int64(window/time.Second) {
			slowest = max(slowest, slot.slowest)
		}
	}
	return max(slowest-fastest/2, 0)
}
