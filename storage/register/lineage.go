package register

import "github.com/rondodb/rondo/storage/vclock"

// LastChanged returns a register as its last change has left it: without a lock or requests, and with a dot that does
// not depend on later proposals of the same value. The result is empty if the register was only read or locked.
func LastChanged(object vclock.Object) vclock.Object {
	version := object.Siblings[0]
	meta, err := metadataOf(&version)
	if err != nil { // the next read or change of the register reports that
		meta = metadata{}
	}
	if len(meta.marks) > 0 {
		version.Dot.Counter = uint64(meta.marks[0].ballot) + 1
		version.Time = meta.marks[0].revision
	} else if version.Tombstone {
		return vclock.Object{}
	}
	version.Lock = nil
	version.Metadata = (&metadata{marks: meta.marks}).encode()
	return Canonical(vclock.Object{Siblings: []vclock.Sibling{version}})
}

// MayDescendFrom is false if a register certainly does not include the last change of an earlier version.
func MayDescendFrom(object, earlier vclock.Object) bool {
	change := LastChange(earlier)
	included, certain := IncludesChange(object, change)
	// Revisions grow, so a change under a forgotten ballot can be included only if it precedes all known ones.
	mayBeForgotten := !certain && change.revision < Horizon(object)
	return included || mayBeForgotten || change == ChangeMark{}
}

// Horizon returns the revision of a register's oldest known change if IncludesChange is uncertain about earlier
// ones, and otherwise 0.
func Horizon(object vclock.Object) uint64 {
	if !object.IsRegister() {
		return 0
	}
	meta, err := metadataOf(&object.Siblings[0])
	if err != nil || len(meta.marks) < maxMarks {
		return 0
	}
	return meta.marks[len(meta.marks)-1].revision
}
