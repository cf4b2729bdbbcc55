// Package bucket is the registry of bucket settings. The settings are stored in the ring layout, so
// the members agree on them through the same Paxos rounds as on the ring, and every request sees
// the ring and the settings of one layout.
//
//	registry.go     Registry: lock-free reads of the settings
//	change.go       Update, Reset and Drop, and waiting for a change in progress
//	generations.go  which generations of a bucket have ended
//	hidden.go       the internal buckets of transactions
//	history.go      the history of a bucket, and the buckets that derive from it
//	encoding.go     the format in which a layout stores the settings
//
// # Invariants
//
// The storage settings of a bucket (n, key groups, resolve=merge, consistency=linearizable, and
// whether it is a table) determine where and how its keys are stored. They can change only while the
// bucket has never held a key. Such a change takes two steps, between which requests for the bucket
// wait. All other settings change in one step.
//
// Keys belong to one generation of a bucket (see ring.BucketID), and only the current generation is
// served. A drop starts a new generation, and so does a change of the storage settings that some
// present or former member has not confirmed. Both take the same two steps, and commit only after
// every quorum of the old generation includes a node that refuses its requests. A generation that
// has ended never becomes current again, except that the drop of a transient generation resumes
// generation 0; see firstTransient. Package purge deletes the keys of ended generations.
package bucket
