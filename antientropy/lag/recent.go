package lag

import "time"

// MaxWindow is the longest period over which the lag of a node is reported.
const MaxWindow = 10 * time.Second

// recentAcks remembers how long one peer took to acknowledge writes, for each of the last seconds.
type recentAcks [MaxWindow/time.Second + 1]ackSecond

type ackSecond struct {
	second  int64         // Unix time
	fastest time.Duration // 0 if there was no acknowledgment
	slowest time.Duration
}

// record records an acknowledgment that has arrived now.
func (r *recentAcks) record(now time.Time, took time.Duration) {
	slot := r.slotAt(now)
	slot.fastest = faster(slot.fastest, took)
	slot.slowest = max(slot.slowest, took)
}

// recordRepair records that a missed write of the given age has now been repaired.
func (r *recentAcks) recordRepair(now time.Time, age time.Duration) {
	slot := r.slotAt(now)
	slot.slowest = max(slot.slowest, age)
}

func (r *recentAcks) slotAt(now time.Time) *ackSecond {
	second := now.Unix()
	slot := &r[uint64(second)%uint64(len(r))]
	if slot.second != second {
		*slot = ackSecond{second: second}
	}
	return slot
}

// faster returns the shorter of two round trips, of which 0 is none.
func faster(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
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
		fastest = faster(fastest, slot.fastest)
		if age <= int64(window/time.Second) {
			slowest = max(slowest, slot.slowest)
		}
	}
	return max(slowest-fastest/2, 0)
}
