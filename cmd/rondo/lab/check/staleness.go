package check

import (
	"cmp"
	"slices"
	"time"
)

// staleness counts the reads of one key without any promise, and returns the ages of the stale
// ones.
func (h *history) staleness(s *Staleness) []time.Duration {
	var acknowledged []int // in order of acknowledgement
	for n, i := range h.writes {
		if h.ops[i].Outcome == OK {
			acknowledged = append(acknowledged, n)
		}
	}
	at := func(n int) int64 { return h.ops[h.writes[n]].Return }
	slices.SortStableFunc(acknowledged, func(a, b int) int { return cmp.Compare(at(a), at(b)) })
	var ages []time.Duration
	for i, o := range h.ops {
		if o.Kind != Read || o.Outcome != OK || o.Strict || o.Linearizable || o.Final ||
			o.ContextIn != "" {
			continue
		}
		s.Reads++
		for _, n := range acknowledged {
			if at(n) >= o.Invoke {
				break
			}
			if !h.covers[i].most.has(n) {
				s.Stale++
				ages = append(ages, time.Duration(o.Invoke-at(n)))
				break
			}
		}
	}
	return ages
}
