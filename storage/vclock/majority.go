package vclock

import "slices"

// majorityMark is the last byte of Sibling.Metadata in a version that MarkMajority has marked. A floor
// never ends with it, and on its own it reads as no floor.
const majorityMark = 0

// onlyMajorityMark is shared by all versions without a floor, and never modified.
var onlyMajorityMark = []byte{majorityMark}

// MarkMajority records that the version is acknowledged only once a majority of the owners has it on disk,
// and that it replaces no write with a weaker guarantee. If a minority alone has such a version, no client
// relies on it. Call it after SetFloor, and not for a register.
func (s *Sibling) MarkMajority() {
	if len(s.Metadata) == 0 {
		s.Metadata = onlyMajorityMark
		return
	}
	s.Metadata = append(slices.Clip(s.Metadata), majorityMark)
}

// NeededMajority reports whether the version is marked by MarkMajority, or belongs to a register, for which
// the same is always true.
func (s *Sibling) NeededMajority() bool {
	n := len(s.Metadata)
	return s.Dot.Actor == Register || n > 0 && s.Metadata[n-1] == majorityMark
}
