package vclock

import "slices"

// IsExpiryMarker reports whether the version is an expired value whose content was discarded. A marker
// is not a new write. It keeps the dot, timestamp, expiry and precedence of its value, so it wins and
// loses against the same versions, and is garbage collected at the same time.
func (s *Sibling) IsExpiryMarker() bool { return s.Tombstone && s.Expiry != 0 }

// ShrinkExpired returns the object with expiry markers in place of the values that have expired by
// cutoff, in nanoseconds since 1970. It never changes a register, which only its leader may expire, or
// a document, whose expired fields a concurrent write can reveal again.
func (o Object) ShrinkExpired(cutoff uint64) (shrunk Object, changed bool) {
	if o.IsRegister() || o.IsDocument() {
		return o, false
	}
	o.Siblings = slices.Clone(o.Siblings)
	for i := range o.Siblings {
		sibling := &o.Siblings[i]
		if sibling.Tombstone || !sibling.Expired(cutoff) {
			continue
		}
		sibling.Tombstone = true
		sibling.ContentType = ""
		sibling.Value = nil
		changed = true
	}
	return o, changed
}
