package document

import (
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// expiredPart holds the contents that a document had when it expired. Readers do not see them. They
// are not removed yet, because a replica that the writer could not ask may have extended the TTL in
// time, and a removal would also take effect there.
type expiredPart struct {
	root     field
	versions vclock.Clock // the changes of these versions belong here, and not to Document.root
	at       uint64       // when they had expired, in nanoseconds since 1970; 0 if there are none
}

// Expire hides the contents of a document that had expired at the given time, in nanoseconds since
// 1970. They reappear if a concurrent version has extended the TTL beyond that time; see DecodeAll.
func (d *Document) Expire(at uint64) {
	if d.Exists() {
		d.hide(d.Seen, max(at, d.expired.at))
	}
}

// ExpiredAt returns the latest time that was passed to Expire, or 0 if nothing is hidden.
func (d Document) ExpiredAt() uint64 { return d.expired.at }

// CountExpirations estimates how often the document has expired since the last RemoveExpired.
func (d Document) CountExpirations() int {
	return len(d.expired.root.assignments) // each new start assigns an empty object to the root
}

// RemoveExpired permanently removes what Expire has hidden. The document must include every version
// that may have extended the TTL.
func (d *Document) RemoveExpired(version Version) {
	d.root = unionOf(d.root, d.expired.root.remove(version))
	d.expired = expiredPart{}
}

// Discard removes everything from a document that had expired at the given time, to free its space. Unlike
// a delete, that has no effect on a concurrent version which includes the whole document and has extended
// the TTL; see DecodeAll. Seen must not contain the new version yet.
func (d *Document) Discard(version Version, at uint64) {
	d.Clear(version)
	d.expired = expiredPart{versions: d.Seen, at: at}
}

// IsDiscarded reports whether Discard was the last change.
func (d Document) IsDiscarded() bool {
	return d.expired.at != 0 && !d.expired.root.exists() && !d.Exists()
}

// removeCoveredExpired removes the hidden changes that a clock contains, so that what a client has
// replaced or deleted cannot reappear.
func (d *Document) removeCoveredExpired(version Version, covered vclock.Clock) {
	removed, rest := d.expired.root.split(covered)
	if !rest.exists() {
		d.RemoveExpired(version)
		return
	}
	d.expired.root = unionOf(rest, removed.remove(version))
}

// hide makes the changes of the given versions the expired part.
func (d *Document) hide(versions vclock.Clock, at uint64) {
	hidden, visible := d.allFields().split(versions)
	d.root = visible
	d.expired = expiredPart{root: hidden, versions: versions, at: at}
}

// allFields returns the root field as if nothing had expired.
func (d Document) allFields() field { return unionOf(d.root, d.expired.root) }

// DecodeAll decodes concurrent versions of one key, for Join. It undoes Expire and Discard in a version if
// another one had extended the TTL, and empties overruled versions. Its errors wrap ErrCorrupt.
func DecodeAll(versions []vclock.Sibling) ([]Document, error) {
	decoded := make([]Document, len(versions))
	for i := range versions {
		var err error
		decoded[i], err = Decode(versions[i].Value)
		if err != nil {
			return nil, err
		}
		if versions[i].IsOverruled(versions) {
			// Only its own fields go. It must still hide what was deleted before it.
			_, decoded[i].root = decoded[i].root.split(vclock.Clock{}.With(versions[i].Dot))
		}
	}

	docs := slices.Clone(decoded) // so that the result does not depend on the order
	for i, d := range decoded {
		if d.expired.at == 0 {
			continue
		}
		isHidden := func(change Version) bool { return d.expired.versions.Contains(change.Dot) }
		for j, other := range decoded {
			if versions[j].Expired(d.expired.at) || !other.root.hasVisibleChange(isHidden) {
				continue
			}
			if !d.IsDiscarded() {
				docs[i] = Document{Seen: d.Seen, root: d.allFields()}
				break
			}
			if other.Seen.Covers(d.expired.versions) { // otherwise it may have fields that were removed
				docs[i] = Document{}
				break
			}
		}
	}
	return docs, nil
}

// JoinAt joins the siblings of a key as they read at a time, in nanoseconds since 1970. The document
// expires with the last of them; an expiry of 0 means never.
//
// A replica that missed a document, or garbage collected it, may create the key again after the
// document has expired. The new document must not revive the old one, so the old one is hidden.
func JoinAt(object vclock.Object, now uint64) (doc Document, expiry uint64, err error) {
	object = object.HideOverruled()
	expired := 0
	neverExpires := false
	for _, s := range object.Siblings {
		neverExpires = neverExpires || s.Expiry == 0
		expiry = max(expiry, s.Expiry)
		if s.Expired(now) {
			expired++
		}
	}
	if neverExpires {
		expiry = 0
	}
	if expired == 0 || expired == len(object.Siblings) {
		doc, err = JoinAll(object.Siblings)
		return doc, expiry, err
	}

	docs, err := DecodeAll(object.Siblings)
	if err != nil {
		return doc, 0, err
	}
	var survivors Document
	for i, s := range object.Siblings {
		if !s.Expired(now) {
			survivors = Join(survivors, docs[i])
		}
	}
	doc = survivors
	for i, s := range object.Siblings {
		if !s.Expired(now) {
			continue
		}
		old := docs[i]
		if survivors.Exists() && !survivors.SharesHistoryWith(old, s.Expiry) {
			old.Expire(s.Expiry)
		}
		doc = Join(doc, old)
	}
	return doc, expiry, nil
}

// unionOf combines two parts of a field that have no change in common.
func unionOf(a, b field) field {
	if b.empty() {
		return a
	}
	return joinFields(a, b, vclock.Clock{}, vclock.Clock{})
}

// split divides a field into the visible changes of the given versions, and everything else.
func (f field) split(versions vclock.Clock) (selected, rest field) {
	isSelected := func(change Version) bool { return versions.Contains(change.Dot) }
	for _, assigned := range f.assignments {
		if isSelected(assigned.Version) {
			selected.assignments = append(selected.assignments, assigned)
		} else {
			rest.assignments = append(rest.assignments, assigned)
		}
	}
	for _, s := range f.sums {
		if s.hasVisibleAddition(isSelected) {
			selected.sums = append(selected.sums, s)
		} else {
			rest.sums = append(rest.sums, s)
		}
	}
	for name, child := range f.children {
		selectedOfChild, restOfChild := child.split(versions)
		selected.setChild(name, selectedOfChild)
		rest.setChild(name, restOfChild)
	}
	return selected, rest
}

// removePatched returns the field without the descendants that a patch sets or removes.
func (f field) removePatched(version Version, patch jsonValue) field {
	if patch.children == nil {
		return f.remove(version)
	}
	if patch.isAddition() { // its operators do not name fields
		return f
	}
	result := field{assignments: f.assignments, sums: f.sums}
	for name, child := range f.children {
		if change, patched := patch.children[name]; patched {
			child = child.removePatched(version, change)
		}
		result.setChild(name, child)
	}
	return result
}
