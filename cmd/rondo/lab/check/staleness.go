package check

import (
	"cmp"
	"slices"
	"time"
)

// measureStaleness counts one key's reads that have no freshness guarantee, and returns the ages of
// the stale ones.
func (h *keyHistory) measureStaleness(s *Staleness) []time.Duration {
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
		hasGuarantee := o.Strict || o.Linearizable || len(o.Steps) > 0 || o.Final || o.ContextIn != ""
		if o.Kind != Read || o.Outcome != OK || hasGuarantee {
			continue
		}
		s.Reads++
		for _, n := range acknowledged {
			if at(n) >= o.Invoke {
				break
			}
			if !h.covers[i].upper.has(n) {
				s.Stale++
				ages = append(ages, time.Duration(o.Invoke-at(n)))
				break
			}
		}
	}
	return ages
}
