// Package past defines the history of keys: how a replica records their earlier states, and how a reader finds
// the state at a given time. It is pure. docs/design/history.md explains why it is correct.
//
// A state is a key's object at one moment, and is identified by its newest version. When a store replaces a state,
// it writes that state as an entry: an ordinary object in the bucket's history bucket, in the key's partition.
// Replicas with the same writes produce the same entries, and anti-entropy copies the others.
//
// A coordinator reads the past through a view, a bucket that exists only as an ID. Each replica answers a read of
// a view with the items that it has for the key. The quorum read merges them like siblings, and a Reader picks
// the result.
//
// All times are in nanoseconds since 1970.
//
//	name.go    the names of entries
//	entry.go   their objects, and erasures
//	view.go    views, and the items with which replicas answer
//	reply.go   the states among the items of a quorum
//	reader.go  the state at a time, and pages of states
package past
